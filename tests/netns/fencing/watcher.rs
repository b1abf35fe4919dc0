//! Split-brain tests: no fault of the holder makes two machines answer. keepalived is the negative control.
//!
//! A watcher probes the VIP a thousand times a second by ARP, and equally often by datagram. Meanwhile the holder's
//! processes are stopped or killed, or its link is cut at either end or in one direction, at a random moment and for a
//! random duration. After each round the test checks:
//!
//! 1. No probe of either kind was answered by two machines. Probes are numbered, so this check is exact.
//! 2. No machine claimed the VIP (by ARP reply, gratuitous ARP, or advert with a non-zero priority) after its successor
//!    did, unless it became holder again in between. The order of holders comes from the tenures in the agents' logs.
//!    The order of claims is the order in which frames enter the switch, including frames that the switch drops because
//!    the machine is cut off.
//! 3. Rule 2 also holds for replies to datagrams, in the order in which the datagrams were sent. A datagram follows the
//!    client's neighbour cache, so this is the clients' view.
//! 4. Each kind of fault moved the VIP at least once, because the other checks would otherwise prove nothing.
//!
//! These rules hold for both `attach` modes, because the egress filter enforces the deadline in the kernel
//! (`docs/adr/0006-fences.md`). After the lease expires, the filter drops replies for a leftover address, and replies
//! from a process that was stopped between its clock check and its `send`.
//!
//! The other fences are tested without the egress filter. Those tests tolerate and print one exception per stop and
//! resume: a late ARP reply to a request from before the stop. No other machine has answered that request, because a
//! successor receives only requests sent after its claim. A machine that answered its whole queue on resume would send
//! more than one reply, and fail the test.
//!
//! `LVSMESH_ROUNDS=50` is the long run. `LVSMESH_SEED` repeats the timing of an earlier run, as far as scheduling
//! allows.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use lvsmesh_core::lease::Profile;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::lab::Direction;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::random::Random;
use lvsmesh_tests::watcher::{Claim, ClaimKind, Mark, Watcher};
use lvsmesh_tests::{Lab, eventually, link, split_brain, timing};
use nix::sys::signal::{Signal, kill};

use super::guard::{guard_pid, kill_with_guard};

/// A fault that is injected on the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// SIGSTOP to the agent, then SIGCONT. The guard kills an agent that is stopped for longer than a second.
    Stopped,
    /// SIGSTOP to the agent and its guard, then SIGCONT to both in either order. The agent survives.
    Frozen,
    /// SIGKILL to the agent.
    Killed,
    /// SIGKILL to the agent and its guard.
    KilledWithGuard,
    /// The switch port is down, so there is no carrier.
    Unplugged,
    /// The interface is set down on the machine.
    TakenDown,
    /// The switch drops frames in both directions.
    Cut,
    /// The holder can send but not receive.
    Deaf,
    /// The holder can receive but not send.
    Mute,
}

fn rounds_per_fault() -> u32 {
    std::env::var("LVSMESH_ROUNDS").map_or(5, |count| count.parse().expect("a number"))
}

struct Site {
    watcher: Watcher,
    _echoes: Vec<Echo>,
    fleet: Fleet,
    random: Random,
    promise_duration: Duration,
    has_egress_filter: bool,
}

impl Site {
    fn start(attach: &'static str) -> Self {
        Self::start_with(attach, true)
    }

    /// Like [`start`](Self::start), but with the egress filter disabled.
    fn start_without_filter(attach: &'static str) -> Self {
        Self::start_with(attach, false)
    }

    fn start_with(attach: &'static str, has_egress_filter: bool) -> Self {
        let fleet = Fleet::start_on(
            reference_lab(),
            &Options { egress_filter: has_egress_filter, ..Options::default() },
        );
        fleet.apply(&Document { attach, ..Document::vip_only() });
        fleet.wait_until_converged();
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        let watcher = Watcher::start(&fleet.lab, fleet.client(), VIP);
        let profile = Profile::named(timing::profile()).expect("the lab's profile is one");
        let promise_duration = profile.span().promise;
        Self {
            watcher,
            _echoes: echoes,
            fleet,
            random: Random::new(Random::seed_from_clock()),
            promise_duration,
            has_egress_filter,
        }
    }

