//! The warnings that this node reports about itself.

use std::net::SocketAddr;
use std::time::Instant;

use lvsmesh_core::doctor::connection_tables::FULL_CONNTRACK_TABLE;
use lvsmesh_core::failover::director_ranking::{
    Fitness, GroupFitness, disconnected, no_member_answers,
};
use lvsmesh_core::kernel_target::outgrown_hash_warnings;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::{FaultKind, NodeFault};
use lvsmesh_core::state::State;

use super::{LocalNode, Snapshot};
use crate::fleet::reports::fleet_view::lagging_log;
use crate::health::track::by_set::unknown_set_warnings;
use crate::reconcile::NodeReport;

impl LocalNode {
    /// Returns the warnings of all subsystems, in the order in which the status shows them.
    pub(super) fn warnings(&self, snapshot: &Snapshot) -> Vec<NodeFault> {
        let Snapshot { state, report, fitness, .. } = snapshot;
        let mut warnings = snapshot.faults.clone();
        warnings.extend(fitness.log.as_deref().map(failed_log_warning));
        warnings.extend(snapshot.local_changes.warning.clone());
        warnings.extend(unserved_group_warnings(fitness, report));
        warnings.extend(self.cut_off_warnings(fitness));
        let faults = &self.observer.faults;
        warnings
            .extend(errors(FaultKind::ListenerFailed, faults.listener_errors.borrow().values()));
        warnings.extend(snapshot.is_log_lagging.then(lagging_log));
        warnings.extend(self.outdated_set_warnings());
        warnings.extend_from_slice(&report.warnings);
        warnings.extend(tracking_and_notify_warnings(snapshot));
        warnings.extend(errors(FaultKind::ConfigNotApplied, &*faults.config_warning.borrow()));
        warnings.extend(snapshot.routes.warnings());
        warnings.extend(snapshot.checks.warnings());
        warnings.extend(self.readiness_warnings(snapshot));
        warnings.extend(self.clone_warnings(state));
        if snapshot.raft.leading {
            warnings.extend(self.joins.warnings(state, Instant::now()));
            warnings.extend(outgrown_hash_warnings(state));
        }
        warnings.extend(errors(FaultKind::ConfigDiffers, &*self.config_differences));
        warnings.extend(self.certificate_expiry_warning());
        warnings.extend(missing_listener_warnings(&snapshot.missing_listeners));
        warnings.extend(self.discovery_warnings.summary_lines());
        warnings.extend(self.notification_failures.notification_warnings());
        warnings.extend(self.registry_failures.publish_warnings());
        warnings
    }

    /// Returns warnings about this machine and its links that could make a failover fail.
    fn readiness_warnings(&self, snapshot: &Snapshot) -> Vec<NodeFault> {
        let Snapshot { state, readiness, checks, .. } = snapshot;
        let mut warnings = readiness.warnings(checks);
        warnings.extend(readiness.paths.warnings());
        warnings.extend(errors(
            FaultKind::DiffersFromHolder,
            readiness.differences().map(|it| &it.what),
        ));
        warnings.extend(self.lease.counters.lossy_link_warnings(state));
        warnings.extend(errors(FaultKind::FirewallDrops, &readiness.firewall_drops));
        warnings.extend(errors(
            FaultKind::OtherAgent,
            readiness.other_agents.iter().map(|it| &it.what),
        ));
        warnings.extend(
            readiness
                .is_conntrack_full
                .then(|| node_fault!(ConntrackFull, "{FULL_CONNTRACK_TABLE}")),
        );
        warnings
    }

