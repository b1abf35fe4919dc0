//! A `strict` pair with clean stops, crashes and reboots, one of whose disks is restored from cold images.
//!
//! There are never two holders, and nothing that the other disk has is overwritten. In the end the pair serves, or
//! reports the restore. Entries that only the destroyed disk had are lost without a trace.

use lvsmesh_agent::raft::RaftStatus;
use lvsmesh_agent::raft::node::NodeInput;
use lvsmesh_agent::raft::storage::{Disk, MemoryStore};
use lvsmesh_core::lease::{Input, Profile};
use lvsmesh_core::membership::{self, UnavailableMembers};
use lvsmesh_core::sole_voter::{LogPosition, Objection};
use raft::Storage as _;

use super::{Event, MS, Plan, Time, Violation, World};
use crate::faults::Fault;
use crate::fleet;

const STEPS: usize = 40;
const POLL: Time = 20 * MS;

/// Longer than the 5 s after which a lost snapshot is sent again.
const SETTLE: Time = 7_000 * MS;

#[derive(Default)]
pub(super) struct Pair {
    /// The node whose disk is restored.
    pub(super) victim: usize,
    /// What each `run_dir` has.
    pub(super) records: [Option<LogPosition>; 2],
    /// The victim's agent has found its log too short, and exited.
    pub(super) regressed: bool,
    /// The last request for consent was refused because the other log is newer.
    behind: bool,
    images: Vec<Disk>,
    restored: bool,
    away: UnavailableMembers,
    /// A sole voter campaigns without consent.
    trusts_disk: bool,
}

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ending {
    Serves,
    Reported,
}

pub(crate) fn run(plan: Plan, trusts_disk: bool) -> Result<Ending, Violation> {
    let mut world = World::new(plan);
    world.pair = Some(Pair { victim: world.rng.index(2), trusts_disk, ..Pair::default() });
    let result = world.run_pair();
    result.map_err(|Violation(what)| Violation(format!("after {} ms: {what}", world.now / MS)))
}

impl World {
    fn pair(&mut self) -> &mut Pair {
        self.pair.as_mut().expect("this is a run of a pair")
    }

    fn status(&self, node: usize) -> Option<RaftStatus> {
        self.machines[node].agent.as_ref().map(|agent| agent.raft.view().clone())
    }

    fn run_pair(&mut self) -> Result<Ending, Violation> {
        let disks = [0, 1].map(|node| self.machines[node].disk.clone());
        fleet::found(&disks, &fleet::steady(&mut self.rng, 2, 2), true);
        self.machines.iter_mut().for_each(|machine| machine.timing = Profile::Default.timing());
        let (victim, restores) = (self.pair().victim, self.rng.permille(800));
        let mut healed = 0;
        for step in 0..STEPS {
            let node = self.rng.index(2);
            let runs = self.machines[node].agent.is_some();
            match self.rng.of(0..10) {
                0..=5 if !runs => self.boot(node)?,
                0..=2 => self.stop_cleanly(node)?,
                3 => self.kill(node),
                4 => {
                    let cut =
                        Fault::Cut { from: 3, to: 3, lease: self.rng.permille(500), raft: true };
                    self.fault(cut)?;
                    healed = healed.max(self.now + self.rng.of(0..1500 * MS));
                    self.schedule(healed, Event::FaultEnds(cut));
                }
                6 => self.reboot(node),
                7 if node == victim && restores && !runs => self.restore(node),
                _ => {}
            }
            if node == victim && runs && self.machines[node].agent.is_none() {
                let image = self.machines[node].disk.image();
                self.pair().images.push(image);
                if restores && step > STEPS / 2 && self.rng.permille(500) {
                    self.restore(node);
                }
            }
            let span = self.rng.of(0..1200 * MS);
            self.operate(span, true)?;
        }
        self.run_until(healed.max(self.now))?;
        (0..2).try_for_each(|node| self.boot(node))?;
        self.operate(SETTLE, false)?;
        let Err(violation) = self.check.at_the_end(&self.machines[..2], self.now) else {
            return Ok(Ending::Serves);
        };
        // As `status` finds it.
        let stranded =
            self.status(victim).zip(self.status(1 - victim)).is_some_and(|(restored, other)| {
                !restored.ahead.is_empty() || (!other.is_voter() && other.commit > restored.commit)
            });
        let pair = self.pair();
        if pair.restored && (pair.regressed || pair.behind || stranded) {
            Ok(Ending::Reported)
        } else {
            Err(violation)
        }
    }

    fn boot(&mut self, node: usize) -> Result<(), Violation> {
        if self.machines[node].agent.is_some()
            || (self.pair().regressed && node == self.pair().victim)
        {
            return Ok(());
        }
        let id = self.machines[node].id;
        self.pair().away.stopping.remove(&id);
        self.start(node)
    }

