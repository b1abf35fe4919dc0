//! The lease thread's loop: wait, take in what has come, do what is due.
//!
//! Only this thread emits packets for the VIPs and puts them on interfaces, and it checks the lease against the clock before each of these. It never waits
//! for a disk, a name, a script or another thread.
//!
//! Each of these files uses only those before it: `state.rs`, `hold_without_quorum.rs`, `state_machine_step.rs`, `vip_group_setup.rs`,
//! `handle_commands.rs`. `socket_opener.rs` and `interface_poller.rs` have threads for calls that may block.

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

use self::state::{DirectiveSink, Thread};
use super::commands::{LeaseReceiver, Order};
use super::config::{LeaseStartError, LeaseThreadConfig};
use super::handle::LeaseHandle;
use super::realtime::{self, Favoured};
use super::status::{LeaseStatus, Tenure};
use super::vip_group::Group;
use crate::raft::RaftHandle;
use crate::transport::lease_hmac::Refusal;

/// Datagrams that are read at one go, so that a flood of them cannot keep the thread from what is due.
const AT_ONCE: usize = 64;
/// Longer than any lease message or fitness report.
const LONGEST: usize = 1500;

/// A pause after two rounds without anything to do. Without it a faulty deadline would keep this thread running, and at real-time priority stop the machine.
const BREATH: Duration = Duration::from_millis(1);

/// Starts the thread. It ends after [`Order::Stop`], when it has given up what it held.
///
/// # Errors
///
/// If a socket, the promise record or the thread cannot be had.
pub fn spawn(
    config: LeaseThreadConfig,
    receiver: LeaseReceiver,
    raft: RaftHandle,
) -> Result<(LeaseHandle, JoinHandle<()>), LeaseStartError> {
    start(config, receiver, Box::new(move |directive| raft.direct(directive)))
}

pub(super) fn start(
    config: LeaseThreadConfig,
    receiver: LeaseReceiver,
    tell: DirectiveSink,
) -> Result<(LeaseHandle, JoinHandle<()>), LeaseStartError> {
    let system = |what| move |source: io::Error| LeaseStartError::System { what, source };
    let (tenure, tenure_seen) = watch::channel(Tenure::None);
    let (outlook, outlook_seen) = watch::channel(LeaseStatus::default());
    let inputs = config.inputs.clone();
    let asks = config.realtime;
    let thread = Thread::new(config, receiver, tell, tenure, outlook)?;
    let favoured = Favoured::default();
    let handle = LeaseHandle {
        inputs,
        favoured: favoured.clone(),
        tenure: tenure_seen,
        outlook: outlook_seen,
        takeover: thread.shown.takeover.subscribe(),
        counters: Arc::clone(&thread.shown.counters),
    };
    let joined = std::thread::Builder::new()
        .name("lease".to_owned())
        .spawn(move || {
            realtime::come_first();
            if asks {
                realtime::ask(&favoured);
            }
            thread.run();
        })
        .map_err(system("thread"))?;
    Ok((handle, joined))
}

impl Thread {
    fn run(mut self) {
        while !self.pace.done {
            self.wait();
            self.turn();
        }
        // However the loop has ended, no VIP may stay.
        self.with_groups(Group::resign);
        self.let_go(false, false);
        self.with_groups(Group::retire);
        // The gate stays if a VIP could not be removed from its interface, and keeps it silent.
        if self.groups.iter().all(|group| group.armed().is_none()) {
            self.kernel.gates.remove(self.kernel.guard.as_ref());
        }
    }

    /// Takes in everything there is, then does everything that is due.
    fn turn(&mut self) {
        self.shown.counters.turns.add();
        if let Some(page) = self.shown.page {
            page.turn();
        }
        if self.clock.jumped() {
            tracing::warn!("the machine was suspended; giving up the lease");
            self.step(Input::Suspended);
            self.with_groups(|group, tools| group.step_fallback(FallbackInput::Suspended, tools));
        }
        // A non-blocking read; it fails when somebody's wake-up was read with an earlier one.
        let _ = self.receiver.wake.read();
        loop {
            match self.receiver.queue.try_recv() {
                Ok(order) => self.obey(order),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => {
                    self.obey(Order::Stop);
                    break;
                }
            }
        }
        self.receive();
        self.step(Input::Timer);
        self.listen();
        // After everything that could show that another node holds by now.
        self.with_groups(Group::answer);
        if self.hold.leased {
            self.with_groups(|group, tools| group.step_fallback(FallbackInput::Lease, tools));
        } else if self.lease.lease_until().is_some() {
            self.leader_heard();
        }
        self.look();
        self.leave_time_to_release(&[]);
        self.wake();
        self.settle();
        self.prefer();
        self.with_groups(|group, tools| group.keep_open(tools));
        self.finish();
    }

