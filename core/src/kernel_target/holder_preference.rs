//! Ranks nodes by their preference to hold the VIPs.

use std::collections::BTreeSet;

use crate::model::{Member, NodeId, SetName};
use crate::state::State;

/// Returns the `preference` lists of the set's VIP groups, in group order.
fn preference_lists<'a>(state: &'a State, set: &'a SetName) -> impl Iterator<Item = &'a [String]> {
    let groups = state.document().vips.iter().filter(move |vip| vip.failover_set == *set);
    groups.map(|vip| vip.preference.as_slice()).filter(|list| !list.is_empty())
}

/// Returns the directors that may hold `set`, the most preferred first: those in its groups' `preference` lists, then
/// the rest by ID. The groups move together, so the first list that names a director decides its rank.
///
/// Without any list, the order is rotated by the set's position, so that sets start on different directors.
#[must_use]
pub fn set_directors<'a>(state: &'a State, set: &SetName) -> Vec<&'a Member> {
    let document = state.document();
    let preferred =
        preference_lists(state, set).flatten().filter_map(|name| state.member_by_name(name));
    let mut seen: BTreeSet<NodeId> = BTreeSet::new();
    let mut directors: Vec<&Member> = preferred
        .chain(state.members())
        // `may_hold` visits every group, so it runs once for each member, and not for each entry of each list.
        .filter(|member| seen.insert(member.id) && document.may_hold(set, member))
        .collect();
    if !set.is_default() && preference_lists(state, set).next().is_none() {
        let position =
            document.failover_sets().into_iter().take_while(|other| *other < set).count();
        let steps = position.checked_rem(directors.len()).unwrap_or(0);
        directors.rotate_left(steps);
    }
    directors
}

/// Returns the node's election rank (lower is preferred) and whether the node is only a witness.
///
/// The directors of the default failover set rank first, in order of preference. Other directors follow, and then
/// witnesses, each by ID. A non-member is a witness with the last rank.
#[must_use]
pub fn election_rank(state: &State, node: NodeId) -> (u8, bool) {
    let holders = set_directors(state, &SetName::DEFAULT);
    let is_other_director =
        |member: &&Member| member.is_director() && holders.iter().all(|it| it.id != member.id);
    let directors = holders.iter().copied().chain(state.members().filter(is_other_director));
    let witnesses = state.members().filter(|member| !member.is_director());
    let rank = directors.chain(witnesses).position(|member| member.id == node);
    (
        rank.and_then(|rank| u8::try_from(rank).ok()).unwrap_or(u8::MAX),
        !state.member(node).is_some_and(Member::is_director),
    )
}

/// Returns the directors that are preferred over the `holder` of `set`, most preferred first. A director is preferred
/// if every VIP group with a `preference` list ranks it before the holder. The result is empty if no group has a list.
#[must_use]
pub fn preferred_directors_in<'a>(
    state: &'a State,
    set: &SetName,
    holder: NodeId,
) -> Vec<&'a Member> {
    let Some(holder) = state.member(holder) else { return vec![] };
    let position_in = |preference: &[String], name: &str| {
        preference.iter().position(|entry| entry == name).unwrap_or(usize::MAX)
    };
    let preference_lists: Vec<&[String]> = preference_lists(state, set).collect();
    let outranks_holder = |member: &&Member| {
        !preference_lists.is_empty()
            && preference_lists
                .iter()
                .all(|list| position_in(list, &member.name) < position_in(list, &holder.name))
    };
    set_directors(state, set).into_iter().filter(outranks_holder).collect()
}
