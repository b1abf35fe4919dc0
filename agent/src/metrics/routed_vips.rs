//! Metrics about routed VIP groups.

use lvsmesh_core::command::{Announcement, Export};
use lvsmesh_core::model::Attach;
use lvsmesh_core::routed_vips::directors;
use lvsmesh_core::state::State;

use super::sample::{Sample, labelled_sample, new_sample};
use crate::fleet::reports::route_announcement_status::OwnRoutes;

pub(super) fn vip_group_count_samples(state: &State) -> Vec<Sample> {
    let sample = |attach: Attach| {
        let count = state.document().vips.iter().filter(|vip| vip.attach == attach).count();
        new_sample(vec![("attach", attach.name().to_owned())], count as u64)
    };
    Attach::ALL.map(sample).into()
}

pub(super) fn should_announce_samples(state: &State, node: &str) -> Vec<Sample> {
    let groups = state.document().routed();
    let own = groups
        .filter_map(|vip| Some((vip, directors(state, vip).find(|it| it.member.name == node)?)));
    own.map(|(vip, own)| labelled_sample(&[("vip", &vip.name)], !own.drained)).collect()
}

pub(super) fn route_state_samples(routes: &OwnRoutes) -> Vec<Sample> {
    let samples = routes.routes_by_group.iter().flat_map(|(vip, own)| {
        let current = own.report.route.announcement;
        Announcement::ALL
            .map(|it| labelled_sample(&[("vip", vip), ("state", it.name())], it == current))
    });
    samples.collect()
}

pub(super) fn route_exported_samples(routes: &OwnRoutes) -> Vec<Sample> {
    let exports = routes.routes_by_group.iter().map(|(vip, own)| (vip, own.report.route.export));
    let checked = exports.filter(|(_, it)| *it != Export::Unchecked);
    checked.map(|(vip, it)| labelled_sample(&[("vip", vip)], it == Export::Yes)).collect()
}

pub(super) fn bgp_session_samples(routes: &OwnRoutes) -> Vec<Sample> {
    let sessions = routes.bgp_sessions.iter().flatten().flatten();
    sessions.map(|it| labelled_sample(&[("session", &it.name)], it.is_established())).collect()
}
