//! Never two answers, whatever happens to the holder; and what the same watcher sees of keepalived.
//!
//! A watcher asks a thousand times a second by ARP, and as often by datagram, who has the VIP. Meanwhile the holder's processes are stopped or
//! killed, its link is cut on either side, or cut in one direction alone, each at a random moment for a random time. Checked after each round:
//!
//! 1. No question, of either kind, has been answered by two machines. A question has a number, so this is exact.
//! 2. Nothing that says that a machine has the VIP (an answer, a gratuitous ARP, an advert with a priority) has come from a machine after its
//!    successor had said so, unless that machine had been made holder again in between. Who was made holder, and in which order, is taken from the
//!    agents' logs, which name the tenures. What counts is the order in which frames enter the switch: also those that the switch drops
//!    because the machine is cut off.
//! 3. The same of the answers to datagrams, in the order in which the datagrams were sent. A datagram goes where the client's neighbour cache
//!    says, so this is what clients see.
//! 4. Each kind of fault has moved the VIP at least once: a watcher of nothing sees nothing.
//!
//! That holds for both ways to attach, because the kernel itself keeps the deadline (`docs/adr/0006-fences.md`): an address that nobody removes is silent from the lease's end
//! on, and so is a process that was stopped between its look at the clock and the `send`.
//!
//! The other fences are looked at without that one. Then one thing is let pass, once for each time that a process is stopped and woken, and it is printed: an ARP answer
//! out of turn to a question that was asked before the stop. Nobody else has answered that question: a successor hears only what is asked after its claim. A machine that
//! answered what it found queued when it was woken would send more than one, and is caught.
//!
//! `LVSMESH_ROUNDS=50` is the long run; `LVSMESH_SEED` repeats the moments of an earlier one, as far as a machine repeats anything.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use lvsmesh_core::lease::Profile;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::random::Random;
use lvsmesh_tests::watcher::{Claim, ClaimKind, Mark, Watcher};
use lvsmesh_tests::{Lab, eventually, link, pace, split_brain};
use nix::sys::signal::{Signal, kill};

use super::guard::{guard_of, kill_with_guard};

/// What happens to the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// SIGSTOP to the agent, then SIGCONT. Its guard ends an agent that is stopped for longer than a second.
    Stopped,
    /// SIGSTOP to the agent and its guard, then SIGCONT to both, in either order: it goes on.
    Frozen,
    /// SIGKILL to the agent.
    Killed,
    /// SIGKILL to the agent and its guard.
    KilledWithGuard,
    /// No carrier, from the switch's side.
    Unplugged,
    /// The interface is set down on the machine.
    TakenDown,
    /// The switch drops both ways.
    Cut,
    /// It can send and not receive.
    Deaf,
    /// It can receive and not send.
    Mute,
}

fn rounds() -> u32 {
    std::env::var("LVSMESH_ROUNDS").map_or(5, |count| count.parse().expect("a number"))
}

struct Site {
    watcher: Watcher,
    _echoes: Vec<Echo>,
    fleet: Fleet,
    random: Random,
    promise: Duration,
    gate: bool,
}

impl Site {
    fn start(attach: &'static str) -> Self {
        Self::with(attach, true)
    }

    /// As [`start`](Self::start), without the fence that the kernel is.
    fn without_gate(attach: &'static str) -> Self {
        Self::with(attach, false)
    }

    fn with(attach: &'static str, gate: bool) -> Self {
        let fleet = Fleet::start_on(
            reference_lab(),
            &Options { egress_filter: gate, ..Options::default() },
        );
        fleet.apply(&Document { attach, ..Document::vip_only() });
        fleet.wait_until_converged();
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        let watcher = Watcher::start(&fleet.lab, fleet.client(), VIP);
        let profile = Profile::named(pace::profile()).expect("the lab's profile is one");
        let promise = profile.span().promise;
        Self {
            watcher,
            _echoes: echoes,
            fleet,
            random: Random::new(Random::seed_from_clock()),
            promise,
            gate,
        }
    }

    /// Every tenure in which the VIP was claimed, by the agents' logs: its number, which grows, and who held.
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

