//! The loop that makes this machine's kernel match its plan.
//!
//! *In*: the applied state, the tenure, the kernel and its events. *Out*: operations on the kernel, the owner record, a report.
//! [`lvsmesh_core::plan`] decides what to change; this module decides when to look.
//!
//! A round observes, plans, records, performs and reads back (`iteration.rs`). `table_cache.rs` says how much of the table it reads, `execute.rs` carries out the
//! operations, and `interface_monitor.rs` follows the kernel's events.

mod execute;
mod interface_monitor;
mod iteration;
pub(crate) mod local_health_overlay;
mod report;
pub mod routing;
mod table_cache;
mod teardown;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

pub use interface_monitor::{Links, monitor};
pub use iteration::PutBack;
use iteration::Rounds;
use lvsmesh_core::kernel_planner::Interfaces;
use lvsmesh_core::lease::Input;
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::Kernel;
use lvsmesh_kernel::address::Event;
pub use report::{NodeReport, RoutedRound};
use table_cache::ReadDepth;
pub use teardown::{TeardownError, teardown};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::crash_guard::Guard;
use crate::lease::{LeaseCommand, LeaseHandle, Tenure};
use crate::node::owned_kernel_objects::{OwnedError, OwnerRecord};
use crate::raft::Applied;
use crate::telemetry::propagate::set_parent;

// Paths of earlier releases.
#[doc(hidden)]
pub use crate::released_paths::seen;

/// Depth of the channel of [`Reconciler::news`].
pub const NEWS: usize = 256;

/// How long a round may delay a new state before the node is reported as not converged.
const MAX_CONVERGENCE_DELAY: Duration = Duration::from_secs(2);

/// What the loop works with.
#[derive(Debug)]
pub struct Reconciler<K> {
    /// This node.
    pub own: NodeId,
    /// Its names for the document's interfaces.
    pub interfaces: Interfaces,
    /// This machine's kernel.
    pub kernel: K,
    /// The owner record: what of it is ours.
    pub record: OwnerRecord,
    /// The newest applied state.
    pub applied: watch::Receiver<Applied>,
    /// Links by name, from [`monitor()`].
    pub links: watch::Receiver<Links>,
    /// Changes that the kernel reported, from [`monitor()`]. Depth [`NEWS`]: when it is full a round is due anyway, and a round reads all addresses.
    pub news: mpsc::Receiver<Event>,
    /// What is out of another director's order. The sender waits for room.
    pub out_of_order: mpsc::Receiver<PutBack>,
    /// Whether this node holds, and the way to say that the table stands.
    pub lease: LeaseHandle,
    /// What went wrong with the routes and devices of VIP groups.
    pub routing: watch::Receiver<routing::Faults>,
    /// Told which services must not outlive this process.
    pub guard: Option<Guard>,
    /// Where the report goes.
    pub report: watch::Sender<NodeReport>,
    /// Where the state of routed VIP groups goes.
    pub routed: watch::Sender<Option<RoutedRound>>,
}

