//! Fleets under `no_quorum: adaptive` that grow from one machine. Each engine gets the policy of its own replicated
//! state, and the leader takes the production steps.
//!
//! From the moment at which any node reports `strict`, two directors must never answer for one address.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::command::{AuditRecord, Candidate, Command};
use lvsmesh_core::failover::adaptive_quorum;
use lvsmesh_core::failover::policy;
use lvsmesh_core::fleet::vote_swap;
use lvsmesh_core::kernel_target::election_rank;
use lvsmesh_core::lease::Profile;
use lvsmesh_core::membership;
use lvsmesh_core::model::{NodeId, Role};
use lvsmesh_core::state::State;
use lvsmesh_core::vip_engine::Input;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::agent_tasks::LivenessState;
use super::groups::vip_group;
use super::{Event, MS, NODE_COUNT, RunConfig, Time, Violation, World, node_index};
use crate::fleet;
use crate::network::Plane;
use crate::site::{Accident, NETWORK_COUNT, Site};

const SECOND: Time = 1_000 * MS;
/// Longer than the 5 s after which a lost snapshot is sent again, plus an election and a few changes of the voters.
const TIMEOUT: Time = 20 * SECOND;
const RETRY_INTERVAL: Time = 300 * MS;

/// What a run has gone through, to show that its checks can fail.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcome {
    /// Whether two directors answered before `strict` was reported.
    pub(crate) had_two_holders: bool,
    /// Whether a director still followed the fallback while another node had applied `strict`.
    pub(crate) had_lagging_director: bool,
}

/// Builds a fleet with these roles, and then crashes each machine in turn, unless it is the only director.
pub(crate) fn crash_each_machine(config: RunConfig, roles: &[Role]) -> Result<(), Violation> {
    let script = |run: &mut Run| {
        roles[1..].iter().try_for_each(|role| run.join(*role, None))?;
        let directors = roles.iter().filter(|role| **role == Role::Director).count();
        let expected =
            if directors >= 2 && roles.len() >= 3 { Policy::Strict } else { Policy::Vrrp };
        run.wait_until_reported(expected)?;
        for node in (0..roles.len()).filter(|it| directors > 1 || roles[*it] != Role::Director) {
            run.survive_crash(node)?;
        }
        Ok(())
    };
    Run::play(config, script).map(drop)
}

/// Grows a fleet to two directors and two real servers, swaps a director's vote and back, and then rejoins one
/// machine, all under random faults.
pub(crate) fn grow_under_faults(config: RunConfig) -> Result<Outcome, Violation> {
    Run::play(config, |run| {
        run.has_faults = true;
        let second_director = run.world.rng.index(3);
        for position in 0..3 {
            let role = if position == second_director { Role::Director } else { Role::RealServer };
            run.join(role, None)?;
        }
        run.wait_until_reported(Policy::Strict)?;
        let down = [0, second_director + 1][run.world.rng.index(2)];
        run.declare_down(down)?;
        run.bring_back(down)?;
        let replaced = run.world.rng.index(4);
        let is_director = replaced == 0 || replaced == second_director + 1;
        run.join(if is_director { Role::Director } else { Role::RealServer }, Some(replaced))?;
        run.wait_until_reported(Policy::Strict)
    })
}

/// Two directors and two real servers. While one director is declared down, each real server crashes in turn. Then the
/// other director dies, and the first returns.
pub(crate) fn repair_a_director(config: RunConfig) -> Result<(), Violation> {
    let script = |run: &mut Run| {
        for role in [Role::Director, Role::RealServer, Role::RealServer] {
            run.join(role, None)?;
        }
        run.wait_until_reported(Policy::Strict)?;
        let down = run.world.rng.index(2);
        run.declare_down(down)?;
        (2..4).try_for_each(|node| run.survive_crash(node))?;
        run.dead.insert(1 - down);
        run.set_accidents([])?;
        run.pass(3 * SECOND)?;
        run.bring_back(down)
    };
    Run::play(config, script).map(drop)
}

