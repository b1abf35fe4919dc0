//! Reports the IPVS services that are on trial or left to another VRRP daemon, and what taking them over would do.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::kernel_target::found_services::Preview;
use lvsmesh_core::kernel_target::{RealServerView, ServiceView};
use lvsmesh_core::model::VipIndex;
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::{Problem, Topic};
use crate::fleet::reports::node_status::format_service_key;
use crate::fleet::sets::set_holders::GroupReports;

/// Maximum number of services that a line names, and of changes that are listed for a VIP group.
const MAX_LISTED: usize = 16;

pub(super) fn to_proto(preview: Preview) -> v1::FoundService {
    v1::FoundService {
        service: format_service_key(&preview.key),
        vip: preview.group,
        exists: preview.exists,
        usable: preview.is_usable,
        changes: preview.changes,
    }
}

/// Returns the director on which another program has the group's addresses.
fn master_node<'a>(group: &str, reports: &GroupReports<'a>) -> Option<Master<'a>> {
    let (_, report) = reports.with_local_conflict(group)?;
    Some((&report.status, found_in(&report.status, group)))
}

/// Returns the group's IPVS services that the node leaves to another program.
fn found_in<'a>(node: &'a v1::NodeStatus, group: &str) -> Vec<&'a v1::FoundService> {
    node.found.iter().filter(|it| it.vip == group).collect()
}

/// A node, and the IPVS services of one VIP group that it has found.
type Master<'a> = (&'a v1::NodeStatus, Vec<&'a v1::FoundService>);

fn is_part_of(found: &v1::FoundService, view: &ServiceView) -> bool {
    view.listens.iter().any(|key| format_service_key(key) == found.service)
}

/// Says why a drain has no effect on the service, if clients use a table that no agent programs. `declared` has the
/// groups of the declared document.
pub(crate) fn drain_warning(
    declared: &VipIndex<'_>,
    view: &ServiceView,
    reports: &GroupReports<'_>,
) -> Option<String> {
    if declared.get(&view.vip).is_some_and(|vip| vip.trial) {
        return Some(format!(
            "no effect on service {} yet: VIP group {} is on trial",
            view.name, view.vip
        ));
    }
    let place = match master_node(&view.vip, reports) {
        Some((node, found)) => {
            found.iter().find(|it| is_part_of(it, view))?;
            format!("on {}", node.name)
        }
        None => {
            reports.external_priority(&view.vip)?;
            "outside the fleet".to_owned()
        }
    };
    Some(format!(
        "no effect on service {} yet: another VRRP daemon serves it {place}, until `lvsctl vip take {}`",
        view.name, view.vip
    ))
}

pub(super) fn set_takeover_risks(
    status: &mut v1::StatusResponse,
    views: &[ServiceView],
    reports: &GroupReports<'_>,
) {
    let mut views_by_group = BTreeMap::<&String, Vec<&ServiceView>>::new();
    for view in views {
        views_by_group.entry(&view.vip).or_default().push(view);
    }
    // The first service of each group.
    let pending = status.services.iter().rev().filter(|it| it.pending_checks > 0);
    let pending: BTreeMap<&String, &v1::ServiceStatus> = pending.map(|it| (&it.vip, it)).collect();
    for vip in status.vips.iter_mut().filter(|it| it.holder.is_empty() || it.silent) {
        let master = master_node(&vip.name, reports).map(|(_, found)| found);
        if master.is_none() && vip.external_priority == 0 {
            continue;
        }
        let views = views_by_group.get(&vip.name).map_or_default(Vec::as_slice);
        vip.takeover_risk = match pending.get(&vip.name) {
            Some(service) => Some(v1::Reason {
                kind: "checks-pending".to_owned(),
                message: format!(
                    "the health checks of service {} have no result yet",
                    service.name
                ),
                fix: Some(format!("see `lvsctl explain {}`, or use --force", service.name)),
            }),
            None => lost_service(views, master.as_deref()).map(|message| v1::Reason {
                kind: "no-server".to_owned(),
                message,
                fix: Some(
                    "leave keepalived running and correct the document, or use --force".to_owned(),
                ),
            }),
        };
    }
}

