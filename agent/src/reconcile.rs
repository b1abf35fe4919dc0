//! The reconcile loop, which makes this machine's kernel match its plan.
//!
//! The loop watches the applied state, the tenures and kernel events. It changes the kernel, updates the ownership
//! record and publishes a report. [`lvsmesh_core::kernel_diff`] decides what to change, and this module decides when.
//!
//! Each round observes, diffs, records ownership, executes and reads back (`iteration.rs`). `table_cache.rs` limits how
//! much of the IPVS table is read, `execute.rs` runs the operations, and `interface_monitor.rs` watches kernel events.

mod conntrack_cache;
pub(crate) mod exclusion_table;
mod execute;
mod interface_monitor;
mod iteration;
pub(crate) mod local_health_overlay;
mod report;
pub mod routing;
mod table_cache;
mod teardown;
pub(crate) mod tenures;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub use interface_monitor::Links;
pub(crate) use interface_monitor::monitor;
pub(crate) use iteration::ReorderRequest;
use iteration::RoundRunner;
use iteration::found_services::DELETION_POLL_INTERVAL;
pub(crate) use iteration::interface_fault;
use lvsmesh_core::doctor::former_member_hint;
use lvsmesh_core::kernel_target::{Holdings, Interfaces};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_kernel::Kernel;
use lvsmesh_kernel::address::Event;
pub use report::NodeReport;
pub(crate) use report::RoutedRound;
use table_cache::ReadDepth;
pub(crate) use teardown::{TeardownError, teardown};
use tenures::{Handovers, Tenures};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::connection_copy::ConnectionCopy;
use crate::crash_guard::Guard;
use crate::lease::{LeaseCommand, LeaseHandle};
use crate::node::owned_kernel_objects::{OwnedError, OwnerRecord};
use crate::raft::Applied;
use crate::telemetry::propagate::set_parent;
use crate::watch_channel::send_if_changed;

/// Capacity of the channel of kernel address events, [`Reconciler::news`].
pub const KERNEL_EVENT_CAPACITY: usize = 256;

/// How long a new state may wait for a running reconcile round before the node is reported as not converged.
const MAX_CONVERGENCE_DELAY: Duration = Duration::from_secs(2);

/// The pause before a round that only acts on what the previous one has found.
const FOLLOW_UP_DELAY: Duration = Duration::from_millis(50);

/// The inputs and outputs of the reconcile loop.
#[derive(Debug)]
pub struct Reconciler<K> {
    /// This node's ID.
    pub own: NodeId,
    /// This machine's names for the document's interfaces.
    pub interfaces: Interfaces,
    pub kernel: K,
    /// The on-disk record of the kernel objects that lvsmesh owns.
    pub record: OwnerRecord,
    /// The latest replicated state, as applied from the Raft log.
    pub applied: watch::Receiver<Applied>,
    /// This machine's network interfaces, from [`monitor()`].
    pub links: watch::Receiver<Links>,
    /// Kernel address events from [`monitor()`], with capacity [`KERNEL_EVENT_CAPACITY`]. Dropping events is safe when
    /// the channel is full, because a round is then due and reads all addresses.
    pub news: mpsc::Receiver<Event>,
    /// Requests to match another director's real server order. The sender waits while the channel is full.
    pub out_of_order: mpsc::Receiver<ReorderRequest>,
    /// Handle to the lease thread, which reports the sets that this node holds and waits for the IPVS table.
    pub lease: LeaseHandle,
    /// Failures to install the routes and devices of VIP groups.
    pub routing: watch::Receiver<routing::Faults>,
    /// The guard process, which removes the registered services if the agent dies.
    pub guard: Option<Guard>,
    /// Publishes the node's convergence and readiness after each reconcile round.
    pub report: watch::Sender<NodeReport>,
    /// Publishes the state of the routed VIP groups.
    pub routed: watch::Sender<Option<RoutedRound>>,
    /// Learns this director's part in the copy of the connections.
    pub connections: ConnectionCopy,
}

