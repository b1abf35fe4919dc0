//! A `strict` pair under clean stops, crashes and reboots. One node's disk is restored from cold images.
//!
//! There must never be two holders, and nothing on the other node's disk may be overwritten. At the end the pair serves
//! or reports the restore. Entries that only the destroyed disk had are lost undetected.

use lvsmesh_agent::raft::RaftStatus;
use lvsmesh_agent::raft::node::NodeInput;
use lvsmesh_agent::raft::storage::{Disk, MemoryStore};
use lvsmesh_core::fleet::sole_voter::{LogPosition, Objection};
use lvsmesh_core::lease::{Input, Profile};
use lvsmesh_core::membership::{self, UnavailableMembers};
use raft::Storage as _;

use super::second_path::SecondPath;
use super::{Event, MS, RunConfig, Time, Violation, World};
use crate::faults::Fault;
use crate::fleet;
use crate::network::Plane;

const STEP_COUNT: usize = 40;
const POLL_INTERVAL: Time = 20 * MS;

/// Longer than the 5 s after which a lost snapshot is sent again.
pub(super) const CONVERGENCE_TIME: Time = 7_000 * MS;

#[derive(Default)]
pub(super) struct PairState {
    /// The node whose disk is restored.
    pub(super) victim: usize,
    /// The sole-voter record in each node's `run_dir`.
    pub(super) sole_voter_records: [Option<LogPosition>; 2],
    /// Whether the victim's agent has exited because its log had lost entries.
    pub(super) log_regressed: bool,
    /// Whether the victim's last consent request was refused because the other node's log is newer.
    victim_is_behind: bool,
    images: Vec<Disk>,
    restored: bool,
    /// Members that should not currently be voters.
    away: UnavailableMembers,
    /// Injected bug: a sole voter campaigns without the other director's consent.
    trusts_disk: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RunOutcome {
    Serving,
    RestoreReported,
}

/// The faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    Random,
    /// Each node becomes the sole voter in turn. Then the first gets its old disk back, while the two are partitioned.
    TwoSoleVoters,
    /// A sole voter commits entries, and gets its newest image back before the other node has them.
    ImageAheadOfPeer,
}

pub(crate) fn run(config: RunConfig, scenario: Scenario) -> Result<RunOutcome, Violation> {
    run_with_pair_state(World::new(config), scenario, PairState::default())
}

pub(crate) fn run_with_two_networks(config: RunConfig) -> Result<RunOutcome, Violation> {
    let world = World { second_path: Some(SecondPath::new()), ..World::new(config) };
    run_with_pair_state(world, Scenario::Random, PairState::default())
}

pub(crate) fn run_without_peer_consent(config: RunConfig) -> Result<RunOutcome, Violation> {
    run_with_pair_state(
        World::new(config),
        Scenario::TwoSoleVoters,
        PairState { trusts_disk: true, ..PairState::default() },
    )
}

fn run_with_pair_state(
    mut world: World,
    scenario: Scenario,
    initial: PairState,
) -> Result<RunOutcome, Violation> {
    world.pair_state = Some(PairState { victim: world.rng.index(2), ..initial });
    let result = world.run_pair(scenario);
    result
        .map_err(|Violation(message)| Violation(format!("after {} ms: {message}", world.now / MS)))
}

impl World {
    pub(super) fn pair_state_mut(&mut self) -> &mut PairState {
        self.pair_state.as_mut().expect("this is a run of a pair")
    }

    pub(super) fn raft_status_if_running(&self, node: usize) -> Option<RaftStatus> {
        self.machines[node].agent.as_ref().map(|agent| agent.raft.view().clone())
    }

    fn run_random_steps(&mut self) -> Result<(), Violation> {
        let (victim, may_restore) = (self.pair_state_mut().victim, self.rng.chance_permille(800));
        let mut healed_at = 0;
        for step in 0..STEP_COUNT {
            let node = self.rng.index(2);
            let is_running = self.machines[node].agent.is_some();
            match self.rng.in_range(0..10) {
                0..=5 if !is_running => self.start_agent_if_stopped(node)?,
                0..=2 => self.stop_cleanly(node)?,
                3 => self.kill_agent(node),
                4 => {
                    let cut = Fault::Cut {
                        from: 3,
                        to: 3,
                        lease: self.rng.chance_permille(500),
                        raft: true,
                    };
                    self.begin_fault(cut)?;
                    healed_at = healed_at.max(self.now + self.rng.in_range(0..1500 * MS));
                    self.schedule(healed_at, Event::FaultEnds(cut));
                    if self.second_path.is_some() && self.rng.chance_permille(500) {
                        self.set_spare_fault(cut, true)?;
                        self.schedule(
                            healed_at,
                            Event::SpareFault { fault: cut, is_active: false },
                        );
                    }
                }
                6 => self.power_off(node),
                7 if node == victim && may_restore && !is_running => self.restore_disk(node),
                _ => {}
            }
            if node == victim && is_running && self.machines[node].agent.is_none() {
                let image = self.machines[node].disk.image();
                self.pair_state_mut().images.push(image);
                if may_restore && step > STEP_COUNT / 2 && self.rng.chance_permille(500) {
                    self.restore_disk(node);
                }
            }
            let duration = self.rng.in_range(0..1200 * MS);
            self.run_controllers_for(duration, true)?;
        }
        self.run_until(healed_at.max(self.now))
    }