    fn receive(&mut self) {
        let mut buffer = [0; LONGEST];
        for _ in 0..AT_ONCE {
            let length = match self.wire.socket.recv_from(&mut buffer) {
                Ok((length, _)) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // ICMP's answers to earlier sends come as errors of later calls.
                Err(_) => continue,
            };
            if let Some(report) = self.wire.seal.read_report(&buffer[..length]) {
                self.shown.counters.reports.push(report);
                continue;
            }
            match self.wire.seal.read(&buffer[..length]) {
                Ok((from, message)) => {
                    self.shown.counters.datagrams_received.add();
                    let promised = self.promised_to(from);
                    self.step(Input::Datagram { from, message });
                    if let (Message::Hold { .. }, Some(promise)) = (message, self.lease.promise())
                        && promise.to == from
                    {
                        self.shown.stopwatch.beat(from, self.clock.now(), promise.until);
                    }
                    if promised && let Message::Relinquish { term, by, .. } = message {
                        self.freed(from, term, by);
                    }
                }
                Err(Refusal::Stranger) => self.shown.counters.auth_failures.add(),
                Err(Refusal::Malformed) => match self.wire.seal.prober(&buffer[..length]) {
                    Some(from) => self.shown.counters.probes.note(from),
                    None => self.shown.counters.malformed.add(),
                },
            }
        }
    }

    fn wake(&mut self) {
        let mut news = false;
        self.with_groups(|group, tools| news |= group.wake(tools));
        if news {
            self.publish();
        }
        self.say_holding();
        self.say_takeover();
    }

    fn listen(&mut self) {
        let members = std::mem::take(&mut self.fleet.members);
        let mut news = false;
        self.with_groups(|group, tools| news |= group.listen(&members, tools));
        self.fleet.members = members;
        if news {
            self.publish();
        }
    }

    /// Ends the thread once the voters have confirmed the end of the lease, or have been told often enough.
    fn finish(&mut self) {
        let Some(since) = self.pace.stopping else { return };
        let told = self.timing.relinquish_every * u32::from(self.timing.relinquish_times);
        let over = self.clock.now() >= since.after(told);
        self.pace.done = over || self.lease.deadline() == Mono(u64::MAX);
    }

    fn wait(&mut self) {
        let now = self.clock.now();
        let groups = self.groups.iter().filter_map(Group::deadline).min();
        let farewell = self.pace.stopping.map(|since| since.after(self.timing.relinquish_every));
        // A holder without a lease has nothing to renew. It still has to go through the loop, or the guard would take it for one that hangs.
        let turn = self.hold.holding.then(|| now.after(self.lease.status(now).in_force.lease / 2));
        let mut deadline =
            [Some(self.lease.deadline()), Some(self.pace.look_at), groups, farewell, turn]
                .into_iter()
                .flatten()
                .min()
                .unwrap_or(now);
        let early = deadline <= now;
        if early && self.pace.restless {
            deadline = now.after(BREATH);
        }

        let mut fds = vec![
            PollFd::new(self.wire.socket.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.receiver.wake.as_fd(), PollFlags::POLLIN),
        ];
        let sockets = self.groups.iter().flat_map(Group::sockets);
        fds.extend(sockets.map(|socket| PollFd::new(socket, PollFlags::POLLIN)));
        let ready = poll::until(&mut fds, Some(deadline)).unwrap_or_else(|error| {
            tracing::error!(%error, "the lease thread cannot poll its sockets");
            std::thread::sleep(BREATH);
            0
        });
        self.shown.counters.lag.note(self.clock.now().since(deadline.max(now)));
        self.pace.restless = early && ready == 0;
    }
}
