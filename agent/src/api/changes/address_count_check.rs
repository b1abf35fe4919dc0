//! Warns if a director could not release a document's addresses in time.

use lvsmesh_core::model::{Document, Member, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::vip_engine::{needs_egress_filter, slow_release_warning};

use crate::fleet::handle::FleetHandle;

/// Returns a warning for each such director. Queries the directors only if the document has many addresses.
pub(crate) async fn slow_release_warnings(
    fleet: &FleetHandle,
    state: &State,
    document: &Document,
) -> Vec<String> {
    let groups_of = |member: &Member| -> Vec<&Vip> {
        let mut sets = document.failover_sets();
        sets.retain(|set| document.may_hold(set, member));
        document.held().filter(|vip| sets.contains(&vip.failover_set)).collect()
    };
    let directors: Vec<(&Member, Vec<&Vip>)> = state
        .members()
        .filter(|member| member.is_director())
        .map(|member| (member, groups_of(member)))
        .filter(|(_, vips)| needs_egress_filter(vips))
        .collect();
    if directors.is_empty() {
        return Vec::new();
    }
    let reports = fleet.query_directors().await;
    let warning = |(member, vips): &(&Member, Vec<&Vip>)| {
        let report = reports.get(&member.id).and_then(|it| it.as_ref().ok());
        let fault = report.map(|it| it.ungated_reason.as_str()).filter(|it| !it.is_empty());
        slow_release_warning(vips, &member.name, fault)
    };
    directors.iter().filter_map(warning).collect()
}