/// Reconciles until `shutdown` is cancelled. The lease thread must have ended by then: what a dual-role node programmed for a VIP that it held is
/// removed in a last round.
///
/// # Errors
///
/// If the owner record cannot be read: without it nothing may be touched.
pub async fn run<K: Kernel>(
    reconciler: Reconciler<K>,
    shutdown: CancellationToken,
) -> Result<(), OwnedError> {
    let Reconciler {
        own,
        interfaces,
        kernel,
        record,
        mut applied,
        mut links,
        mut news,
        mut out_of_order,
        mut lease,
        mut routing,
        guard,
        report,
        routed,
    } = reconciler;
    let mut rounds = Rounds::new(own, kernel, record, guard)?.with_interfaces(interfaces);
    // So that the first round has the state that was there at the start.
    applied.mark_changed();
    let mut next = Instant::now();
    let mut previous = Applied::default();
    loop {
        let mut stopping = false;
        let mut look = ReadDepth::Known;
        let mut put_back = None;
        tokio::select! {
            biased;
            () = shutdown.cancelled() => stopping = true,
            Ok(()) = lease.tenure.changed() => {}
            Ok(()) = applied.changed() => {
                // After a change of the desired state nothing is read first, so that it takes effect sooner.
                look = ReadDepth::Change;
            }
            Ok(()) = links.changed() => {}
            Ok(()) = routing.changed() => {}
            Ok(()) = lease.outlook.changed() => {}
            Some(event) = news.recv() => {
                let mut wanted = heed(&mut rounds, &lease, &event);
                while let Ok(event) = news.try_recv() {
                    wanted = wanted.max(heed(&mut rounds, &lease, &event));
                }
                let Some(wanted) = wanted else { continue };
                look = wanted;
            }
            Some(servers) = out_of_order.recv() => put_back = Some(servers),
            () = sleep_until(next) => look = ReadDepth::Part,
        }
        if let Some(servers) = put_back {
            // A holder's own order is the right one, and its real servers are in use.
            let holds = *lease.tenure.borrow() != Tenure::None;
            if !holds || rounds.is_routed(&servers.service) {
                rounds.put_back(&servers).await;
            }
            continue;
        }
        // Frequent changes must not postpone the regular look.
        if Instant::now() >= next {
            look = look.max(ReadDepth::Part);
        }
        let tenure = *lease.tenure.borrow_and_update();
        let state = applied.borrow_and_update().clone();
        let seen = links.borrow_and_update().clone();
        if stopping {
            if rounds.must_clear(tenure) {
                rounds.run(&state, tenure, &seen, ReadDepth::Part).await;
            }
            return Ok(());
        }
        if let Tenure::Preparing { epoch } = tenure
            && rounds.stands(&state)
        {
            // A pure director has its table already, so the claim need not wait for another round.
            lease.inputs.send(Input::TableReady { epoch });
        }

        // A round that sees a new state joins its trace, whatever has started the round.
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
            observed = rounds.run(&state, tenure, &seen, look).instrument(span) => observed,
            never = report_overdue_round(is_new, applied.clone(), &report) => match never {},
        };
        if let (Tenure::Preparing { epoch }, true) = (tenure, observed) {
            // Even if some operations failed: the other services work.
            lease.inputs.send(Input::TableReady { epoch });
        }
        let idle = rounds.routed().is_empty()
            && routed.borrow().as_ref().is_some_and(|last| last.tables.is_empty());
        if observed && !idle {
            routed.send_replace(Some(RoutedRound {
                state: state.state.clone(),
                tables: rounds.routed().clone(),
            }));
        }
        let mut latest = rounds.report().clone();
        latest.warnings.extend(outlook(&mut lease));
        let groups: Vec<_> = state.state.document().held().collect();
        let mut unclaimable = lease.outlook.borrow().unclaimable.clone();
        let faults = routing.borrow_and_update().clone();
        unclaimable.extend(faults.unclaimable);
        latest.warnings.extend(faults.warnings);
        // The lease thread may not have the newest document yet.
        unclaimable.retain(|name, _| groups.iter().any(|vip| vip.name == *name));
        latest.cannot_claim(unclaimable, groups.len());
        let answering = lease.outlook.borrow().answering.clone();
        let also = answering.into_iter().filter(|vip| !latest.vips_attached.contains(vip));
        let mut answered: Vec<_> = also.chain(latest.vips_attached.iter().copied()).collect();
        answered.sort_unstable();
        latest.vips_attached = answered;
        report.send_if_modified(|report| {
            let changed = *report != latest;
            *report = latest;
            changed
        });
        if look >= ReadDepth::Part || !observed {
            next = Instant::now() + rounds.pause();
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

/// Whether an event of the kernel needs a round, and how much of the table that round has to read.
fn heed<K: Kernel>(
    rounds: &mut Rounds<K>,
    lease: &LeaseHandle,
    event: &Event,
) -> Option<ReadDepth> {
    let matters = match event {
        Event::AddressGone { interface, address } => {
            // The lease thread takes an address out of `attached` before it removes it, so this one was removed by someone else.
            if interface != "lo" && lease.outlook.borrow().attached.contains(address) {
                rounds.drift(format!("VIP {address} was removed from {interface}"));
                lease.inputs.send_command(LeaseCommand::Refresh);
            }
            rounds.concerns(*address)
        }
        // The lease thread refreshes its own addresses twice a second.
        Event::Address { interface, address } => interface == "lo" && rounds.concerns(*address),
        // Links have their own channel.
        Event::Link(_) | Event::LinkGone { .. } => false,
        // Events were lost, so everything is read.
        Event::Resync => return Some(ReadDepth::Whole),
    };
    matters.then_some(ReadDepth::Known)
}

/// Warnings of the lease thread, one line each.
fn outlook(lease: &mut LeaseHandle) -> Vec<String> {
    let outlook = lease.outlook.borrow_and_update();
    let foreign = outlook.foreign.iter().map(|foreign| {
        format!(
            "vips/{}: an external VRRP master is active: {} with priority {}{}",
            foreign.vip,
            foreign.source,
            foreign.priority,
            if foreign.yielding { "; yielding to it" } else { "" }
        )
    });
    outlook.faults.iter().cloned().chain(foreign).collect()
}
