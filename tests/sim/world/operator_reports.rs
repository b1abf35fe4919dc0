//! What the operator is told, judged by what clients receive. The production decisions get reports of different ages.
//!
//! | the operator is told | what must hold |
//! |---|---|
//! | ready | A director has answered for every address of the changed group |
//! | healthy | It ends soon after no director can serve the group |
//! | moved | The set stays on the target |

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::command::Command;
use lvsmesh_core::events::Fact;
use lvsmesh_core::failover::director_ranking::Programs;
use lvsmesh_core::failover::{ClaimProgress, ClaimReport, MoveStep};
use lvsmesh_core::model::{Attach, NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::{Facts, Level, OwnClaims};
use lvsmesh_core::vip_engine::{Group, GroupId};

use super::groups::possible_addresses;
use super::sets::{MoveCause, NamedSets};
use super::{MS, RunConfig, Time, Violation, World};
use crate::fleet;
use crate::site::{Accident, NETWORK_COUNT, Site};

/// The longest time that a fitness report or a status response takes.
const MAX_REPORT_DELAY: Time = 300 * MS;
/// Time within which "healthy" must end: a controller's step on each side, and the report between them.
const HEALTHY_BOUND: Time = 600 * MS + MAX_REPORT_DELAY;
/// Time after which the loss of a holder would be recorded, which these runs leave out.
const RECORDING_DELAY: Time = 5_000 * MS;
/// How long the agent lets a move wait for its target.
const MOVE_PATIENCE: Time = 3_000 * MS;

/// The group and the preferred director of the set that the operator moves.
const WIDE_GROUP: usize = 2;
const WIDE_DIRECTOR: usize = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    Ready,
    Healthy,
    Moved,
}

/// Checks one claim. With `is_naive`, the decision lacks the rule that protects it from an old report.
pub(crate) fn run(
    config: RunConfig,
    site: &Site,
    claim: Claim,
    is_naive: bool,
) -> Result<(), Violation> {
    let mut world = World::new(config);
    world.named_sets = (claim == Claim::Moved).then(NamedSets::default);
    world.set_up_site(site.clone(), None)?;
    world.liveness_state_mut().conditions.max_report_delay = MAX_REPORT_DELAY;
    let warm_up = world.rng.in_range(6_000 * MS..7_000 * MS);
    world.run_with(site, [], warm_up)?;
    match claim {
        Claim::Ready => world.check_ready(site, is_naive),
        Claim::Healthy => world.check_healthy(site, is_naive),
        Claim::Moved => world.check_moved(site, is_naive),
    }
}

impl World {
    fn served_addresses(&self, node: usize) -> BTreeSet<IpAddr> {
        let served_of = |group: usize| {
            possible_addresses(group)
                .into_iter()
                .filter(move |it| self.answers_for(node, group, *it))
        };
        self.groups().flat_map(served_of).collect()
    }

    /// Adds or replaces an address of the first group, and polls like `--wait ready`.
    fn check_ready(&mut self, site: &Site, is_naive: bool) -> Result<(), Violation> {
        let [first, second, _] = possible_addresses(0);
        let vip = &mut self.segments.vips[0];
        vip.addresses =
            if self.rng.chance_permille(500) { vec![first, second] } else { vec![second] };
        vip.attach =
            if self.rng.chance_permille(500) { Attach::Address } else { Attach::Responder };
        let vip = vip.clone();
        self.install_groups_soon();

        let deadline = self.now + 5_000 * MS;
        let mut answered: BTreeSet<IpAddr> = BTreeSet::new();
        let mut responses: Vec<(Time, ClaimReport)> = Vec::new();
        while self.now < deadline {
            self.advance_one_interval()?;
            answered.extend((0..site.directors).flat_map(|node| self.served_addresses(node)));
            for holder in
                (0..site.directors).filter(|node| self.has_lease(*node)).collect::<Vec<_>>()
            {
                let report = ClaimReport {
                    served: self.served_addresses(holder),
                    has_claim: self.engine(holder).group(GroupId(0)).is_some_and(Group::is_claimed),
                    ..ClaimReport::default()
                };
                responses.push((self.now + self.rng.in_range(0..MAX_REPORT_DELAY), report));
            }
            for (_, report) in responses.extract_if(.., |(arrives_at, _)| *arrives_at <= self.now) {
                let progress = ClaimProgress::of(&vip, &report, false);
                if progress.awaited().is_some() && !is_naive {
                    continue;
                }
                return match vip.addresses.iter().find(|address| !answered.contains(address)) {
                    Some(address) => {
                        Err(Violation(format!("ready, but nobody has answered for {address}")))
                    }
                    None => Ok(()),
                };
            }
        }
        Err(Violation::new("the group never became ready"))
    }