    /// Returns the epoch and holder of every tenure in the agents' logs, oldest first.
    fn tenures(&self) -> Vec<(u64, String)> {
        let mut tenures = Vec::new();
        for name in self.fleet.node_names() {
            let logged = self.fleet.agent(&name).read_log();
            let epochs = logged.lines().filter_map(|line| {
                line.split_once(" holding epoch=")?.1.split_whitespace().next()?.parse().ok()
            });
            tenures.extend(epochs.map(|epoch: u64| (epoch, name.clone())));
        }
        tenures.sort();
        tenures
    }

    /// Waits until all nodes have converged and the reported holder answers, and returns the holder. Restarts agents
    /// that have exited.
    fn wait_for_recovery(&mut self, since: Mark) -> String {
        let names = self.fleet.node_names();
        let has_egress_filter = self.has_egress_filter;
        eventually("the fleet is whole and its holder answers", Duration::from_secs(40), || {
            for name in &names {
                self.fleet.agent_mut(name).restart_if_exited();
            }
            let answering = self.watcher.answered_by(since)?;
            let status = self.fleet.ctl.status()?;
            let all_converged = status.nodes.iter().all(|node| node.reachable && node.converged);
            let holder_matches = status
                .vips
                .iter()
                .all(|vip| vip.holder == answering && vip.gated == has_egress_filter);
            (status.quorum && all_converged && holder_matches).then_some(answering)
        })
    }

    fn inject(&mut self, fault: Fault, holder: &str) {
        let lab = &self.fleet.lab;
        let guard = || guard_pid(&self.fleet, holder).expect("a director has a guard");
        match fault {
            Fault::Stopped => self.fleet.agent(holder).process().signal(Signal::SIGSTOP),
            Fault::Frozen => {
                kill(guard(), Signal::SIGSTOP).expect("the guard runs");
                self.fleet.agent(holder).process().signal(Signal::SIGSTOP);
            }
            Fault::Killed => drop(self.fleet.kill(holder)),
            Fault::KilledWithGuard => kill_with_guard(&mut self.fleet, holder),
            Fault::Unplugged => lab.unplug(holder),
            Fault::TakenDown => lab.set_interface_up(holder, false),
            Fault::Cut => lab.cut_off(holder),
            Fault::Deaf => lab.cut_one_way(holder, Direction::Inbound),
            Fault::Mute => lab.cut_one_way(holder, Direction::Outbound),
        }
    }

    fn repair(&mut self, fault: Fault, holder: &str) {
        let lab = &self.fleet.lab;
        match fault {
            Fault::Stopped => self.fleet.agent(holder).process().signal(Signal::SIGCONT),
            Fault::Frozen => {
                let guard = guard_pid(&self.fleet, holder).expect("a stopped guard stays");
                let agent = self.fleet.agent(holder).process().pid();
                let guard_first = self.random.below(2) == 0;
                for pid in if guard_first { [guard, agent] } else { [agent, guard] } {
                    kill(pid, Signal::SIGCONT).expect("nobody ended it, or waited for its end");
                }
            }
            Fault::Killed | Fault::KilledWithGuard => self.fleet.agent_mut(holder).start(),
            Fault::Unplugged => lab.plug(holder),
            Fault::TakenDown => lab.set_interface_up(holder, true),
            Fault::Cut => lab.reconnect(holder),
            Fault::Deaf | Fault::Mute => lab.clear_switch_filter(),
        }
    }

