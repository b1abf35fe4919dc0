//! Who is to hold the VIPs rather than whom.

use std::collections::BTreeSet;

use crate::model::{Member, NodeId};
use crate::state::State;

/// How eagerly a node campaigns, and whether it only votes.
///
/// Directors come first: those that the VIP groups prefer, in the groups' order, then the others by id. All VIP groups move together, so
/// the first preference that names a node counts. Real servers that may vote (witnesses) come after every director, by id. A node that is
/// no member is a witness of the last rank.
#[must_use]
pub fn standing(state: &State, node: NodeId) -> (u8, bool) {
    let preferred = state.document().vips.iter().flat_map(|vip| &vip.preference);
    let preferred = preferred.filter_map(|name| state.member_by_name(name));
    let mut listed: BTreeSet<NodeId> = BTreeSet::new();
    let directors = preferred
        .chain(state.members())
        .filter(|member| member.is_director() && listed.insert(member.id));
    let witnesses = state.members().filter(|member| !member.is_director());
    let rank = directors.chain(witnesses).position(|member| member.id == node);
    (
        rank.and_then(|rank| u8::try_from(rank).ok()).unwrap_or(u8::MAX),
        !state.member(node).is_some_and(Member::is_director),
    )
}

/// The directors that the VIP groups prefer to that node as their holder, the most preferred first: every group with a preference names them
/// before it. Without a preference nobody is preferred to anybody; where groups disagree, to neither.
#[must_use]
pub fn preferred(state: &State, holder: NodeId) -> Vec<&Member> {
    let Some(holder) = state.member(holder) else { return vec![] };
    let place = |preference: &[String], name: &str| {
        preference.iter().position(|named| named == name).unwrap_or(usize::MAX)
    };
    let lists: Vec<&[String]> = state
        .document()
        .vips
        .iter()
        .map(|vip| vip.preference.as_slice())
        .filter(|preference| !preference.is_empty())
        .collect();
    let before = |member: &&Member| {
        !lists.is_empty()
            && lists.iter().all(|list| place(list, &member.name) < place(list, &holder.name))
    };
    let mut preferred: Vec<&Member> =
        state.members().filter(|member| member.is_director()).filter(before).collect();
    preferred.sort_by_key(|member| standing(state, member.id).0);
    preferred
}