/// Describes which of a group's services would lose its last server. `master` has the services found on the master.
/// The table of a master without an agent is assumed to work.
fn lost_service(views: &[&ServiceView], master: Option<&[&v1::FoundService]>) -> Option<String> {
    let passes = |server: &RealServerView| server.is_ready() && !server.failing;
    let views = || views.iter().copied();
    let usable = || master.into_iter().flatten().copied().filter(|it| it.usable);
    let is_lost = |view: &&ServiceView| {
        // Both sides may agree that only the sorry server is left.
        let differs =
            |it: &v1::FoundService| !it.changes.is_empty() || view.active_sorry_pool().is_none();
        !view.real_servers.iter().any(passes)
            && (master.is_none() || usable().any(|it| is_part_of(it, view) && differs(it)))
    };
    if let Some(view) = views().find(is_lost) {
        let cause = view
            .real_servers
            .iter()
            .find_map(|server| Some(format!(" ({}: {})", server.address, server.reason.as_ref()?)));
        let cause = cause.unwrap_or_default();
        return Some(format!("service {} would have no healthy real server{cause}", view.name));
    }
    let listed: BTreeSet<String> =
        views().flat_map(|it| &it.listens).map(format_service_key).collect();
    let unlisted = usable().find(|it| !listed.contains(&it.service))?;
    Some(format!("{} is served now, but the document has no such service", unlisted.service))
}

pub(super) fn add_problems(problems: &mut Vec<Problem>, evidence: Evidence<'_>) {
    let Evidence { status, reports, .. } = evidence;
    let on_trial: BTreeSet<&String> =
        status.vips.iter().filter(|vip| vip.trial.is_some()).map(|vip| &vip.name).collect();
    for node in &status.nodes {
        let found: Vec<_> = node.found.iter().filter(|it| !on_trial.contains(&it.vip)).collect();
        if found.is_empty() {
            continue;
        }
        let mut names: Vec<String> =
            found.iter().take(MAX_LISTED).map(|it| it.service.clone()).collect();
        if found.len() > MAX_LISTED {
            names.push(format!("and {} more", found.len() - MAX_LISTED));
        }
        let command = format!("lvsctl ipvs list --node {}", node.name);
        let line = format!(
            "{}: found IPVS services are left to another VRRP daemon until the takeover: {}",
            node.name,
            names.join(", ")
        );
        problems.push(Problem::note(command, line).about(Topic::Node(node.name.clone())));
    }
    for vip in &status.vips {
        // A routed group has no master, and a keepalived without VRRP may have the VIP on any interface.
        let any_table = || {
            vip.trial.as_ref()?;
            status.nodes.iter().find_map(|node| {
                let found = found_in(node, &vip.name);
                found.iter().any(|it| it.exists).then_some((node, found))
            })
        };
        let Some((node, found)) = master_node(&vip.name, reports).or_else(any_table) else {
            continue;
        };
        let trouble =
            |line| Problem::trouble(format!("lvsctl ipvs list --node {}", node.name), line);
        let missing = found.iter().filter(|it| !it.exists).take(MAX_LISTED);
        let lines = missing.map(|it| match vip.trial {
            Some(_) => format!("{}: a takeover would add the service", it.service),
            None => format!(
                "{}: the VRRP daemon on {} has the VIP, but no such IPVS service",
                it.service, node.name
            ),
        });
        problems.extend(lines.map(trouble));
        let mut changes = found.iter().flat_map(|found| {
            found.changes.iter().map(|change| format!("{}: a takeover {change}", found.service))
        });
        problems.extend(changes.by_ref().take(MAX_LISTED).map(trouble));
        if changes.next().is_some() {
            let line = format!("VIP group {}: a takeover would make more changes", vip.name);
            problems.push(Problem::trouble("lvsctl status -o json", line));
        }
    }
}
