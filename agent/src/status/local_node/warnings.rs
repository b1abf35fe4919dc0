//! The warnings that this node reports about itself.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use lvsmesh_core::doctor::connection_tables::FULL_CONNTRACK_TABLE;
use lvsmesh_core::failover::director_ranking::{Fitness, disconnected};
use lvsmesh_core::kernel_target::outgrown_hash_warnings;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;

use super::{LocalNode, Snapshot};
use crate::fleet::reports::fleet_view::LOG_LAG_WARNING;
use crate::health::track::by_set::unknown_set_warnings;
use crate::reconcile::NodeReport;

impl LocalNode {
    /// Returns the warnings of all subsystems, in the order in which the status shows them.
    pub(super) fn warnings(&self, snapshot: &Snapshot) -> Vec<String> {
        let Snapshot { state, report, fitness, .. } = snapshot;
        let mut warnings = snapshot.faults.clone();
        warnings.extend(snapshot.log_fault.as_deref().map(failed_log_warning));
        warnings.extend(snapshot.local_changes.warning.clone());
        warnings.extend(unserved_group_warnings(fitness, report));
        warnings.extend(self.cut_off_warnings(fitness));
        warnings.extend(self.observer.faults.listener_errors.borrow().values().cloned());
        warnings.extend(snapshot.is_log_lagging.then(|| LOG_LAG_WARNING.to_owned()));
        warnings.extend(self.outdated_set_warnings());
        warnings.extend_from_slice(&report.warnings);
        warnings.extend(tracking_and_notify_warnings(snapshot));
        warnings.extend(self.observer.faults.config_warning.borrow().clone());
        warnings.extend(snapshot.routes.warnings());
        warnings.extend(snapshot.checks.warnings());
        warnings.extend(self.readiness_warnings(snapshot));
        warnings.extend(self.clone_warnings(state));
        if snapshot.raft.leading {
            warnings.extend(self.joins.warnings(state, Instant::now()));
            warnings.extend(outgrown_hash_warnings(state));
        }
        warnings.extend_from_slice(&self.config_differences);
        warnings.extend(self.certificate_expiry_warning());
        warnings.extend(missing_listener_warnings(&snapshot.missing_listeners));
        warnings.extend(self.discovery_warnings.summary_lines());
        warnings.extend(self.notification_failures.notification_warnings());
        warnings.extend(self.registry_failures.publish_warnings());
        warnings
    }

    /// Returns warnings about this machine and its links that could make a failover fail.
    fn readiness_warnings(&self, snapshot: &Snapshot) -> Vec<String> {
        let Snapshot { state, readiness, checks, .. } = snapshot;
        let mut warnings = readiness.warnings(checks);
        warnings.extend(readiness.paths.warnings());
        warnings.extend(readiness.differences().map(|it| it.what.clone()));
        warnings.extend(self.lease.counters.lossy_link_warnings(state));
        warnings.extend_from_slice(&readiness.firewall_drops);
        warnings.extend(readiness.other_agents.iter().map(|it| it.what.clone()));
        warnings.extend(readiness.is_conntrack_full.then(|| FULL_CONNTRACK_TABLE.to_owned()));
        warnings
    }

    /// Returns a warning for each VIP group on whose segment the members answer another director, but not this one.
    fn cut_off_warnings(&self, fitness: &Fitness) -> Vec<String> {
        let failover = self.observer.failover_state.borrow();
        let others = failover.views.values().flat_map(|view| view.nodes.values());
        let cut_off = others.flat_map(|other| fitness.groups_cut_off_from_members(&other.fitness));
        let cut_off = cut_off.filter(|(group, _)| !fitness.unclaimable.contains_key(*group));
        let warning = |(group, reason): (&str, String)| match fitness.has_clients.contains(group) {
            true => format!(
                "{reason}, but some clients reach it; if most do not, run `lvsctl failover --vip {group}`"
            ),
            false => format!(
                "{reason}; if the clients are on its side, run `lvsctl failover --vip {group} --to {} --force`",
                self.identity.name
            ),
        };
        cut_off.collect::<BTreeMap<_, _>>().into_iter().map(warning).collect()
    }

    /// Returns one warning for each node whose identity a second machine also uses.
    fn clone_warnings(&self, state: &State) -> Vec<String> {
        let cloned_nodes = self.clone_detector.cloned_nodes(Instant::now());
        let line = |(id, original): (NodeId, SocketAddr)| {
            let name =
                state.member(id).map_or_else(|| id.to_string(), |member| member.name.clone());
            format!("refusing a clone of node {name}; the original is running at {original}")
        };
        cloned_nodes.into_iter().map(line).collect()
    }
}

/// Returns warnings about tracked items, and the failures of notify scripts that do not repeat one of them.
fn tracking_and_notify_warnings(snapshot: &Snapshot) -> Vec<String> {
    let Snapshot { state, config, tracked, notify, .. } = snapshot;
    let tracked_warnings = tracked.warnings();
    let unknown_sets = unknown_set_warnings(&config.track, state.declared_document());
    let failures = notify.failures_by_script().into_values();
    let failures = failures.filter(|reason| !tracked_warnings.contains(reason)).collect();
    [tracked_warnings, unknown_sets, failures].concat()
}

/// Returns warnings about VIP groups that this node could not serve, except those already in `report`.
fn unserved_group_warnings(fitness: &Fitness, report: &NodeReport) -> Vec<String> {
    let unclaimable = fitness.unclaimable.values();
    let unclaimable = unclaimable
        .filter(|reason| !report.has_node_wide_fault() && !report.warnings.contains(reason));
    let disconnected_groups = fitness
        .connected
        .iter()
        .filter(|(group, connected)| !**connected && !fitness.unclaimable.contains_key(*group));
    unclaimable.cloned().chain(disconnected_groups.map(|(group, _)| disconnected(group))).collect()
}

fn failed_log_warning(fault: &str) -> String {
    format!(
        "its Raft log cannot be written, so it neither votes nor acknowledges entries until the disk recovers: {fault}"
    )
}

/// Returns the warning that no process listens on addresses where client traffic arrives.
fn missing_listener_warnings(addresses: &[String]) -> Vec<String> {
    match addresses {
        [] => vec![],
        [first] => vec![format!(
            "no process listens on {first}, although this node is a real server for that service"
        )],
        [first, more @ ..] => vec![format!(
            "no process listens on {first} and {} more, although this node is a real server for those services",
            more.len()
        )],
    }
}