/// Reconciles until `shutdown` is cancelled. The lease thread must have stopped by then, because a final round removes
/// the services that a dual-role node may have only as holder.
///
/// # Errors
///
/// Fails if the ownership record cannot be read, because no kernel change is safe without it.
pub async fn run<K: Kernel>(
    reconciler: Reconciler<K>,
    shutdown: CancellationToken,
) -> Result<(), OwnedError> {
    let Reconciler {
        own: node_id,
        interfaces,
        kernel,
        record,
        mut applied,
        mut links,
        news: mut kernel_events,
        mut out_of_order,
        mut lease,
        mut routing,
        guard,
        report,
        routed,
        connections,
    } = reconciler;
    let mut runner = RoundRunner::new(node_id, kernel, record, guard)?
        .with_interfaces(interfaces)
        .with_connection_copy(connections);
    // Makes the first round use the initial state.
    applied.mark_changed();
    let mut next_check_at = Instant::now();
    let mut previous = Applied::default();
    let mut found_groups = BTreeSet::new();
    let mut handovers = Handovers::default();
    loop {
        let mut stopping = false;
        let mut depth = ReadDepth::SkipTable;
        let mut reorder_request = None;
        let expects_deletions = runner.expects_deletions();
        let handover_end = handovers.next_end();
        tokio::select! {
            biased;
            () = shutdown.cancelled() => stopping = true,
            Ok(()) = lease.tenure.changed() => {}
            Ok(()) = lease.set_tenures.changed() => {}
            Ok(()) = applied.changed() => {
                // Skip reading the kernel after a change of the desired state, so that the change takes effect sooner.
                depth = ReadDepth::CacheOnly;
            }
            Ok(()) = links.changed() => {}
            Ok(()) = routing.changed() => {}
            Ok(()) = lease.status.changed() => {}
            Some(event) = kernel_events.recv() => {
                let mut needed_depth = handle_kernel_event(&mut runner, &lease, &event);
                while let Ok(event) = kernel_events.try_recv() {
                    needed_depth = needed_depth.max(handle_kernel_event(&mut runner, &lease, &event));
                }
                let Some(needed_depth) = needed_depth else { continue };
                depth = needed_depth;
            }
            () = sleep_until(handover_end.unwrap_or(next_check_at)), if handover_end.is_some() => {}
            Some(servers) = out_of_order.recv() => reorder_request = Some(servers),
            () = runner.nft_tables_changed() => depth = ReadDepth::PartialTable,
            () = sleep_until(next_check_at) => depth = ReadDepth::PartialTable,
            () = sleep(DELETION_POLL_INTERVAL), if expects_deletions => {
                if !runner.has_lost_services().await {
                    continue;
                }
                depth = ReadDepth::FullTable;
            }
        }
        if let Some(servers) = reorder_request {
            runner.remember_order(&servers);
            // Never reorder a service that this node holds: its order is the reference and its real servers are in use.
            let state = Arc::clone(&applied.borrow().state);
            let holdings = handovers.holdings(&Tenures::read(&lease));
            if !holdings.includes_service(state.document(), &servers.service) {
                runner.reorder_real_servers(&servers).await;
            }
            continue;
        }
        // Frequent changes must not postpone the periodic drift check.
        if Instant::now() >= next_check_at {
            depth = depth.max(ReadDepth::PartialTable);
        }
        // A change during the round starts another one, because these are marked as seen before they are read.
        lease.tenure.mark_unchanged();
        lease.set_tenures.mark_unchanged();
        lease.status.mark_unchanged();
        let tenures = Tenures::read(&lease);
        let holdings = handovers.holdings(&tenures);
        runner.set_masters(lease.status.borrow().by_group(|it| Some(it.master)));
        let state = applied.borrow_and_update().clone();
        let current_links = links.borrow_and_update().clone();
        if stopping {
            let has_holder_services = runner.must_remove_holder_services(&holdings);
            let is_handing_over = has_holder_services && runner.hands_over_services();
            if let Some(end) = handovers.next_end().filter(|_| is_handing_over) {
                runner.run_round(&state, &holdings, &current_links, depth).await;
                sleep_until(end).await;
            }
            if runner.stop_copy() || has_holder_services {
                let holdings = Holdings { released_sets: BTreeSet::new(), ..holdings };
                runner.run_round(&state, &holdings, &current_links, ReadDepth::PartialTable).await;
            }
            return Ok(());
        }
        if tenures.is_preparing() && runner.is_table_ready(&state, &holdings) {
            // A director that is not a real server already has its table, so the claim need not wait for another round.
            tenures.report_table_ready(state.state.document(), &lease.inputs);
        }

        // A round that sees a new state joins that state's trace, whatever triggered the round.
        let is_new = !Arc::ptr_eq(&state.state, &previous.state);
        let cause = state.traceparent_since(&std::mem::replace(&mut previous, state.clone()));
        let span = if cause.is_empty() {
            tracing::Span::none()
        } else {
            tracing::info_span!("reconcile.round", revision = state.state.revision())
        };
        set_parent(&span, cause);
        let observed = tokio::select! {
            biased;
            observed = runner.run_round(&state, &holdings, &current_links, depth).instrument(span) => observed,
            never = report_overdue_round(is_new, applied.clone(), &report) => match never {},
        };
        if observed {
            if found_groups != *runner.found_groups() {
                found_groups.clone_from(runner.found_groups());
                lease.inputs.send_command(LeaseCommand::FoundGroups(found_groups.clone()));
            }
            // Report readiness even if some operations failed, because the other services work.
            tenures.report_table_ready(state.state.document(), &lease.inputs);
        }
        let has_no_routed_groups = runner.routed_tables().is_empty()
            && routed.borrow().as_ref().is_some_and(|last| last.tables.is_empty());
        if observed && !has_no_routed_groups {
            routed.send_replace(Some(RoutedRound {
                state: state.state.clone(),
                tables: runner.routed_tables().clone(),
            }));
        }
        let mut latest = runner.report().clone();
        latest.warnings.extend(lease_warnings(&lease, &state.state));
        let groups = runner.planned_groups();
        let mut unclaimable = lease.status.borrow().by_group(|it| it.unclaimable.clone());
        let faults = routing.borrow_and_update().clone();
        unclaimable.extend(faults.unclaimable);
        latest.warnings.extend(faults.warnings);
        // The lease thread may not have the newest document yet.
        unclaimable.retain(|name, _| groups.contains(name));
        latest.add_unclaimable_groups(unclaimable, groups.len());
        let incomplete = lease.status.borrow().by_group(|it| it.incomplete.clone());
        for (group, fault) in incomplete.into_iter().filter(|(name, _)| groups.contains(name)) {
            latest.incomplete.entry(group).or_insert(fault);
        }
        latest.update_unclaimable_sets(state.state.document());
        let answering = lease.status.borrow().answering.clone();
        latest.vips_attached.extend(answering);
        latest.vips_attached.sort_unstable();
        latest.vips_attached.dedup();
        send_if_changed(&report, latest);
        if depth >= ReadDepth::PartialTable || !observed {
            next_check_at = Instant::now() + runner.drift_check_interval();
        }
        if observed && runner.has_new_plan(&state, &holdings) {
            next_check_at = next_check_at.min(Instant::now() + FOLLOW_UP_DELAY);
        }
    }
}