struct Run {
    world: World,
    /// The number of machines that have joined. The others are off.
    joined: usize,
    /// Machines that stay off.
    dead: BTreeSet<usize>,
    /// Whether random faults accompany each operation.
    has_faults: bool,
    /// An operator's command, which is proposed until the operation ends.
    request: Option<Command>,
    next_attempt_at: Time,
    /// A director that is cut off as soon as a leader is about to commit `strict`.
    ambushed: Option<usize>,
    outcome: Outcome,
}

impl Run {
    fn play(
        config: RunConfig,
        script: impl FnOnce(&mut Self) -> Result<(), Violation>,
    ) -> Result<Outcome, Violation> {
        let mut run = Self {
            world: World::new(config),
            joined: 1,
            dead: BTreeSet::new(),
            has_faults: false,
            request: None,
            next_attempt_at: 0,
            ambushed: None,
            outcome: Outcome::default(),
        };
        let result = run.start().and_then(|()| script(&mut run));
        let elapsed_ms = run.world.now / MS;
        result.map_err(|Violation(text)| Violation(format!("after {elapsed_ms} ms: {text}")))?;
        Ok(run.outcome)
    }

    fn start(&mut self) -> Result<(), Violation> {
        let world = &mut self.world;
        // Any machine may become a director. The others never become eligible.
        (world.segments.directors, world.segments.policy) = (NODE_COUNT, Policy::Vrrp);
        world.segments.follows_state = true;
        world.segments.vips = (0..NETWORK_COUNT).map(vip_group).collect();
        let disks: Vec<_> = world.machines.iter().map(|it| it.disk.clone()).collect();
        fleet::write_initial_logs(&disks, &fleet::adaptive_state(&mut world.rng), false);
        world.machines.iter_mut().for_each(|it| it.lease_timing = Profile::Default.timing());
        let accidents = (1..NODE_COUNT).map(|node| Accident::Off { node }).collect();
        let site =
            Site { directors: NODE_COUNT, voters: NODE_COUNT, policy: Policy::Vrrp, accidents };
        world.liveness_state = Some(LivenessState::new(site, None));
        world.start_agent(0)?;
        world.schedule(100 * MS, Event::StepMembership);
        self.heal()
    }

    /// Admits the next machine, under the name of the machine that it `replaces`, if any.
    fn join(&mut self, role: Role, replaces: Option<usize>) -> Result<(), Violation> {
        let node = self.joined;
        let name = fleet::candidate(replaces.unwrap_or(node), &[role]).name;
        self.dead.extend(replaces);
        self.set_accidents([])?;
        let id = self.world.machines[node].id;
        let admission = Command::Admit(Candidate { name, ..fleet::candidate(node, &[role]) });
        self.commit(admission, |state| state.member(id).is_some())?;
        self.joined += 1;
        self.set_accidents([])?;
        self.suffer_faults()?;
        self.heal()
    }

    fn survive_crash(&mut self, node: usize) -> Result<(), Violation> {
        self.set_accidents([Accident::Off { node }])?;
        self.pass(5 * SECOND)?;
        if !self.is_served() {
            return Err(Violation(format!("not served without node {}", node + 1)));
        }
        self.heal()?;
        self.pass(3 * SECOND)
    }

    /// Powers a director off, and runs `lvsctl node down` for it.
    fn declare_down(&mut self, node: usize) -> Result<(), Violation> {
        self.dead.insert(node);
        self.set_accidents([])?;
        let id = self.world.machines[node].id;
        self.wait_until("the leader allows the swap", |run| {
            run.world.leaders().into_iter().any(|leader| {
                let agent = run.world.machines[leader].agent.as_ref().expect("it leads");
                let (state, view) = (&agent.state, agent.raft.view());
                let director = state.member(id).expect("it has joined");
                view.backed && vote_swap::check(state, &view.voters, &view.heard, director).is_ok()
            })
        })?;
        let command = Command::SetDown { node: id, is_down: true };
        self.commit(command, |state| state.down_directors().contains(&id))?;
        if self.has_faults && self.world.rng.chance_permille(500) {
            // The director returns in the middle of the swap.
            let delay = self.world.rng.in_range(0..400 * MS);
            return self.pass(delay);
        }
        self.suffer_faults()?;
        self.heal()
    }

