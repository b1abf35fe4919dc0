//! The directors of a routed VIP group, as the log knows them.

use std::cmp::Reverse;

use crate::command::{Announcement, Export, Route};
use crate::model::{Member, NodeId, Vip};
use crate::state::State;

/// One director of a routed group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Director<'a> {
    /// The node.
    pub member: &'a Member,
    /// `None`: its agent is unreachable.
    pub route: Option<Route>,
    /// An operator has drained it.
    pub drained: bool,
}

/// The directors that are to announce the group, by node ID.
pub fn directors<'a>(state: &'a State, vip: &'a Vip) -> impl Iterator<Item = Director<'a>> {
    state.members().filter(|member| vip.routed.includes(member)).map(|member| {
        let reachable = !state.events().reported_state().silent.contains(&member.id);
        let route = reachable
            .then(|| state.routes().get(&vip.name, &member.name).unwrap_or_default().route);
        Director { member, route, drained: state.routes().drains.contains_key(&member.name) }
    })
}

/// Whether a director other than `own` is ready, not drained, and confirmed to export its route. Only then may `own` withdraw in its favour.
#[must_use]
pub fn is_relieved(state: &State, vip: &Vip, own: NodeId) -> bool {
    let exported = Route { announcement: Announcement::Ready, export: Export::Yes };
    directors(state, vip).any(|it| it.member.id != own && !it.drained && it.route == Some(exported))
}

/// The announcing directors: ready before spare, then those that have been so longest. A record may be from before a reboot or a partition, so
/// this only breaks ties in [`super::OrderRank`].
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

/// What the group is left with if `node` stops: the best route known to be announced by another director. `None` if that is no worse than the
/// node's own route.
#[must_use]
pub fn route_without(directors: &[Director<'_>], node: NodeId) -> Option<Announcement> {
    let own = directors.iter().find(|it| it.member.id == node)?;
    // A drained director may be stopped at any time.
    let others = directors.iter().filter(|it| it.member.id != node && (own.drained || !it.drained));
    let known = others.filter_map(|it| it.route).filter(|route| route.export != Export::Unknown);
    let left = |ipv6: bool| {
        let best = known.clone().map(|it| it.of_family(ipv6).effective()).max().unwrap_or_default();
        (best < own.route?.of_family(ipv6).effective()).then_some(best)
    };
    [false, true].into_iter().filter_map(left).min()
}

/// Whether `node` is a director of the group and all its other directors are drained.
#[must_use]
pub fn is_last(state: &State, vip: &Vip, node: &Member) -> bool {
    vip.routed.includes(node)
        && directors(state, vip).all(|it| it.member.id == node.id || it.drained)
}