/// Clears `converged` once a round has taken [`MAX_CONVERGENCE_DELAY`] while a new state waits for it.
///
/// A health check changes the table without a new revision, so the last report would otherwise stay valid for as long
/// as the kernel does not respond.
async fn report_overdue_round(
    state_is_new: bool,
    mut applied: watch::Receiver<Applied>,
    report: &watch::Sender<NodeReport>,
) -> Infallible {
    sleep(MAX_CONVERGENCE_DELAY).await;
    if state_is_new || applied.changed().await.is_ok() {
        report.send_if_modified(|report| std::mem::take(&mut report.converged));
    }
    std::future::pending().await
}

/// Handles a kernel event. Returns how much kernel state to re-read, or `None` if no reconcile round is needed.
fn handle_kernel_event<K: Kernel>(
    runner: &mut RoundRunner<K>,
    lease: &LeaseHandle,
    event: &Event,
) -> Option<ReadDepth> {
    let is_relevant = match event {
        Event::AddressGone { interface, address } => {
            let is_own_removal = interface != "lo"
                && lease.counters.own_removals.take(*address, Instant::now().into_std());
            if interface != "lo" && lease.status.borrow().is_removal_drift(*address) {
                // A link-local address may have been released on this interface, and be held on another.
                let is_link_local = matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
                if !is_own_removal && !is_link_local {
                    runner.record_drift(format!("VIP {address} was removed from {interface}"));
                }
                lease.inputs.send_command(LeaseCommand::Refresh);
            }
            let is_vip = runner.is_planned_vip(*address);
            if is_vip && lease.status.borrow().has_group_where(|it| it.has_local_conflict) {
                lease.inputs.send_command(LeaseCommand::AddressAdded);
            }
            is_vip
        }
        // The lease thread refreshes its own addresses periodically.
        Event::Address { interface, address } => {
            let is_vip = runner.is_planned_vip(*address);
            let status = lease.status.borrow();
            let needs_poll = if is_vip {
                // A VRRP daemon on this machine may have become master.
                !status.attached.contains(address) && interface != "lo"
            } else {
                status.has_group_where(|it| it.unclaimable.is_some())
            };
            if needs_poll {
                lease.inputs.send_command(LeaseCommand::AddressAdded);
            }
            interface == "lo" && is_vip
        }
        Event::LinkMoved { interface } => {
            lease.inputs.send_command(LeaseCommand::LinkMoved(interface.clone()));
            false
        }
        // Links have their own channel.
        Event::Link(_) | Event::LinkGone { .. } => false,
        // Events were lost, so read everything.
        Event::Resync => return Some(ReadDepth::FullTable),
    };
    is_relevant.then_some(ReadDepth::SkipTable)
}

fn lease_warnings(lease: &LeaseHandle, state: &State) -> Vec<NodeFault> {
    let status = lease.status.borrow();
    let masters = status.by_group(|it| it.foreign.clone()).into_iter().map(|(group, master)| {
        let hint = former_member_hint(state, master.source, master.is_agent);
        node_fault!(
            ForeignMaster(group, master.source, master.priority, master.yielding, hint.is_some()),
            "vips/{group}: an external VRRP master is active: {} with priority {}{}{}",
            master.source,
            master.priority,
            if master.yielding { "; yielding to it" } else { "" },
            hint.as_ref().map_or_default(|hint| format!("; {hint}"))
        )
    });
    status.faults.iter().cloned().chain(masters).collect()
}