    /// Injects `fault` for `duration`, checks for a split brain, and returns the holder after recovery.
    fn run_round(&mut self, fault: Fault, duration: Duration, holder: &str) -> String {
        std::thread::sleep(self.random.duration_below(self.promise_duration));
        let first_epoch = self.tenures().last().map_or(0, |(epoch, _)| *epoch);
        let (mark, started_at) = (self.watcher.mark(), std::time::Instant::now());
        self.inject(fault, holder);
        let fault_mark = self.watcher.mark();
        // A split brain is checked first, even if the fleet never recovers.
        let recovery = catch_unwind(AssertUnwindSafe(|| {
            std::thread::sleep(duration);
            self.repair(fault, holder);
            self.wait_for_recovery(self.watcher.mark())
        }));

        let observed = self.watcher.since(mark);
        let tenures = self.tenures().into_iter().filter(|(epoch, _)| *epoch >= first_epoch);
        let holders: Vec<String> = tenures.map(|(_, name)| name).collect();
        let (arp_probes, datagrams) = self.watcher.sent_since(mark);
        let description = format!("{fault:?} on {holder} for {duration:?}; holders {holders:?}");
        timing::log_line(&format!(
            "{description}: {arp_probes} asked by ARP and {datagrams} by datagram, claims {:?}",
            observed.claim_runs()
        ));
        let late = observed.out_of_order_claims(&holders);
        if !late.is_empty()
            && (self.has_egress_filter || !is_in_flight_reply(fault, holder, &late, fault_mark))
        {
            split_brain::fail(&format!("{description}: claimed after a successor: {late:?}"));
        }
        let strays = observed.out_of_order_replies(&holders);
        if !strays.is_empty() {
            split_brain::fail(&format!("{description}: answered after a successor: {strays:?}"));
        }
        let next_holder = recovery.unwrap_or_else(|panic| resume_unwind(panic));
        assert_eq!(self.watcher.dropped_frames(), 0, "{description}: the capture has lost frames");
        // Too few probes could miss a double answer.
        let min_probes =
            u64::try_from(started_at.elapsed().as_millis() / 2).expect("a round is short");
        assert!(
            u64::from(arp_probes) > min_probes && datagrams > min_probes,
            "{description}: {arp_probes} asked by ARP and {datagrams} by datagram, fewer than half of one a millisecond"
        );
        next_holder
    }

    /// Injects each fault [`rounds_per_fault`] times: first for long enough to move the VIP, then for a random time of
    /// up to four promise durations.
    fn run_faults(&mut self, faults: &[Fault]) {
        let mut holder = self.wait_for_recovery(self.watcher.mark());
        for &fault in faults {
            let mut moved = 0;
            for round in 0..rounds_per_fault() {
                let duration = if round == 0 {
                    self.promise_duration * 6
                } else {
                    self.random.duration_below(self.promise_duration * 4)
                };
                let next_holder = self.run_round(fault, duration, &holder);
                moved += u32::from(next_holder != holder);
                holder = next_holder;
            }
            timing::log_line(&format!(
                "{fault:?}: the VIP moved in {moved} of {} rounds",
                rounds_per_fault()
            ));
            assert!(moved > 0, "{fault:?} never moved the VIP");
        }
    }
}

/// Whether `late` holds just one reply from the paused `holder`, to a request that was sent before the fault.
fn is_in_flight_reply(fault: Fault, holder: &str, late: &[Claim], fault_mark: Mark) -> bool {
    let stopped = matches!(fault, Fault::Stopped | Fault::Frozen);
    let [claim] = late else { return false };
    let predates_fault =
        matches!(claim.way, ClaimKind::Answer(request) if fault_mark.is_after_arp_request(request));
    if stopped && predates_fault && claim.by == holder {
        timing::log_line(&format!("{fault:?}: one answer was under way: {claim:?}"));
    }
    stopped && predates_fault && claim.by == holder
}

#[test]
fn a_holder_that_is_stopped_or_frozen_causes_no_split_brain() {
    Site::start("responder").run_faults(&[Fault::Stopped, Fault::Frozen]);
}

#[test]
fn a_holder_that_is_killed_causes_no_split_brain() {
    Site::start("responder").run_faults(&[Fault::Killed, Fault::KilledWithGuard]);
}

#[test]
fn a_holder_without_a_link_causes_no_split_brain() {
    Site::start("responder").run_faults(&[Fault::Unplugged, Fault::TakenDown, Fault::Cut]);
}

#[test]
fn a_holder_with_one_way_packet_loss_causes_no_split_brain() {
    Site::start("responder").run_faults(&[Fault::Deaf, Fault::Mute]);
}

#[test]
fn an_address_attached_vip_has_no_split_brain_when_holder_is_stopped_or_frozen() {
    Site::start("address").run_faults(&[Fault::Stopped, Fault::Frozen]);
}

