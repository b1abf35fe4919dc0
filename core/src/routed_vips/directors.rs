//! The directors of a routed VIP group, according to the replicated state.

use std::cmp::Reverse;

use crate::command::{Announcement, Export, Route};
use crate::model::{Member, NodeId, Vip};
use crate::state::State;

/// One director of a routed group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Director<'a> {
    pub member: &'a Member,
    /// The director's last reported route. `None` if its agent is unreachable.
    pub route: Option<Route>,
    /// Whether an operator has drained the director.
    pub drained: bool,
}

/// Returns the directors that are configured to announce the group, ordered by node ID.
pub fn directors<'a>(state: &'a State, vip: &'a Vip) -> impl Iterator<Item = Director<'a>> {
    state.members().filter(|member| vip.routed.includes(member)).map(|member| {
        let reachable = !state.events().reported_state().silent.contains(&member.id);
        let route = reachable
            .then(|| state.routes().get(&vip.name, &member.name).unwrap_or_default().route);
        Director { member, route, drained: state.routes().drains.contains_key(&member.name) }
    })
}

/// Whether a director other than `node_id` is ready, not drained, and confirmed to export its route. Only then may
/// `node_id` withdraw its own route in that director's favour.
#[must_use]
pub fn has_other_ready_director(state: &State, vip: &Vip, node_id: NodeId) -> bool {
    let exported = Route { announcement: Announcement::Ready, export: Export::Yes };
    directors(state, vip)
        .any(|it| it.member.id != node_id && !it.drained && it.route == Some(exported))
}

/// Returns the announcing directors, ready before spare, and then longest in that state first. A record may predate a
/// reboot or a partition, so this order only breaks ties in [`super::OrderRank`].
#[must_use]
pub fn by_seniority<'a>(state: &'a State, vip: &'a Vip) -> Vec<&'a Member> {
    let announces = |route: Route| route.announcement != Announcement::Withdrawn;
    let announcing = directors(state, vip).filter(|it| it.route.is_some_and(announces));
    let mut members: Vec<&Member> = announcing.map(|it| it.member).collect();
    members.sort_by_key(|member| {
        let recorded = state.routes().get(&vip.name, &member.name).unwrap_or_default();
        (Reverse(recorded.route.announcement), recorded.since)
    });
    members
}

/// Returns the best route that the other directors would still announce without `node`, or `None` if stopping `node`
/// would not make the group's route worse.
#[must_use]
pub fn route_without(directors: &[Director<'_>], node: NodeId) -> Option<Announcement> {
    let director = directors.iter().find(|it| it.member.id == node)?;
    // A drained director may be stopped at any time.
    let others =
        directors.iter().filter(|it| it.member.id != node && (director.drained || !it.drained));
    let known_routes =
        others.filter_map(|it| it.route).filter(|route| route.export != Export::Unknown);
    let remaining_route = |ipv6: bool| {
        let best =
            known_routes.clone().map(|it| it.of_family(ipv6).effective()).max().unwrap_or_default();
        (best < director.route?.of_family(ipv6).effective()).then_some(best)
    };
    [false, true].into_iter().filter_map(remaining_route).min()
}

/// Whether `node` is a director of the group and all its other directors are drained.
#[must_use]
pub fn is_last(state: &State, vip: &Vip, node: &Member) -> bool {
    vip.routed.includes(node)
        && directors(state, vip).all(|it| it.member.id == node.id || it.drained)
}