    /// What the raft thread does after it has replayed its log.
    pub(super) fn start_in_pair(&mut self, node: usize) -> Result<(), Violation> {
        let Some(pair) = self.pair.as_ref().filter(|pair| !pair.trusts_disk) else { return Ok(()) };
        let agent = self.machines[node].agent.as_mut().expect("just started");
        agent.raft.set_directors(&agent.state);
        if let Some(position) = pair.records[node] {
            agent.raft.allow_leading_alone(position);
        }
        let effects = agent.raft.step(NodeInput::Tick).map_err(|error| Violation::store(&error))?;
        self.carry_out(node, effects)
    }

    fn reboot(&mut self, node: usize) {
        self.note(node, || "powered off".to_owned());
        self.kill(node);
        self.machines[node].cut_power(self.rng.of(1_000 * MS..50_000 * MS));
        self.pair().records[node] = None;
    }

    /// Reverts the whole machine, or only its data directory.
    fn restore(&mut self, node: usize) {
        let count = self.pair().images.len();
        if count == 0 || self.pair().restored {
            return;
        }
        self.note(node, || "disk restored".to_owned());
        let image = self.rng.index(count);
        self.machines[node].disk = self.pair().images[image].image();
        self.pair().restored = true;
        if self.rng.permille(700) {
            self.reboot(node);
        }
        // The other node's log survives, and so does what the image has committed.
        let [own, other] =
            [node, 1 - node].map(|it| MemoryStore::open(&self.machines[it].disk.image()));
        let committed = own.initial_state().unwrap().hard_state.commit;
        let last = other.last_index().unwrap();
        let (store, last) = if committed > last { (own, committed) } else { (other, last) };
        self.check.forget_after(last, store.term(last).unwrap());
    }

    /// Hands over and gives up the vote. The stop may be cut short at any point.
    fn stop_cleanly(&mut self, node: usize) -> Result<(), Violation> {
        self.note(node, || "stopping".to_owned());
        let (id, other) = (self.machines[node].id, self.machines[1 - node].id);
        self.machines[node].agent.as_mut().expect("it runs").raft.stop_campaigning();
        if self.status(node).is_some_and(|status| status.leading && status.voters.contains(&other))
        {
            self.lease_input(node, Input::Abdicate { successor: Some(other) });
        }
        self.pair().away.stopping.insert(id);
        let deadline = self.now + self.rng.of(0..1500 * MS);
        while self.now < deadline
            && self.status(1 - node).is_some_and(|status| status.voters.contains(&id))
        {
            self.operate(MS, false)?;
        }
        self.kill(node);
        Ok(())
    }

    /// Runs the membership and consent controllers, and with `changes` an operator.
    fn operate(&mut self, span: Time, changes: bool) -> Result<(), Violation> {
        let end = self.now + span;
        while self.now < end {
            self.run_until(end.min(self.now + POLL))?;
            for node in 0..2 {
                self.ask_for_consent(node);
                self.change_membership(node);
                if changes
                    && self.status(node).is_some_and(|status| status.leading)
                    && self.rng.permille(100)
                {
                    let command = fleet::command(&mut self.rng, self.requests);
                    self.propose(node, &command);
                }
            }
        }
        Ok(())
    }

    fn change_membership(&mut self, node: usize) {
        let (machine, Some(pair)) = (&self.machines[node], &self.pair) else { return };
        let Some(agent) = machine.agent.as_ref().filter(|agent| agent.raft.view().settled) else {
            return;
        };
        let change = membership::next_change(
            agent.state.members(),
            agent.raft.view().configuration(),
            &pair.away,
        );
        if let Some(change) =
            change.filter(|_| agent.lease.status(machine.clock.local(self.now)).confirmed)
        {
            self.note(node, || format!("{change:?}"));
            self.requests += 1;
            self.raft_input(node, NodeInput::Change { request: self.requests, change });
        }
    }

    fn ask_for_consent(&mut self, node: usize) {
        let Ok([own, other]) = self.machines.get_disjoint_mut([node, 1 - node]) else { return };
        let (Some(agent), Some(peer), Some(pair)) =
            (&mut own.agent, &mut other.agent, &mut self.pair)
        else {
            return;
        };
        let asks = !agent.raft.view().awaited.is_empty() && self.network.connects(0, 1);
        let position = agent.raft.position();
        let decision = asks.then(|| peer.raft.consent(own.id, position));
        if node == pair.victim {
            pair.behind = decision == Some(Err(Objection::Ahead));
        }
        if decision == Some(Ok(())) {
            pair.records[1 - node] = None;
            agent.raft.allow_leading_alone(position);
        }
    }
}