    fn bring_back(&mut self, node: usize) -> Result<(), Violation> {
        self.dead.remove(&node);
        self.set_accidents([])?;
        self.suffer_faults()?;
        self.set_accidents([])?;
        self.wait_until("the director has its vote back", |run| {
            run.states().all(|state| state.down_directors().is_empty())
        })?;
        self.heal()
    }

    /// Proposes an operator's command, which takes effect once, until a node's state shows it.
    fn commit(
        &mut self,
        command: Command,
        is_done: impl Fn(&State) -> bool,
    ) -> Result<(), Violation> {
        let record = AuditRecord {
            author: "operator/sim".to_owned(),
            from: String::new(),
            unix_ms: 0,
            what: String::new(),
            request: self.world.now.to_string(),
        };
        self.request = Some(Command::Audited { record, command: Some(Box::new(command)) });
        self.wait_until("the command is committed", |run| run.states().any(&is_done))?;
        self.request = None;
        Ok(())
    }

    fn suffer_faults(&mut self) -> Result<(), Violation> {
        if !self.has_faults {
            return Ok(());
        }
        let directors = self.directors();
        let victim = directors[self.world.rng.index(directors.len())];
        self.ambushed = self.world.rng.chance_permille(600).then_some(victim);
        let calm = self.world.rng.in_range(0..1_500 * MS);
        self.pass(calm)?;
        for _ in 0..4 {
            let [node, other] = [(); 2].map(|()| self.world.rng.index(self.joined));
            let cut_off = |node| vec![Accident::Isolated { node }, Accident::BeyondSplit { node }];
            let accidents = match self.world.rng.index(5) {
                0 => cut_off(victim),
                1 => cut_off(node),
                2 => vec![Accident::Off { node }],
                3 => [cut_off(victim), vec![Accident::Off { node: other }]].concat(),
                _ => Vec::new(),
            };
            self.set_accidents(accidents)?;
            let is_brief = self.world.rng.chance_permille(400);
            let duration = self.world.rng.in_range(0..if is_brief { 400 * MS } else { 5 * SECOND });
            self.pass(duration)?;
        }
        self.ambushed = None;
        Ok(())
    }

    /// Ends all faults, and waits until the voters have settled and the VIPs are served.
    fn heal(&mut self) -> Result<(), Violation> {
        self.set_accidents([])?;
        self.wait_until("the fleet has settled", |run| run.has_settled() && run.is_served())
    }

    fn has_settled(&self) -> bool {
        self.world.leaders().into_iter().any(|node| {
            let agent = self.world.machines[node].agent.as_ref().expect("it leads");
            let (state, view) = (&agent.state, agent.raft.view());
            let is_current = |node| self.world.raft_status(node).voters == view.voters;
            view.settled
                && state.next_id().0 > self.joined as u64
                && view.voters.len() == membership::voters(state.members()).len()
                && self.world.next_membership_change(node).is_none()
                && (0..self.joined).filter(|it| !self.dead.contains(it)).all(is_current)
        })
    }

    fn wait_until_reported(&mut self, expected: Policy) -> Result<(), Violation> {
        self.wait_until("all report the expected policy", |run| {
            run.states().all(|state| state.reported_adaptive_policy() == Some(expected))
        })
    }

    /// Makes these the only accidents of the machines that are in use.
    fn set_accidents(
        &mut self,
        accidents: impl IntoIterator<Item = Accident>,
    ) -> Result<(), Violation> {
        let unused = (self.joined..NODE_COUNT).chain(self.dead.iter().copied());
        let accidents = unused.map(|node| Accident::Off { node }).chain(accidents).collect();
        self.world.trace_event(0, || format!("{accidents:?}"));
        self.world.apply_accidents(Site { accidents, ..self.world.liveness_state().site.clone() })
    }

    fn states(&self) -> impl Iterator<Item = &State> {
        self.world.machines.iter().filter_map(super::replicated_state)
    }

