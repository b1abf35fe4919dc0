//! The lease thread's event loop: wait, process all inputs, then do what is due.
//!
//! Only this thread emits packets for the VIPs and claims them, and it checks the lease against the clock before each
//! emission (ADR 0002 rule 4). It never waits for a disk, name resolution, a script or another thread.
//!
//! Each of these files uses only the ones before it: `state.rs`, `hold_without_quorum.rs`, `state_machine_step.rs`,
//! `vip_group_setup.rs`, `handle_commands.rs`. `socket_opener.rs` and `interface_poller.rs` run blocking calls on other
//! threads.

mod handle_commands;
mod hold_without_quorum;
mod interface_poller;
mod socket_opener;
mod state;
mod state_machine_step;
mod vip_group_setup;

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::mpsc::TryRecvError;
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_core::lease::{Input, Message};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::Input as FallbackInput;
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use tokio::sync::watch;

use self::state::{DirectiveSink, LeaseThread};
use self::state_machine_step::Release;
use super::commands::{LeaseCommand, LeaseReceiver};
use super::config::{LeaseStartError, LeaseThreadConfig};
use super::handle::LeaseHandle;
use super::realtime::{self, RealTimeHandle};
use super::status::{LeaseStatus, Tenure};
use super::vip_group::Group;
use crate::raft::RaftHandle;
use crate::transport::lease_hmac::DatagramError;

/// Limit on datagrams read in one loop iteration, so that a flood cannot starve the timers.
const MAX_DATAGRAMS_PER_ITERATION: usize = 64;
/// Receive buffer size, larger than any lease message or fitness report.
const MAX_DATAGRAM_LEN: usize = 1500;

/// Pause when the deadline is overdue twice in a row and no input is ready. Otherwise a faulty deadline would make the
/// thread spin, which freezes the machine at real-time priority.
const IDLE_BACKOFF: Duration = Duration::from_millis(1);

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
        outlook: status_rx,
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
        self.for_each_group(Group::release_unleased_on_shutdown);
        self.release_vips(Release::Immediate);
        self.for_each_group(Group::remove_leftover_addresses);
        // If a VIP could not be removed from its interface, the egress filter stays attached and keeps fencing it.
        if self.groups.iter().all(|group| group.filter_registration().is_none()) {
            self.kernel.egress_filter.detach_all(self.kernel.guard.as_ref());
        }
    }

    /// Processes all pending inputs, then does everything that is due.
    fn run_iteration(&mut self) {
        self.outputs.counters.turns.add();
        if let Some(page) = self.outputs.guard_memory {
            page.count_loop_iteration();
        }
        if self.clock.take_clock_discontinuity() {
            tracing::warn!("the machine was suspended; giving up the lease");
            self.step_lease(Input::Suspended);
            self.for_each_group(|group, context| {
                group.step_no_quorum_fallback(FallbackInput::Suspended, context);
            });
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
        self.receive_datagrams();
        self.step_lease(Input::Timer);
        self.receive_group_packets();
        // Answer only after reading everything that could show that another node is now the holder.
        self.for_each_group(Group::answer_arp_and_ndp_requests);
        if self.hold_state.is_holding_with_lease {
            self.for_each_group(|group, context| {
                group.step_no_quorum_fallback(FallbackInput::Lease, context);
            });
        } else if self.lease.lease_until().is_some() {
            self.notify_groups_of_quorum();
        }
        self.run_periodic_checks();
        self.update_release_margin(&[]);
        self.run_group_timers();
        self.publish_unleased_tenure();
        self.update_election_rank();
        self.for_each_group(|group, context| group.extend_filter_deadline(context));
        self.exit_if_shutdown_complete();
    }

    fn receive_datagrams(&mut self) {
        let mut buffer = [0; MAX_DATAGRAM_LEN];
        for _ in 0..MAX_DATAGRAMS_PER_ITERATION {
            let length = match self.transport.socket.recv_from(&mut buffer) {
                Ok((length, _)) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // ICMP errors caused by earlier sends are reported by later calls.
                Err(_) => continue,
            };
            if let Some(report) = self.transport.authenticator.read_report(&buffer[..length]) {
                self.outputs.counters.report_inbox.push(report);
                continue;
            }
            match self.transport.authenticator.read_lease_message(&buffer[..length]) {
                Ok((from, message)) => {
                    self.outputs.counters.datagrams_received.add();
                    let had_promise = self.has_promise_to(from);
                    self.step_lease(Input::Datagram { from, message });
                    if let (Message::Hold { .. }, Some(promise)) = (message, self.lease.promise())
                        && promise.to == from
                    {
                        self.outputs.takeover_recorder.record_heartbeat(
                            from,
                            self.clock.now(),
                            promise.until,
                        );
                    }
                    if had_promise && let Message::Relinquish { term, by, .. } = message {
                        self.record_relinquish(from, term, by);
                    }
                }
                Err(DatagramError::Unauthenticated) => self.outputs.counters.auth_failures.add(),
                Err(DatagramError::Malformed) => {
                    match self.transport.authenticator.read_probe(&buffer[..length]) {
                        Some(from) => self.outputs.counters.probe_senders.record(from),
                        None => self.outputs.counters.malformed.add(),
                    }
                }
            }
        }
    }

    fn run_group_timers(&mut self) {
        let mut changed = false;
        self.for_each_group(|group, context| changed |= group.run_timers(context));
        if changed {
            self.publish_status();
        }
        self.publish_holding_after_probes();
        self.publish_takeover_timing();
    }

    fn receive_group_packets(&mut self) {
        let members = std::mem::take(&mut self.fleet.member_addresses);
        let mut changed = false;
        self.for_each_group(|group, context| changed |= group.receive_packets(&members, context));
        self.fleet.member_addresses = members;
        if changed {
            self.publish_status();
        }
    }

    /// During shutdown, ends the loop after the RELINQUISH retransmission period, or once the lease has no timer left.
    fn exit_if_shutdown_complete(&mut self) {
        let Some(since) = self.timers.stopping_since else { return };
        let relinquish_period =
            self.timing.relinquish_every * u32::from(self.timing.relinquish_times);
        let has_elapsed = self.clock.now() >= since.after(relinquish_period);
        self.timers.should_exit = has_elapsed || self.lease.deadline() == Mono(u64::MAX);
    }

    fn wait_for_events(&mut self) {
        let now = self.clock.now();
        let groups_deadline = self.groups.iter().filter_map(Group::next_timer_deadline).min();
        let shutdown_deadline =
            self.timers.stopping_since.map(|since| since.after(self.timing.relinquish_every));
        // A holder without a lease has nothing to renew, but must keep looping or the guard considers it hung.
        let liveness_deadline = self
            .hold_state
            .is_holding
            .then(|| now.after(self.lease.status(now).in_force.lease / 2));
        let mut deadline = [
            Some(self.lease.deadline()),
            Some(self.timers.next_periodic_check_at),
            groups_deadline,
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

        let mut fds = vec![
            PollFd::new(self.transport.socket.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.command_receiver.wake.as_fd(), PollFlags::POLLIN),
        ];
        let sockets = self.groups.iter().flat_map(Group::socket_fds);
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