    /// Restores an image from the time when the victim was the sole voter.
    fn restore_sole_voter(&mut self, scenario: Scenario) -> Result<(), Violation> {
        const SETTLING_TIME: Time = 3_000 * MS;
        let victim = self.pair_state_mut().victim;
        let run_both_and_stop = |world: &mut Self, node: usize| {
            (0..2).try_for_each(|node| world.start_agent_if_stopped(node))?;
            world.run_controllers_for(SETTLING_TIME, true)?;
            if world.machines[node].agent.is_some() {
                world.stop_cleanly(node)?;
            }
            world.run_controllers_for(SETTLING_TIME / 3, true)
        };
        run_both_and_stop(self, 1 - victim)?;
        self.kill_agent(victim);
        let image = self.machines[victim].disk.image();
        self.pair_state_mut().images.push(image);
        if scenario == Scenario::TwoSoleVoters {
            run_both_and_stop(self, victim)?;
        }
        self.restore_disk(victim);
        let cut = Fault::Cut { from: 3, to: 3, lease: true, raft: true };
        self.begin_fault(cut)?;
        // The other node learns of the victim's return only when the partition ends.
        self.start_agent(victim)?;
        self.run_controllers_for(SETTLING_TIME, true)?;
        self.pair_state_mut().away.stopping.clear();
        self.end_fault(cut)
    }

    /// Writes the logs of a pair whose agents have not started yet.
    pub(super) fn install_pair(&mut self) {
        let disks = [0, 1].map(|node| self.machines[node].disk.clone());
        fleet::write_initial_logs(
            &disks,
            &fleet::state_with_fixed_document(&mut self.rng, 2, 2),
            true,
        );
        self.machines
            .iter_mut()
            .for_each(|machine| machine.lease_timing = Profile::Default.timing());
    }

    fn run_pair(&mut self, scenario: Scenario) -> Result<RunOutcome, Violation> {
        self.install_pair();
        match scenario {
            Scenario::Random => self.run_random_steps()?,
            Scenario::TwoSoleVoters | Scenario::ImageAheadOfPeer => {
                self.restore_sole_voter(scenario)?;
            }
        }
        let victim = self.pair_state_mut().victim;
        (0..2).try_for_each(|node| self.start_agent_if_stopped(node))?;
        self.run_controllers_for(CONVERGENCE_TIME, false)?;
        let Err(violation) = self.checker.check_final_state(&self.machines[..2], self.now) else {
            return Ok(RunOutcome::Serving);
        };
        // The same condition that `status` reports.
        let stranded = self
            .raft_status_if_running(victim)
            .zip(self.raft_status_if_running(1 - victim))
            .is_some_and(|(restored, other)| {
                !restored.ahead.is_empty() || (!other.is_voter() && other.commit > restored.commit)
            });
        let pair = self.pair_state_mut();
        if pair.restored && (pair.log_regressed || pair.victim_is_behind || stranded) {
            Ok(RunOutcome::RestoreReported)
        } else {
            Err(violation)
        }
    }

    pub(super) fn start_agent_if_stopped(&mut self, node: usize) -> Result<(), Violation> {
        if self.machines[node].agent.is_some()
            || (self.pair_state_mut().log_regressed && node == self.pair_state_mut().victim)
        {
            return Ok(());
        }
        let id = self.machines[node].id;
        self.pair_state_mut().away.stopping.remove(&id);
        self.start_agent(node)
    }

    /// Performs the Raft thread's sole-voter setup after log replay. Does nothing outside pair runs.
    pub(super) fn initialize_sole_voter(&mut self, node: usize) -> Result<(), Violation> {
        let Some(pair) = self.pair_state.as_ref().filter(|pair| !pair.trusts_disk) else {
            return Ok(());
        };
        let agent = self.machines[node].agent.as_mut().expect("just started");
        agent.raft.set_directors(&agent.state);
        if let Some(position) = pair.sole_voter_records[node] {
            agent.raft.allow_leading_alone(position);
        }
        let effects = agent
            .raft
            .step(NodeInput::Tick)
            .map_err(|error| Violation::from_store_error(&error))?;
        self.handle_raft_effects(node, effects)
    }