#[test]
fn an_address_attached_vip_has_no_split_brain_when_holder_is_killed() {
    Site::start("address").run_faults(&[Fault::Killed, Fault::KilledWithGuard]);
}

#[test]
fn an_address_attached_vip_has_no_split_brain_when_holders_link_fails() {
    Site::start("address").run_faults(&[
        Fault::Unplugged,
        Fault::TakenDown,
        Fault::Cut,
        Fault::Deaf,
        Fault::Mute,
    ]);
}

/// With `attach: responder` the agent sends the replies itself, so it needs no egress filter.
#[test]
fn a_holder_without_an_egress_filter_causes_no_split_brain() {
    Site::start_without_filter("responder").run_faults(&[
        Fault::Stopped,
        Fault::Frozen,
        Fault::Killed,
        Fault::KilledWithGuard,
        Fault::Cut,
        Fault::Deaf,
    ]);
}

/// With `attach: address` and no egress filter, the guarantee needs a live guard and does not cover a hung agent.
#[test]
fn an_address_attached_vip_without_egress_filter_has_no_split_brain_on_kill_or_cut() {
    Site::start_without_filter("address").run_faults(&[Fault::Killed, Fault::Cut, Fault::Deaf]);
}

/// Applies `fault` to the master of a keepalived pair, and asserts that both machines answer the same probes in every
/// round.
fn assert_keepalived_split_brain(fault_name: &str, mut fault: impl FnMut(&mut Option<Keepalived>)) {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]).allow_double_answers(&[LVS_1.0, LVS_2.0]);
    let watcher = Watcher::start(&lab, lab.node(CLIENT.0), VIP);
    let mut random = Random::new(Random::seed_from_clock());
    for round in 1..=rounds_per_fault() {
        let start = |(name, priority): (&str, u8)| {
            let instance = Instance { priority, ..Instance::backup(3, "0.1", &[VIP.into()]) };
            Keepalived::start(&lab, lab.node(name), &[instance])
        };
        let mut master = Some(start((LVS_1.0, 150)));
        let backup = start((LVS_2.0, 100));
        master.as_ref().expect("it runs").wait_for_state("MASTER", Duration::from_secs(20));
        backup.wait_for_state("BACKUP", Duration::from_secs(20));
        let start_mark = watcher.mark();
        eventually("the master alone answers", Duration::from_secs(20), || {
            let observed = watcher.since(start_mark);
            // Ignore replies to earlier probes, which the watcher may still be processing.
            let is_new = |claim: &&Claim| matches!(claim.way, ClaimKind::Answer(request) if !start_mark.is_after_arp_request(request));
            let answers: Vec<_> = observed.claims.iter().filter(is_new).collect();
            let alone = answers.iter().rev().take(100).all(|claim| claim.by == LVS_1.0);
            (answers.len() >= 100 && alone).then_some(())
        });
        std::thread::sleep(random.duration_below(Duration::from_millis(200)));
        let mark = watcher.mark();
        fault(&mut master);
        eventually("both answer the same questions", Duration::from_secs(20), || {
            (watcher.since(mark).double_answers().len() > 10).then_some(())
        });
        let (double_answers, probes) =
            (watcher.since(mark).double_answers().len(), watcher.sent_since(mark).0);
        timing::log_line(&format!(
            "{fault_name}, round {round}: of {probes} questions {double_answers} were answered by two"
        ));
        drop((master, backup));
        for (name, _) in [LVS_1, LVS_2] {
            let node = lab.node(name);
            node.namespace.kill_processes();
            if link::has_address(&node.namespace, "eth0", VIP) {
                link::delete_address(&node.namespace, "eth0", VIP);
            }
        }
    }
}

#[test]
fn stopped_keepalived_master_causes_a_split_brain() {
    assert_keepalived_split_brain("SIGSTOP", |master| {
        master.as_ref().expect("it runs").freeze();
    });
}

#[test]
fn killed_keepalived_master_causes_a_split_brain() {
    assert_keepalived_split_brain("SIGKILL", |master| {
        master.take().expect("it runs").kill();
    });
}