    /// Waits until every node is back and somebody answers whom the status names; starts agents that have ended.
    fn whole(&mut self, since: Mark) -> String {
        let names = self.fleet.node_names();
        let gate = self.gate;
        eventually("the fleet is whole and its holder answers", Duration::from_secs(40), || {
            for name in &names {
                self.fleet.agent_mut(name).restart_if_exited();
            }
            let answering = self.watcher.answered_by(since)?;
            let status = self.fleet.ctl.status()?;
            let here = status.nodes.iter().all(|node| node.reachable && node.converged);
            let named = status.vips.iter().all(|vip| vip.holder == answering && vip.gated == gate);
            (status.quorum && here && named).then_some(answering)
        })
    }

    fn begin(&mut self, fault: Fault, holder: &str) {
        let lab = &self.fleet.lab;
        let guard = || guard_of(&self.fleet, holder).expect("a director has a guard");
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
            Fault::Deaf => lab.cut_one_way(holder, true),
            Fault::Mute => lab.cut_one_way(holder, false),
        }
    }

    fn end(&mut self, fault: Fault, holder: &str) {
        let lab = &self.fleet.lab;
        match fault {
            Fault::Stopped => self.fleet.agent(holder).process().signal(Signal::SIGCONT),
            Fault::Frozen => {
                let guard = guard_of(&self.fleet, holder).expect("a stopped guard stays");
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

    /// One fault; returns who held before it and who holds after it.
    fn round(&mut self, fault: Fault, span: Duration, holder: &str) -> String {
        std::thread::sleep(self.random.duration_below(self.promise));
        let held = self.tenures().last().map_or(0, |(epoch, _)| *epoch);
        let (mark, asking) = (self.watcher.mark(), std::time::Instant::now());
        self.begin(fault, holder);
        let begun = self.watcher.mark();
        // A split brain is checked first, even if the fleet never recovers.
        let recovery = catch_unwind(AssertUnwindSafe(|| {
            std::thread::sleep(span);
            self.end(fault, holder);
            self.whole(self.watcher.mark())
        }));

        let story = self.watcher.since(mark);
        let tenures = self.tenures().into_iter().filter(|(epoch, _)| *epoch >= held);
        let holders: Vec<String> = tenures.map(|(_, name)| name).collect();
        let (asked, datagrams) = self.watcher.sent_since(mark);
        let what = format!("{fault:?} on {holder} for {span:?}; holders {holders:?}");
        pace::log_line(&format!(
            "{what}: {asked} asked by ARP and {datagrams} by datagram, claims {:?}",
            story.claim_runs()
        ));
        let late = story.out_of_order_claims(&holders);
        if !late.is_empty() && (self.gate || !under_way(fault, holder, &late, begun)) {
            split_brain::fail(&format!("{what}: claimed after a successor: {late:?}"));
        }
        let strays = story.out_of_order_replies(&holders);
        if !strays.is_empty() {
            split_brain::fail(&format!("{what}: answered after a successor: {strays:?}"));
        }
        let after = recovery.unwrap_or_else(|panic| resume_unwind(panic));
        assert_eq!(self.watcher.dropped_frames(), 0, "{what}: the capture has lost frames");
        // Who hardly asks sees nobody answer twice.
        let least = u64::try_from(asking.elapsed().as_millis() / 2).expect("a round is short");
        assert!(
            u64::from(asked) > least && datagrams > least,
            "{what}: {asked} asked by ARP and {datagrams} by datagram, fewer than half of one a millisecond"
        );
        after
    }

    /// As often as is asked for, each; the first time for long enough to move the VIP, then for a random time of some promises' length.
    fn all(&mut self, faults: &[Fault]) {
        let mut holder = self.whole(self.watcher.mark());
        for &fault in faults {
            let mut moved = 0;
            for round in 0..rounds() {
                let span = if round == 0 {
                    self.promise * 6
                } else {
                    self.random.duration_below(self.promise * 4)
                };
                let after = self.round(fault, span, &holder);
                moved += u32::from(after != holder);
                holder = after;
            }
            pace::log_line(&format!("{fault:?}: the VIP moved in {moved} of {} rounds", rounds()));
            assert!(moved > 0, "{fault:?} never moved the VIP");
        }
    }
}

/// Whether that is nothing but the one answer that a stopped process may have been about to send.
fn under_way(fault: Fault, holder: &str, late: &[Claim], begun: Mark) -> bool {
    let stopped = matches!(fault, Fault::Stopped | Fault::Frozen);
    let [claim] = late else { return false };
    let asked_before =
        matches!(claim.way, ClaimKind::Answer(question) if begun.is_after_request(question));
    if stopped && asked_before && claim.by == holder {
        pace::log_line(&format!("{fault:?}: one answer was under way: {claim:?}"));
    }
    stopped && asked_before && claim.by == holder
}

#[test]
fn a_holder_that_is_stopped_or_frozen_is_never_one_of_two() {
    Site::start("responder").all(&[Fault::Stopped, Fault::Frozen]);
}

#[test]
fn a_holder_that_is_killed_is_never_one_of_two() {
    Site::start("responder").all(&[Fault::Killed, Fault::KilledWithGuard]);
}

#[test]
fn a_holder_without_a_link_is_never_one_of_two() {
    Site::start("responder").all(&[Fault::Unplugged, Fault::TakenDown, Fault::Cut]);
}

#[test]
fn a_holder_that_is_deaf_or_mute_is_never_one_of_two() {
    Site::start("responder").all(&[Fault::Deaf, Fault::Mute]);
}

#[test]
fn an_address_of_a_holder_that_is_stopped_or_frozen_is_never_one_of_two() {
    Site::start("address").all(&[Fault::Stopped, Fault::Frozen]);
}

#[test]
fn an_address_of_a_holder_that_is_killed_is_never_one_of_two() {
    Site::start("address").all(&[Fault::Killed, Fault::KilledWithGuard]);
}

#[test]
fn an_address_of_a_holder_without_a_way_is_never_one_of_two() {
    Site::start("address").all(&[
        Fault::Unplugged,
        Fault::TakenDown,
        Fault::Cut,
        Fault::Deaf,
        Fault::Mute,
    ]);
}

/// An agent that answers itself needs no gate.
#[test]
fn a_holder_without_a_gate_is_never_one_of_two() {
    Site::without_gate("responder").all(&[
        Fault::Stopped,
        Fault::Frozen,
        Fault::Killed,
        Fault::KilledWithGuard,
        Fault::Cut,
        Fault::Deaf,
    ]);
}

/// Of an address without a gate that is promised while the guard lives, and not of one that hangs.
#[test]
fn an_address_without_a_gate_of_a_holder_that_is_killed_is_never_one_of_two() {
    Site::without_gate("address").all(&[Fault::Killed, Fault::Cut, Fault::Deaf]);
}

/// A pair of keepalived, and what the watcher sees when a fault befalls the master's processes: two answers to one question, each time.
fn keepalived_answers_twice(what: &str, mut fault: impl FnMut(&mut Option<Keepalived>)) {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]).tolerating(&[LVS_1.0, LVS_2.0]);
    let watcher = Watcher::start(&lab, lab.node(CLIENT.0), VIP);
    let mut random = Random::new(Random::seed_from_clock());
    for round in 1..=rounds() {
        let start = |(name, priority): (&str, u8)| {
            let instance = Instance { priority, ..Instance::backup(3, "0.1", &[VIP.into()]) };
            Keepalived::start(&lab, lab.node(name), &[instance])
        };
        let mut master = Some(start((LVS_1.0, 150)));
        let backup = start((LVS_2.0, 100));
        master.as_ref().expect("it runs").wait_for_state("MASTER", Duration::from_secs(20));
        backup.wait_for_state("BACKUP", Duration::from_secs(20));
        let began = watcher.mark();
        eventually("the master alone answers", Duration::from_secs(20), || {
            let story = watcher.since(began);
            // What was asked before may still be on its way through the watcher.
            let new = |claim: &&Claim| matches!(claim.way, ClaimKind::Answer(question) if !began.is_after_request(question));
            let answers: Vec<_> = story.claims.iter().filter(new).collect();
            let alone = answers.iter().rev().take(100).all(|claim| claim.by == LVS_1.0);
            (answers.len() >= 100 && alone).then_some(())
        });
        std::thread::sleep(random.duration_below(Duration::from_millis(200)));
        let mark = watcher.mark();
        fault(&mut master);
        eventually("both answer the same questions", Duration::from_secs(20), || {
            (watcher.since(mark).double_answers().len() > 10).then_some(())
        });
        let (twice, asked) =
            (watcher.since(mark).double_answers().len(), watcher.sent_since(mark).0);
        pace::log_line(&format!(
            "{what}, round {round}: of {asked} questions {twice} were answered by two"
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
fn a_stopped_keepalived_is_one_of_two() {
    keepalived_answers_twice("SIGSTOP", |master| {
        master.as_ref().expect("it runs").freeze();
    });
}

#[test]
fn a_killed_keepalived_is_one_of_two() {
    keepalived_answers_twice("SIGKILL", |master| {
        master.take().expect("it runs").kill();
    });
}