    /// Returns a warning for each VIP group on whose segment the members answer another director, but not this one.
    fn cut_off_warnings(&self, fitness: &Fitness) -> Vec<NodeFault> {
        let failover = self.observer.failover_state.borrow();
        let others = || failover.views.values().flat_map(|view| view.nodes.values());
        let own_name = &self.identity.name;
        let may_be_cut_off =
            |it: &GroupFitness| it.can_claim() && it.reaches_members == Some(false);
        let mut warnings = Vec::new();
        for (name, group) in fitness.groups.iter().filter(|(_, group)| may_be_cut_off(group)) {
            if !others().any(|other| group.is_cut_off_from_members(&other.fitness.groups[name])) {
                continue;
            }
            let reason = no_member_answers(name);
            warnings.push(match group.has_clients {
                true => node_fault!(
                    CutOffFromMembers(name),
                    "{reason}, but some clients reach it; if most do not, run `lvsctl failover --vip {name}`"
                ),
                false => node_fault!(
                    CutOffFromMembers(name, own_name),
                    "{reason}; if the clients are on its side, run `lvsctl failover --vip {name} --to {own_name} \
                     --force`"
                ),
            });
        }
        warnings
    }

    /// Returns one warning for each node whose identity a second machine also uses.
    fn clone_warnings(&self, state: &State) -> Vec<NodeFault> {
        let cloned_nodes = self.clone_detector.cloned_nodes(Instant::now());
        let line = |(id, original): (NodeId, SocketAddr)| {
            let name =
                state.member(id).map_or_else(|| id.to_string(), |member| member.name.clone());
            node_fault!(
                Cloned(name, original),
                "refusing a clone of node {name}; the original is running at {original}"
            )
        };
        cloned_nodes.into_iter().map(line).collect()
    }
}

/// Returns warnings about tracked items, and the failures of notify scripts that do not repeat one of them.
fn tracking_and_notify_warnings(snapshot: &Snapshot) -> Vec<NodeFault> {
    let Snapshot { state, config, tracked, notify, .. } = snapshot;
    let tracked_warnings = tracked.warnings();
    let unknown_sets = unknown_set_warnings(&config.track, state.declared_document());
    let failures = notify.failures_by_script().into_values();
    let failures = failures.filter(|fault| !is_listed(fault, &tracked_warnings)).collect();
    [tracked_warnings, unknown_sets, failures].concat()
}

/// Returns warnings about VIP groups that this node could not serve, except those already in `report`.
fn unserved_group_warnings(fitness: &Fitness, report: &NodeReport) -> Vec<NodeFault> {
    let unclaimable = fitness.unclaimable().map(|(_, fault)| fault);
    let unclaimable = unclaimable
        .filter(|fault| !report.has_node_wide_fault() && !is_listed(fault, &report.warnings));
    let disconnected_groups =
        fitness.groups.names_where(|it| it.is_disconnected() && it.can_claim());
    unclaimable.cloned().chain(disconnected_groups.map(|group| disconnected(group))).collect()
}

fn is_listed(fault: &NodeFault, warnings: &[NodeFault]) -> bool {
    warnings.iter().any(|warning| warning.id == fault.id)
}

/// Returns a fault of this `kind` for each of a subsystem's `errors`.
fn errors<'a>(kind: FaultKind, errors: impl IntoIterator<Item = &'a String>) -> Vec<NodeFault> {
    errors.into_iter().map(|error| NodeFault::from_error(kind, error)).collect()
}

fn failed_log_warning(error: &str) -> NodeFault {
    node_fault!(
        LogUnwritable(error),
        "its Raft log cannot be written, so it neither votes nor acknowledges entries until the disk recovers: {error}"
    )
}

/// Returns the warning that no process listens on addresses where client traffic arrives.
fn missing_listener_warnings(addresses: &[String]) -> Vec<NodeFault> {
    match addresses {
        [] => vec![],
        [first] => vec![node_fault!(
            NoListener(first),
            "no process listens on {first}, although this node is a real server for that service"
        )],
        [first, more @ ..] => vec![node_fault!(
            NoListener(first, more.len()),
            "no process listens on {first} and {} more, although this node is a real server for those services",
            more.len()
        )],
    }
}
