//! Warns if a valid document does not fit the members' interfaces: a director could never hold a VIP group, or clients
//! could not reach a VIP or a real server.

use std::collections::BTreeSet;

use lvsmesh_core::doctor::UnmanagedServers;
use lvsmesh_core::model::{AllowedDirectors, Document, NodeId, Vip};
use lvsmesh_core::state::State;

use super::address_count_check::slow_release_warnings;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::member_interfaces::MemberInterfaces;
use crate::fleet::reports::node_status::NodeResponses;

/// Returns the warnings about `document`. Queries members only about interfaces, VIPs and real servers that are new.
pub(crate) async fn interface_warnings(
    fleet: &FleetHandle,
    state: &State,
    document: &Document,
) -> Vec<String> {
    let before = state.declared_document();
    let mut warnings = Vec::new();
    let has_new_interface =
        !needed_interfaces(state, document).is_subset(&needed_interfaces(state, before));
    let placements: BTreeSet<_> = before.held().map(|it| (&it.interface, &it.addresses)).collect();
    let changed: Vec<&Vip> = document
        .held()
        .filter(|it| !placements.contains(&(&it.interface, &it.addresses)))
        .collect();
    if has_new_interface || !changed.is_empty() {
        let reports = fleet.query_directors().await;
        warnings.extend(format_missing_interfaces(state, &reports, document));
        let directors = MemberInterfaces::new(state, &reports);
        let allowed = AllowedDirectors::new(document);
        warnings
            .extend(changed.iter().flat_map(|vip| placement_warnings(&directors, &allowed, vip)));
    }
    warnings.extend(slow_release_warnings(fleet, state, document).await);
    let servers = UnmanagedServers::new(state, document);
    if servers.has_more_than(&UnmanagedServers::new(state, before)) {
        let members = MemberInterfaces::new(state, &fleet.collect_statuses().await);
        warnings
            .extend(members.unregistered_servers(&servers).iter().map(|(_, it)| it.to_string()));
    }
    warnings
}

fn placement_warnings(
    directors: &MemberInterfaces<'_>,
    allowed: &AllowedDirectors<'_>,
    vip: &Vip,
) -> Vec<String> {
    let without_mac = directors.directors_without_mac(allowed, vip);
    if !without_mac.is_empty() {
        return vec![format!(
            "vips/{}: {} has no MAC address on {}, so this group cannot be served there; use an Ethernet interface, or \
             a routed VIP",
            vip.name,
            vip.interface,
            without_mac.join(", ")
        )];
    }
    let misplacements = directors.misplacements(allowed, vip).into_iter();
    misplacements.map(|it| format!("{}; run `{}`", it.line, it.command)).collect()
}

/// Returns each director with each interface of the groups that it may hold.
fn needed_interfaces<'a>(state: &State, document: &'a Document) -> BTreeSet<(NodeId, &'a str)> {
    let (mut needed, allowed) = (BTreeSet::new(), AllowedDirectors::new(document));
    for vip in document.held() {
        let directors = state.members().filter(|it| allowed.may_hold(&vip.failover_set, it));
        let names = [vip.interface.as_str(), vip.advert_interface()];
        needed.extend(directors.flat_map(|it| names.map(|name| (it.id, name))));
    }
    needed
}

/// Returns the name and the interfaces of each director that may hold `vip`.
fn reported_interfaces<'a>(
    state: &'a State,
    reports: &'a NodeResponses,
    allowed: &AllowedDirectors<'_>,
    vip: &Vip,
) -> Vec<(&'a str, &'a [String])> {
    let directors = state.members().filter(|it| allowed.may_hold(&vip.failover_set, it));
    directors
        .filter_map(|member| {
            let report = reports.get(&member.id)?.as_ref().ok()?;
            (!report.interfaces.is_empty()).then_some((member.name.as_str(), &*report.interfaces))
        })
        .collect()
}

fn format_missing_interfaces(
    state: &State,
    reports: &NodeResponses,
    document: &Document,
) -> Vec<String> {
    let vips = document.vips.iter().enumerate().filter(|(_, vip)| !vip.is_routed());
    let (mut warnings, allowed) = (Vec::new(), AllowedDirectors::new(document));
    for (index, vip) in vips {
        let reported = reported_interfaces(state, reports, &allowed, vip);
        let needs = [
            ("interface", Some(vip.interface.as_str()), "serve this group"),
            (
                "vrrp.interface",
                vip.separate_advert_interface(),
                "send or receive this group's adverts",
            ),
        ];
        for (key, interface, purpose) in needs {
            let Some(interface) = interface else { continue };
            let without =
                reported.iter().filter(|(_, on_node)| !on_node.iter().any(|it| it == interface));
            let names: Vec<&str> = without.map(|(name, _)| *name).collect();
            let verb = if names.len() == 1 { "has" } else { "have" };
            warnings.extend((!names.is_empty()).then(|| {
                format!(
                    "vips[{index}].{key}: {} {verb} no interface `{interface}` and cannot {purpose}; \
                     choose one that `ip link` lists there, or map the name in `interfaces` of agent.toml",
                    names.join(", ")
                )
            }));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, reference_document};
    use crate::fleet::reports::member_report::MemberReport;

    #[test]
    fn warning_names_directors_without_the_interface() {
        let fleet = TestFleet::new();
        let report_with = |names: &[&str]| {
            let interfaces = names.iter().map(|&name| name.to_owned()).collect();
            Ok(MemberReport { interfaces, ..MemberReport::default() })
        };
        let interface = reference_document().vips[0].interface.clone();
        let warnings_for = |first, second| {
            format_missing_interfaces(
                &fleet.state,
                &NodeResponses::from([(LVS_1, first), (LVS_2, second)]),
                &reference_document(),
            )
        };
        assert_eq!(
            warnings_for(report_with(&["lo", &interface]), report_with(&[&interface])),
            [""; 0]
        );
        assert_eq!(
            warnings_for(
                report_with(&[]),
                Err(crate::fleet::reports::node_status::NodeError::Failed("no answer".into()))
            ),
            [""; 0],
            "nothing is known of them"
        );
        let lines = warnings_for(report_with(&["lo"]), report_with(&[&interface]));
        let start = format!("vips[0].interface: lvs-1 has no interface `{interface}`");
        assert!(lines.len() == 1 && lines[0].starts_with(&start), "{lines:?}");
        assert!(lines[0].ends_with("or map the name in `interfaces` of agent.toml"), "{lines:?}");

        let mut restricted = reference_document();
        restricted.vips[0].directors = vec!["lvs-2".into()];
        let reports = NodeResponses::from([(LVS_1, report_with(&["lo"]))]);
        assert_eq!(format_missing_interfaces(&fleet.state, &reports, &restricted), [""; 0]);
    }
}