    /// Makes the first group unservable on every director, and watches the verdict that the leader publishes.
    fn check_healthy(&mut self, site: &Site, is_naive: bool) -> Result<(), Violation> {
        let holder =
            self.observed_service().holder.ok_or(Violation::new("nobody holds at the start"))?;
        let applied = self.machines[holder].agent.as_ref().expect("it runs").state.clone();
        let mut state =
            fleet::state_with_groups(State::clone(&applied), self.segments.vips.clone());
        let holds = Fact::Holds { node: self.machines[holder].id, why: String::new() };
        state.apply(state.applied() + 1, Command::Observed(vec![holds]));
        if !self.is_published_as_healthy(&state, holder, is_naive) {
            return Err(Violation::new("the group is not healthy at the start"));
        }

        // Without any network, the holder also gives up its lease.
        let networks = if self.rng.chance_permille(700) { 0..NETWORK_COUNT } else { 0..1 };
        let accidents = (0..site.directors).flat_map(|node| {
            networks.clone().map(move |network| Accident::NoCarrier { node, network })
        });
        let began_at = self.now;
        self.run_with(site, accidents, HEALTHY_BOUND)?;
        while self.now < began_at + RECORDING_DELAY {
            self.advance_one_interval()?;
            for leader in self.leaders() {
                if self.is_published_as_healthy(&state, leader, is_naive) {
                    let elapsed = (self.now - began_at) / MS;
                    return Err(Violation(format!(
                        "healthy {elapsed} ms after the last director lost its carrier"
                    )));
                }
            }
        }
        Ok(())
    }

    fn is_published_as_healthy(&mut self, state: &State, node: usize, is_naive: bool) -> bool {
        let id = self.machines[node].id;
        let mut views = self.tasks_mut(node).failover.views.clone();
        let own_report = views.get(&SetName::DEFAULT).and_then(|view| view.nodes.get(&id));
        let own = OwnClaims {
            id,
            holds_default_set: self.has_lease(node),
            served: self.served_addresses(node),
            unclaimable: (own_report.into_iter().flat_map(|it| it.fitness.unclaimable()))
                .map(|(group, fault)| (group.clone(), fault.to_string()))
                .collect(),
            ..OwnClaims::default()
        };
        if is_naive && !own.holds_default_set {
            views.clear();
        }
        Facts::observed(state, &views, &own)
            .of_group("0")
            .is_none_or(|it| it.level() < Level::Unknown)
    }

    /// Moves a named set to a director right after that one's fault has ended.
    fn check_moved(&mut self, site: &Site, is_naive: bool) -> Result<(), Violation> {
        let set = SetName::new("wide");
        let fault_duration = self.rng.in_range(5_000 * MS..6_000 * MS);
        self.run_with(site, [Accident::SetProgram { node: WIDE_DIRECTOR }], fault_duration)?;
        let holder = match self.answering_nodes(WIDE_GROUP)[..] {
            [holder] if holder != WIDE_DIRECTOR => holder,
            ref nodes => return Err(Violation(format!("nodes {nodes:?} answer during the fault"))),
        };
        // The fault ends now, and the status says so. The director's controller gets that result later.
        let is_known_at = self.now + self.rng.in_range(0..MAX_REPORT_DELAY);
        let advance = |world: &mut Self| {
            let fault = Accident::SetProgram { node: WIDE_DIRECTOR };
            world.run_with(site, (world.now < is_known_at).then_some(fault), 10 * MS)
        };

        let target = self.machines[WIDE_DIRECTOR].id;
        let deadline = self.now + MOVE_PATIENCE;
        loop {
            match self.next_move_step(&set, holder, target, is_naive, self.now >= deadline) {
                MoveStep::Begin => break,
                MoveStep::Wait => advance(self)?,
                MoveStep::Refuse => return Err(Violation::new("the move was refused")),
            }
        }
        self.begin_set_move(holder, &set, target, MoveCause::Operator);
        let mut has_arrived = false;
        let end = self.now + 3_000 * MS;
        while self.now < end {
            advance(self)?;
            has_arrived |=
                self.named_sets.as_ref().is_some_and(|it| it.operator_move == Some(Ok(())));
            let answering = self.answering_nodes(WIDE_GROUP);
            if has_arrived && answering != [WIDE_DIRECTOR] {
                return Err(Violation(format!("moved, but then nodes {answering:?} answer")));
            }
        }
        // A failback may have been quicker than the operator.
        let is_on_target = self.answering_nodes(WIDE_GROUP) == [WIDE_DIRECTOR];
        is_on_target.ok_or(Violation::new("the set did not move"))
    }

    fn next_move_step(
        &self,
        set: &SetName,
        holder: usize,
        target: NodeId,
        accepts_lowered: bool,
        has_timed_out: bool,
    ) -> MoveStep {
        // A status response has the current result of a tracked item, but the priority of the controller's last step.
        let mut responses = self.status_responses(holder);
        for report in responses.values_mut().filter_map(|response| response.sets.get_mut(set)) {
            report.programs = Programs::Pass;
        }
        let views = self.named_set_views(holder, &responses);
        let view = views.iter().find(|view| view.set == *set).expect("the set exists");
        view.next_move_step(self.machines[holder].id, target, accepts_lowered, has_timed_out)
    }
}
