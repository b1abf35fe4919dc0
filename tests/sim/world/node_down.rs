//! A `strict` pair in which admins run `lvsctl node down`, with crashes, reboots and splits after any step of Raft.
//!
//! The command is tried on either node at any time, whatever adverts and datagrams show. Every invariant must hold,
//! unless a node accepts it while the other's declaration stands. The run must then end with a reported fork and one
//! holder, or else nothing may have been lost.

use lvsmesh_agent::raft::storage::{LogStore as _, MemoryStore};

use super::restores::{CONVERGENCE_TIME, PairState};
use super::{MS, RunConfig, Time, Violation, World};
use crate::faults::Fault;

const STEP_COUNT: usize = 30;
/// Longer than a node counts as active after its last Raft message.
const SILENCE: Time = 2_300 * MS;
const SPLIT: Fault = Fault::Cut { from: 3, to: 3, lease: true, raft: true };

/// What the run has shown of a fork.
#[derive(Default)]
pub(super) struct Fork {
    /// Whether both nodes have had a declaration at the same time.
    is_possible: bool,
    /// The first violation since then, which only a reported fork excuses.
    first_violation: Option<Violation>,
}

impl Fork {
    /// Postpones the verdict on a violation if the logs may have forked.
    pub(super) fn excuse(&mut self, result: Result<(), Violation>) -> Result<(), Violation> {
        match result {
            Err(violation) if self.is_possible => {
                self.first_violation.get_or_insert(violation);
                Ok(())
            }
            Ok(()) | Err(_) => result,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) accepted_commands: u64,
    pub(crate) is_forked: bool,
}

/// With `is_careful`, no admin runs the command while the other node's declaration stands.
pub(crate) fn run(config: RunConfig, is_careful: bool) -> Result<Outcome, Violation> {
    let mut world = World::new(config);
    world.pair_state = Some(PairState::default());
    let mut run = Run { world, is_careful, is_split: false, outcome: Outcome::default() };
    let result = run.run_steps().and_then(|()| run.heal_and_check());
    let elapsed_ms = run.world.now / MS;
    result.map_err(|Violation(message)| Violation(format!("after {elapsed_ms} ms: {message}")))?;
    Ok(run.outcome)
}

struct Run {
    world: World,
    is_careful: bool,
    is_split: bool,
    outcome: Outcome,
}

impl Run {
    fn run_steps(&mut self) -> Result<(), Violation> {
        self.world.install_pair();
        self.repair()?;
        self.world.run_controllers_for(1_500 * MS, true)?;
        for _ in 0..STEP_COUNT {
            let node = self.world.rng.index(2);
            match self.world.rng.in_range(0..10) {
                0..=2 => {
                    self.world.start_agent_if_stopped(node)?;
                    self.break_something(1 - node)?;
                    self.world.run_controllers_for(SILENCE, true)?;
                    self.declare_partner_down(node)?;
                }
                3 => self.declare_partner_down(node)?,
                4 | 5 => self.repair()?,
                6 => self.world.start_agent_if_stopped(node)?,
                _ => self.break_something(node)?,
            }
            self.run_some_raft_steps()?;
        }
        Ok(())
    }

    fn break_something(&mut self, node: usize) -> Result<(), Violation> {
        match self.world.rng.index(5) {
            0 => self.world.kill_agent(node),
            1 => self.world.power_off(node),
            2 if self.world.machines[node].agent.is_some() => self.world.stop_cleanly(node)?,
            _ => self.set_split(true)?,
        }
        Ok(())
    }

    fn set_split(&mut self, is_split: bool) -> Result<(), Violation> {
        match (std::mem::replace(&mut self.is_split, is_split), is_split) {
            (false, true) => self.world.begin_fault(SPLIT),
            (true, false) => self.world.end_fault(SPLIT),
            _ => Ok(()),
        }
    }

    fn repair(&mut self) -> Result<(), Violation> {
        self.set_split(false)?;
        (0..2).try_for_each(|node| self.world.start_agent_if_stopped(node))
    }

    /// Runs until the nodes' terms, roles, logs or voters have changed a few times, so that the next fault can follow
    /// any step of the command, of the return and of the promotion.
    fn run_some_raft_steps(&mut self) -> Result<(), Violation> {
        let progress = |world: &World| {
            [0, 1].map(|node| {
                let raft = &world.machines[node].agent.as_ref()?.raft;
                let view = raft.view();
                Some((
                    raft.position(),
                    view.term,
                    view.leading,
                    view.voters.len(),
                    view.declared_down,
                ))
            })
        };
        let world = &mut self.world;
        let deadline = world.now + world.rng.in_range(0..3_000 * MS);
        for _ in 0..world.rng.index(12) {
            let before = progress(world);
            while progress(world) == before && world.now < deadline {
                let proposes = world.rng.chance_permille(200);
                world.run_controllers_for(MS, proposes)?;
            }
        }
        Ok(())
    }

    fn has_declaration(&self, node: usize) -> bool {
        let status = self.world.raft_status_if_running(node);
        status.is_some_and(|it| it.declared_down.is_some())
            || MemoryStore::open(&self.world.machines[node].disk).declaration().is_some()
    }

    fn declare_partner_down(&mut self, node: usize) -> Result<(), Violation> {
        let has_partner_declared = self.has_declaration(1 - node);
        let world = &mut self.world;
        let partner = world.machines[1 - node].id;
        let Some(agent) = world.machines[node].agent.as_mut() else { return Ok(()) };
        if (self.is_careful && has_partner_declared) || agent.busy_until >= world.now {
            return Ok(());
        }
        let declared = agent.raft.declare_down(partner);
        let Some(effects) = declared.map_err(|error| Violation::from_store_error(&error))? else {
            return Ok(());
        };
        world.trace_event(node, || "declares its partner down".to_owned());
        self.outcome.accepted_commands += 1;
        world.fork.is_possible |= has_partner_declared;
        world.handle_raft_effects(node, effects)
    }

    fn heal_and_check(&mut self) -> Result<(), Violation> {
        self.repair()?;
        self.world.run_controllers_for(CONVERGENCE_TIME, false)?;
        let statuses =
            [0, 1].map(|node| self.world.raft_status_if_running(node).unwrap_or_default());
        self.outcome.is_forked = statuses.iter().any(|status| status.is_forked);
        let world = &mut self.world;
        if !self.outcome.is_forked {
            world.fork.first_violation.take().map_or(Ok(()), Err)?;
            if statuses.iter().any(|it| it.voters.len() != 2 || it.declared_down.is_some()) {
                return Err(Violation(format!("the pair is not whole again: {statuses:?}")));
            }
            return world.checker.check_final_state(&world.machines[..2], world.now);
        }
        if !world.fork.is_possible {
            return Err(Violation::new(
                "a fork is reported, although only one node ran the command",
            ));
        }
        if statuses.iter().any(|it| it.voters.len() != 1 || it.leader.is_some() != it.leading) {
            return Err(Violation(format!("one fork follows or promotes the other: {statuses:?}")));
        }
        // A fork that was found stays decided in another split.
        for is_split in [false, true] {
            self.set_split(is_split)?;
            self.world.run_controllers_for(SILENCE, false)?;
            let machines = &self.world.machines[..2];
            let holders = machines.iter().filter(|it| it.may_emit(self.world.now)).count();
            if holders != 1 {
                return Err(Violation(format!("{holders} nodes hold after the fork was found")));
            }
        }
        Ok(())
    }
}