    /// Returns the directors in the newest state.
    fn directors(&self) -> Vec<usize> {
        let newest = self.states().max_by_key(|state| state.applied());
        let directors = newest.into_iter().flat_map(State::members).filter(|it| it.is_director());
        directors.map(|it| node_index(it.id)).collect()
    }

    fn is_served(&self) -> bool {
        self.world.groups().all(|group| self.world.sole_holder(group).is_some())
    }

    fn wait_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        let deadline = self.world.now + TIMEOUT;
        while !holds(self) {
            if self.world.now >= deadline {
                return Err(Violation(format!("not true in time: {what}")));
            }
            self.step()?;
        }
        Ok(())
    }

    fn pass(&mut self, duration: Time) -> Result<(), Violation> {
        let end = self.world.now + duration;
        while self.world.now < end {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.world.advance_one_interval()?;
        let leaders = self.world.leaders();
        let is_strict_due = |node: &usize| {
            let agent = self.world.machines[*node].agent.as_ref().expect("it leads");
            adaptive_quorum::is_strict_due(&agent.state, &agent.raft.view().voters)
        };
        if let Some(node) = self.ambushed.filter(|_| leaders.iter().any(is_strict_due)) {
            self.ambushed = None;
            self.set_accidents([Accident::Isolated { node }, Accident::BeyondSplit { node }])?;
            self.pass(5 * SECOND)?;
        } else if self.world.now >= self.next_attempt_at
            && let Some(command) = self.request.clone()
        {
            self.next_attempt_at = self.world.now + RETRY_INTERVAL;
            leaders.into_iter().for_each(|node| self.world.propose_untracked(node, &command));
        }
        let holders = (0..NODE_COUNT).filter(|node| self.world.claims_group(*node, 0));
        let has_two_holders = holders.count() > 1;
        self.outcome.had_two_holders |= has_two_holders;
        let is_committed = self.states().any(|state| state.adaptive_policy().is_committed);
        self.outcome.had_lagging_director |= has_two_holders && is_committed;
        Ok(())
    }
}

impl World {
    /// Passes the policy of the node's applied state to its engine, and notes whether the node reports `strict`.
    pub(super) fn follow_policy(&mut self, node: usize) {
        let id = self.machines[node].id;
        let Some(agent) = self.machines[node].agent.as_mut() else { return };
        let (state, voters) = (&agent.state, &agent.raft.view().voters);
        self.segments.expects_one_holder |=
            state.reported_adaptive_policy() == Some(Policy::Strict);
        let others = state.members().filter(|it| it.is_director() && it.id != id);
        let other_directors: BTreeSet<NodeId> =
            others.map(|it| it.id).filter(|id| voters.contains(id)).collect();
        let settings = Some((policy(state, voters), election_rank(state, id).0, other_directors));
        if agent.last_lease_inputs.no_quorum != settings {
            agent.last_lease_inputs.no_quorum.clone_from(&settings);
            if let Some((policy, rank, other_directors)) = settings {
                let input = Input::NoQuorumPolicy { policy, rank, other_directors };
                self.queue_engine_input(node, input);
            }
        }
    }

    /// Lets a settled leader propose its next step towards `strict`, or a director's return. Returns whether it did.
    pub(super) fn propose_leaders_command(&mut self, leader: usize) -> bool {
        let answering = (0..NODE_COUNT).filter(|node| self.can_reach(Plane::Raft, leader, *node));
        let applied: BTreeMap<NodeId, u64> = answering
            .map(|node| (self.machines[node].id, self.raft_status(node).applied))
            .collect();
        let agent = self.machines[leader].agent.as_ref().expect("it leads");
        let view = agent.raft.view();
        let step = adaptive_quorum::next_step(&agent.state, view.configuration(), &applied);
        let returned = vote_swap::returned_director(&agent.state, view.configuration());
        let command = step
            .map(Command::Adapt)
            .or(returned.map(|node| Command::SetDown { node, is_down: false }));
        let Some(command) = command.filter(|_| view.settled && view.backed) else { return false };
        self.trace_event(leader, || format!("{command:?}"));
        self.propose_untracked(leader, &command);
        true
    }
}