    pub(super) fn power_off(&mut self, node: usize) {
        self.trace_event(node, || "powered off".to_owned());
        self.kill_agent(node);
        self.machines[node].cut_power(self.rng.in_range(1_000 * MS..50_000 * MS));
        self.pair_state_mut().sole_voter_records[node] = None;
    }

    /// Restores a random disk image, once per run. Reverts either the whole machine or only its data directory.
    fn restore_disk(&mut self, node: usize) {
        let count = self.pair_state_mut().images.len();
        if count == 0 || self.pair_state_mut().restored {
            return;
        }
        self.trace_event(node, || "disk restored".to_owned());
        let image = self.rng.index(count);
        self.machines[node].disk = self.pair_state_mut().images[image].image();
        self.pair_state_mut().restored = true;
        if self.rng.chance_permille(700) {
            self.power_off(node);
        }
        // The other node's log survives, as do the entries that the image has committed.
        let [own, other] =
            [node, 1 - node].map(|it| MemoryStore::open(&self.machines[it].disk.image()));
        let committed = own.initial_state().unwrap().hard_state.commit;
        let last = other.last_index().unwrap();
        let (store, last) = if committed > last { (own, committed) } else { (other, last) };
        self.checker.discard_history_after(last, store.term(last).unwrap());
    }

    /// Hands over the VIPs and gives up the node's vote. The stop may be interrupted at any point.
    pub(super) fn stop_cleanly(&mut self, node: usize) -> Result<(), Violation> {
        self.trace_event(node, || "stopping".to_owned());
        let (id, other) = (self.machines[node].id, self.machines[1 - node].id);
        self.machines[node].agent.as_mut().expect("it runs").raft.stop_campaigning();
        if self
            .raft_status_if_running(node)
            .is_some_and(|status| status.leading && status.voters.contains(&other))
        {
            self.queue_lease_input(node, Input::Abdicate { successor: Some(other) });
        }
        self.pair_state_mut().away.stopping.insert(id);
        let deadline = self.now + self.rng.in_range(0..1500 * MS);
        while self.now < deadline
            && self
                .raft_status_if_running(1 - node)
                .is_some_and(|status| status.voters.contains(&id))
        {
            self.run_controllers_for(MS, false)?;
        }
        self.kill_agent(node);
        Ok(())
    }

    /// Runs the membership and consent controllers for `duration`. With `with_changes`, also proposes random changes.
    pub(super) fn run_controllers_for(
        &mut self,
        duration: Time,
        with_changes: bool,
    ) -> Result<(), Violation> {
        let end = self.now + duration;
        while self.now < end {
            self.run_until(end.min(self.now + POLL_INTERVAL))?;
            for node in 0..2 {
                self.request_consent_to_lead_alone(node);
                self.propose_membership_change(node);
                if with_changes
                    && self.raft_status_if_running(node).is_some_and(|status| status.leading)
                    && self.rng.chance_permille(100)
                {
                    let command = fleet::random_command(&mut self.rng, self.last_request_id);
                    self.propose(node, &command);
                }
            }
        }
        Ok(())
    }

    fn propose_membership_change(&mut self, node: usize) {
        let (machine, Some(pair)) = (&self.machines[node], &self.pair_state) else { return };
        let Some(agent) = machine.agent.as_ref().filter(|agent| agent.raft.view().settled) else {
            return;
        };
        let change = membership::next_change(
            agent.state.members(),
            agent.raft.view().configuration(),
            &pair.away,
        );
        if let Some(change) = change
            .filter(|_| agent.engine.lease().status(machine.clock.local_time(self.now)).confirmed)
        {
            self.trace_event(node, || format!("{change:?}"));
            self.last_request_id += 1;
            self.queue_raft_input(
                node,
                NodeInput::Change { request: self.last_request_id, change },
            );
        }
    }

    fn request_consent_to_lead_alone(&mut self, node: usize) {
        let is_connected =
            self.is_connected(Plane::Raft, 0, 1) && self.is_connected(Plane::Raft, 1, 0);
        let Ok([own, other]) = self.machines.get_disjoint_mut([node, 1 - node]) else { return };
        let (Some(agent), Some(peer), Some(pair)) =
            (&mut own.agent, &mut other.agent, &mut self.pair_state)
        else {
            return;
        };
        let sends_request = !agent.raft.view().awaited.is_empty() && is_connected;
        let position = agent.raft.position();
        let decision = sends_request.then(|| peer.raft.consent(own.id, position));
        if node == pair.victim {
            pair.victim_is_behind = decision == Some(Err(Objection::Ahead));
        }
        if decision == Some(Ok(())) {
            pair.sole_voter_records[1 - node] = None;
            agent.raft.allow_leading_alone(position);
        }
    }
}
