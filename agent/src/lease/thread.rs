//! The lease thread's event loop: wait, process all inputs, then do what is due.
//!
//! Only this thread emits packets for the VIPs and claims them, and it checks the lease against the clock before each
//! emission (ADR 0002 rule 4). It never waits for a disk, name resolution, a script or another thread.
//!
//! | file | contents |
//! |---|---|
//! | `state.rs` | the thread's resources |
//! | `effects.rs` | steps the engine and performs its effects |
//! | `datagrams.rs` | sends to the other members, on both paths |
//! | `handle_commands.rs`, `receive.rs` | turn commands, datagrams and packets into the engine's inputs |
//! | `named_sets.rs` | heartbeats, tenures and planned moves of named failover sets |
//! | `rhythm.rs` | what may wait for the next heartbeat |
//! | `vip_group_setup.rs` | follows the desired groups and their interfaces |
//! | `socket_opener.rs`, `interface_poller.rs` | run blocking calls on other threads |

mod datagrams;
mod effects;
mod failovers;
mod handle_commands;
pub(super) mod interface_poller;
mod named_sets;
mod receive;
mod rhythm;
mod socket_opener;
mod state;
mod vip_group_setup;

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_core::lease;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::Input;
use lvsmesh_kernel::egress_filter::ClockReading;
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use tokio::sync::watch;

use self::state::{DirectiveSink, LeaseThread};
use super::commands::{LeaseCommand, LeaseReceiver};
use super::config::{LeaseStartError, LeaseThreadConfig};
use super::handle::LeaseHandle;
use super::realtime::{self, RealTimeHandle};
use super::segment::Segment;
use super::status::{LeaseStatus, Tenure};
use super::vip_group::VipGroup;
use super::work_budget::WorkBudget;
use crate::raft::RaftHandle;

/// Pause when the deadline is overdue twice in a row and no input is ready. Otherwise a faulty deadline would make the
/// thread spin, which freezes the machine at real-time priority.
const IDLE_BACKOFF: Duration = Duration::from_millis(1);

/// After more than [`IDLE_BACKOFF`] of work on addresses, the thread sleeps this long even if input is ready. Many such
/// iterations in a row would otherwise exceed the CPU limit of a real-time thread.
const BUSY_PAUSE: Duration = Duration::from_micros(50);

/// Starts the lease thread. After [`LeaseCommand::Stop`], it releases the VIPs and exits.
///
/// # Errors
///
/// If a socket or the promise record cannot be opened, or the thread cannot be started.
pub fn spawn(
    config: LeaseThreadConfig,
    receiver: LeaseReceiver,
    raft: RaftHandle,
) -> Result<(LeaseHandle, JoinHandle<()>), LeaseStartError> {
    spawn_with_sink(config, receiver, Box::new(move |directive| raft.send_directive(directive)))
}

pub(super) fn spawn_with_sink(
    config: LeaseThreadConfig,
    receiver: LeaseReceiver,
    directive_sink: DirectiveSink,
) -> Result<(LeaseHandle, JoinHandle<()>), LeaseStartError> {
    let system_error = |what| move |source: io::Error| LeaseStartError::System { what, source };
    let (tenure_tx, tenure_rx) = watch::channel(Tenure::None);
    let (status_tx, status_rx) = watch::channel(LeaseStatus::default());
    let inputs = config.inputs.clone();
    let wants_realtime = config.realtime;
    let thread = LeaseThread::new(config, receiver, directive_sink, tenure_tx, status_tx)?;
    let realtime_handle = RealTimeHandle::default();
    let handle = LeaseHandle {
        inputs,
        favoured: realtime_handle.clone(),
        tenure: tenure_rx,
        set_tenures: thread.named_sets.tenures_tx.subscribe(),
        status: status_rx,
        takeover: thread.outputs.takeover_tx.subscribe(),
        counters: Arc::clone(&thread.outputs.counters),
    };
    let join_handle = std::thread::Builder::new()
        .name("lease".to_owned())
        .spawn(move || {
            realtime::raise_thread_priority();
            if wants_realtime {
                realtime::request_realtime_priority(&realtime_handle);
            }
            thread.run();
        })
        .map_err(system_error("thread"))?;
    Ok((handle, join_handle))
}

impl LeaseThread {
    fn run(mut self) {
        while !self.timers.should_exit {
            self.wait_for_events();
            self.run_iteration();
        }
        // Release all VIPs, whatever ended the loop.
        self.step(Input::Stop);
        self.for_each_group(VipGroup::remove_leftover_addresses);
        self.finish_removals();
        self.publish_status_if_changed();
        self.end_set_tenures();
        // If a VIP could not be removed from its interface, the egress filter stays attached and keeps fencing it.
        if self.kernel.removals.is_empty()
            && !self.groups.values().any(VipGroup::is_registered_in_filter)
        {
            self.kernel.egress_filter.detach_all(self.kernel.guard.as_ref());
        }
    }

    /// Removes all pending addresses, unless the kernel refuses one.
    fn finish_removals(&mut self) {
        while self.kernel.removals.deadline().is_some_and(|at| at <= self.clock.now()) {
            std::thread::sleep(BUSY_PAUSE);
            self.budget = WorkBudget::new(self.timing.span.lease);
            self.context().continue_removals();
        }
    }

