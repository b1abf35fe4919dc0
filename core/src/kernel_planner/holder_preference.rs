//! Ranks nodes by their preference to hold the VIPs.

use std::collections::BTreeSet;

use crate::model::{Member, NodeId};
use crate::state::State;

/// Returns the node's election rank (lower is preferred) and whether the node is only a witness.
///
/// Directors rank first: those in the VIP groups' `preference` lists, in group order, then the rest by ID. All VIP
/// groups move together, so the first list that names a node decides its rank. Witnesses follow, by ID. A non-member is
/// a witness with the last rank.
#[must_use]
pub fn election_rank(state: &State, node: NodeId) -> (u8, bool) {
    let preferred = state.document().vips.iter().flat_map(|vip| &vip.preference);
    let preferred = preferred.filter_map(|name| state.member_by_name(name));
    let mut seen: BTreeSet<NodeId> = BTreeSet::new();
    let directors = preferred
        .chain(state.members())
        .filter(|member| member.is_director() && seen.insert(member.id));
    let witnesses = state.members().filter(|member| !member.is_director());
    let rank = directors.chain(witnesses).position(|member| member.id == node);
    (
        rank.and_then(|rank| u8::try_from(rank).ok()).unwrap_or(u8::MAX),
        !state.member(node).is_some_and(Member::is_director),
    )
}

/// Returns the directors that are preferred over `holder`, most preferred first. A director is preferred if every VIP
/// group with a `preference` list ranks it before the holder. The result is empty if no group has a list.
#[must_use]
pub fn preferred_directors(state: &State, holder: NodeId) -> Vec<&Member> {
    let Some(holder) = state.member(holder) else { return vec![] };
    let position_in = |preference: &[String], name: &str| {
        preference.iter().position(|entry| entry == name).unwrap_or(usize::MAX)
    };
    let preference_lists: Vec<&[String]> = state
        .document()
        .vips
        .iter()
        .map(|vip| vip.preference.as_slice())
        .filter(|preference| !preference.is_empty())
        .collect();
    let outranks_holder = |member: &&Member| {
        !preference_lists.is_empty()
            && preference_lists
                .iter()
                .all(|list| position_in(list, &member.name) < position_in(list, &holder.name))
    };
    let mut preferred: Vec<&Member> =
        state.members().filter(|member| member.is_director()).filter(outranks_holder).collect();
    preferred.sort_by_key(|member| election_rank(state, member.id).0);
    preferred
}