    /// Processes all pending inputs, then does everything that is due.
    fn run_iteration(&mut self) {
        self.outputs.counters.turns.add();
        self.budget = WorkBudget::new(self.timing.span.lease);
        if let Some(page) = self.outputs.guard_memory {
            page.count_loop_iteration();
        }
        if self.clock.take_clock_discontinuity() {
            tracing::warn!("the machine was suspended; giving up the lease");
            self.step(Input::Suspended);
        }
        // Read the queued ACKs first. After a stall, any other input would find the lease expired without them.
        let are_datagrams_deferred = self.timers.are_datagrams_deferred;
        if are_datagrams_deferred {
            self.receive_datagrams();
        }
        // Reset the eventfd. The non-blocking read fails harmlessly if no wake-up is pending.
        let _ = self.command_receiver.wake.read();
        loop {
            match self.command_receiver.queue.try_recv() {
                Ok(command) => self.handle_command(command),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => {
                    self.handle_command(LeaseCommand::Stop);
                    break;
                }
            }
        }
        self.pass_revision_to_engine();
        if !are_datagrams_deferred {
            self.receive_datagrams();
        }
        self.step(Input::Lease(lease::Input::Timer));
        let polled_at = self.clock.now();
        self.receive_packets();
        self.step(Input::Timer { polled_at });
        // Answer only after reading everything that could show that another node is now the holder.
        self.answer_requests();
        self.extend_filter_deadlines();
        self.context().continue_removals();
        self.run_periodic_checks();
        self.publish_status_if_changed();
        self.publish_takeover_timing();
        self.exit_if_shutdown_complete();
    }

    /// Reads the clocks once for all groups. A deadline is a point in time, so a pause after that cannot extend it.
    fn extend_filter_deadlines(&mut self) {
        // In this order a suspend is either noticed, or follows the reading.
        let clocks = ClockReading::now();
        let Some(now) = self.clock.now_unless_suspended() else { return };
        // A deadline covers nine tenths of the time that was left, so the first half of a lease needs only one.
        let half_lease = self.engine.lease().status(now).in_force.lease / 2;
        let young_lease = self.engine.leased_until(now).filter(|it| it.remaining(now) > half_lease);
        let previous = std::mem::replace(&mut self.timers.filter_extended_for, young_lease);
        let is_covered = young_lease.is_some()
            && young_lease == previous
            && self.engine.named_sets().next().is_none();
        if self.engine.is_holding() && !is_covered {
            self.for_each_group(|group, context| {
                group.extend_filter_deadline((now, clocks), context);
            });
        }
    }

    /// During shutdown, ends the loop after the RELINQUISH retransmission period, or once the lease has no timer left.
    fn exit_if_shutdown_complete(&mut self) {
        let Some(since) = self.timers.stopping_since else { return };
        let relinquish_period =
            self.timing.relinquish_every * u32::from(self.timing.relinquish_times);
        let has_elapsed = self.clock.now() >= since.after(relinquish_period);
        self.timers.should_exit = has_elapsed || self.engine.lease().deadline() == Mono(u64::MAX);
    }

    fn wait_for_events(&mut self) {
        if self.budget.spent() > IDLE_BACKOFF {
            std::thread::sleep(BUSY_PAUSE);
        }
        let now = self.clock.now();
        let shutdown_deadline =
            self.timers.stopping_since.map(|since| since.after(self.timing.relinquish_every));
        // A holder without a lease has nothing to renew, but must keep looping or the guard considers it hung.
        let liveness_deadline = self
            .engine
            .is_holding()
            .then(|| now.after(self.engine.lease().status(now).in_force.lease / 2));
        let mut deadline = [
            Some(self.engine.deadline()),
            Some(self.timers.next_periodic_check_at),
            self.kernel.removals.deadline(),
            shutdown_deadline,
            liveness_deadline,
        ]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(now);
        let is_overdue = deadline <= now;
        if is_overdue && self.timers.may_be_spinning {
            deadline = now.after(IDLE_BACKOFF);
        }

        self.publish_rhythm(now);
        self.timers.are_datagrams_deferred = self.may_read_datagrams_later(now);
        let datagram_events =
            if self.timers.are_datagrams_deferred { PollFlags::empty() } else { PollFlags::POLLIN };
        let mut fds = vec![
            PollFd::new(self.transport.socket.as_fd(), datagram_events),
            PollFd::new(self.command_receiver.wake.as_fd(), PollFlags::POLLIN),
        ];
        let sockets = self.segments.values().flat_map(Segment::socket_fds);
        let sockets = sockets.chain(self.advert_sockets.values().map(AsFd::as_fd));
        fds.extend(sockets.map(|socket| PollFd::new(socket, PollFlags::POLLIN)));
        let ready_count = poll::until(&mut fds, Some(deadline)).unwrap_or_else(|error| {
            tracing::error!(%error, "the lease thread cannot poll its sockets");
            std::thread::sleep(IDLE_BACKOFF);
            0
        });
        self.outputs.counters.lag.record(self.clock.now().since(deadline.max(now)));
        self.timers.may_be_spinning = is_overdue && ready_count == 0;
    }
}
