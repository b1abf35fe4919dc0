//! Two named failover sets beside the default set. Drives the production failback [`Machine`] of each,
//! and judges the service that the sets' clients receive.
//!
//! | set | groups | directors, the most preferred first |
//! |---|---|---|
//! | `wide` | one on each network | all, starting with the second |
//! | `narrow` | one on the first network | the last and the first; in a pair, the first and the last |

use std::collections::BTreeMap;
use std::ops::Range;

use lvsmesh_core::failover::director_ranking::GroupFitness;
use lvsmesh_core::failover::director_ranking::Programs;
use lvsmesh_core::failover::failback::{Machine, Observation, Verdict};
use lvsmesh_core::failover::{FleetView, NodeView};
use lvsmesh_core::failover::{SetConfig, SetReport};
use lvsmesh_core::kernel_target::preferred_directors_in;
use lvsmesh_core::model::{Failback, NodeId, SetName, Vip};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_core::vip_engine::{Group, GroupEffect, GroupId, Heartbeat, Input, MoveError, Tenure};

use super::second_path::DatagramKind;
use super::{MS, Time, Violation, World, node_index};
use crate::fleet;
use crate::site::{Accident, NETWORK_COUNT};

/// Number of VIP groups in all sets. The first [`NETWORK_COUNT`] are the default set's.
pub(super) const GROUP_COUNT: usize = 5;

/// The longest time without ARP replies in a planned move. The old holder forwards meanwhile.
const MAX_HANDOVER_TIME: Time = 150 * MS;

pub(super) const fn network_of(group: usize) -> usize {
    group % NETWORK_COUNT
}

#[derive(Clone, Debug)]
struct Layout {
    name: SetName,
    groups: Range<usize>,
    directors: Vec<usize>,
    /// Whether [`Accident::SetProgram`] counts.
    has_own_program: bool,
}

#[derive(Default)]
pub(super) struct NamedSets {
    layouts: Vec<Layout>,
    /// The members and all VIP groups.
    state: Option<State>,
    /// The groups that the current fault must not disturb.
    watched_groups: Vec<usize>,
    /// The groups whose holder cannot follow the log, each with the directors that have answered for it. They may move
    /// once, without a gap (ADR 0016).
    movable_groups: BTreeMap<usize, Vec<usize>>,
    /// Since when one of those has been unanswered.
    unanswered_since: Option<Time>,
    disturbance: Option<String>,
    /// The result of the last move that an operator asked for.
    pub(super) operator_move: Option<Result<(), MoveError>>,
}

/// One agent's tasks for one named set.
pub(super) struct SetTasks {
    failback: Machine,
    tenure: Tenure,
    is_eligible: bool,
    current_move: Option<MoveCause>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MoveCause {
    Controller,
    Failback,
    Operator,
    Stop,
}

impl NamedSets {
    pub(super) fn configure(&mut self, state: State, directors: usize, vips: &mut [Vip]) {
        let wide = (1..directors).chain([0]).collect();
        let narrow = if directors == 2 { vec![0, 1] } else { vec![directors - 1, 0] };
        self.layouts = vec![
            Layout {
                name: SetName::new("wide"),
                groups: 2..4,
                directors: wide,
                has_own_program: true,
            },
            Layout {
                name: SetName::new("narrow"),
                groups: 4..5,
                directors: narrow,
                has_own_program: false,
            },
        ];
        for layout in &self.layouts {
            let names: Vec<String> =
                layout.directors.iter().map(|node| format!("node-{}", node + 1)).collect();
            for vip in &mut vips[layout.groups.clone()] {
                (vip.failover_set, vip.preference, vip.directors) =
                    (layout.name.clone(), names.clone(), names.clone());
            }
        }
        self.state = Some(fleet::state_with_groups(state, vips.to_vec()));
        assert_eq!(self.state().document().named_sets().count(), 2, "the document was refused");
    }

    /// Follows a change of the document. The groups of each set must stay adjacent.
    pub(super) fn reconfigure(&mut self, state: State) {
        let vips = &state.document().vips;
        for layout in &mut self.layouts {
            let is_member = |vip: &Vip| vip.failover_set == layout.name;
            layout.groups = vips.iter().position(is_member).unwrap()
                ..vips.iter().rposition(is_member).unwrap() + 1;
        }
        self.state = Some(state);
    }

    pub(super) fn state(&self) -> &State {
        self.state.as_ref().expect("the site is set up")
    }

    /// Notes an effect that would run a script or leave a gap in a watched group.
    pub(super) fn record_effect(&mut self, node: usize, group: usize, effect: &GroupEffect) {
        let is_disturbing = matches!(
            effect,
            GroupEffect::Claim
                | GroupEffect::Release
                | GroupEffect::Mute
                | GroupEffect::RemoveAddress(_)
        );
        if is_disturbing && self.watched_groups.contains(&group) {
            self.disturbance
                .get_or_insert_with(|| format!("{effect:?} of group {group} on node {node}"));
        }
    }
}

/// The agent's side.
impl World {
    fn layouts(&self) -> &[Layout] {
        self.named_sets.as_ref().map_or(&[], |sets| &sets.layouts)
    }

    fn set_tasks(&mut self, node: usize, set: &SetName) -> &mut SetTasks {
        self.tasks_mut(node).sets.entry(set.clone()).or_insert_with(|| SetTasks {
            failback: Machine::default(),
            tenure: Tenure::None,
            is_eligible: true,
            current_move: None,
        })
    }

    pub(super) fn configure_named_sets(&mut self, node: usize) {
        let Some(sets) = &self.named_sets else { return };
        let tasks = &self.liveness_state().agents[node].as_ref().expect("it runs").sets;
        let is_fit = |set: &SetName| tasks.get(set).is_none_or(|it| it.is_eligible);
        let configs = SetConfig::of_named_sets(sets.state(), self.machines[node].id, is_fit);
        self.queue_engine_input(node, Input::NamedSets(configs));
    }

    pub(super) fn send_heartbeat(&mut self, node: usize, to: NodeId, heartbeat: &Heartbeat) {
        self.send_datagram(node, to, (DatagramKind::Heartbeat, &heartbeat.encode()));
    }

    pub(super) fn receive_heartbeat(&mut self, to: usize, datagram: &[u8]) {
        let heartbeat = Heartbeat::decode(datagram).expect("the network does not damage bytes");
        self.queue_engine_input(to, Input::Heartbeat(heartbeat));
    }

    pub(super) fn record_set_tenure(&mut self, node: usize, set: &SetName, tenure: Tenure) {
        self.set_tasks(node, set).tenure = tenure;
    }

    /// Adds the named sets and their groups to a view that describes the default set.
    pub(super) fn observe_named_sets(&mut self, node: usize, view: &mut NodeView) {
        for layout in self.layouts().to_vec().into_iter().filter(|it| it.directors.contains(&node))
        {
            for group in layout.groups.clone() {
                let (name, network, fitness) =
                    (group.to_string(), network_of(group).to_string(), &mut view.fitness);
                let GroupFitness { connected, unclaimable, .. } = fitness.groups[&network].clone();
                let record = &mut fitness.groups[&name];
                record.connected = connected;
                record.unclaimable = unclaimable;
                let engine_group = self.engine(node).group(GroupId(group));
                if engine_group.is_some_and(Group::awaits_first_advert) {
                    view.groups[&name].awaits_first_advert = true;
                }
                if engine_group.is_some_and(|it| it.is_missing_adverts(self.local_time(node))) {
                    view.groups[name].is_unadvertised = true;
                }
            }
            let is_eligible = layout
                .groups
                .clone()
                .any(|group| view.fitness.groups[group.to_string()].can_claim());
            if std::mem::replace(&mut self.set_tasks(node, &layout.name).is_eligible, is_eligible)
                != is_eligible
            {
                self.configure_named_sets(node);
            }
            let status = self.engine(node).named_sets().find(|(set, _)| **set == layout.name);
            let status = status.map_or_default(|(_, status)| status);
            let report = SetReport {
                ineligible: (!is_eligible || self.tasks_mut(node).failover.stopping)
                    .then(NodeFault::default),
                is_holding: status.is_holding,
                is_interim: status.is_interim,
                is_partial: status.is_partial,
                programs: if self.has_failing_program(node, &layout) {
                    Programs::Fail(NodeFault::default())
                } else {
                    Programs::Pass
                },
                ..SetReport::default()
            };
            view.sets.insert(layout.name, report);
        }
    }

    pub(super) fn named_set_views(
        &self,
        node: usize,
        nodes: &BTreeMap<NodeId, NodeView>,
    ) -> Vec<FleetView> {
        let Some(sets) = &self.named_sets else { return Vec::new() };
        let view = |layout: &Layout| {
            FleetView::of_set(
                sets.state(),
                &self.raft_status(node).voters,
                &layout.name,
                nodes.clone(),
            )
        };
        sets.layouts.iter().map(view).collect()
    }

    pub(super) fn step_failback(&mut self, node: usize, view: &FleetView) {
        let (own_id, now) = (self.machines[node].id, self.local_time(node));
        let tasks = self.set_tasks(node, &view.set);
        let Tenure::Holding { epoch } = tasks.tenure else { return tasks.failback.released() };
        let observe = |id: NodeId| Observation {
            node: id,
            run: self.machines[node_index(id)].incarnation,
            fit: view.check_failback_target(own_id, id),
        };
        let state = self.named_sets.as_ref().expect("it has a view").state();
        let preferred = preferred_directors_in(state, &view.set, own_id);
        let observations: Vec<Observation> = preferred.iter().map(|it| observe(it.id)).collect();
        let failback = &mut self.set_tasks(node, &view.set).failback;
        if let Verdict::Move(to) =
            failback.decide(now, Failback::Immediate, epoch, &observations, false)
            && view.handover_obstacle(own_id, to).is_none()
            && view.missing_failback_evidence(own_id, to).is_none()
        {
            self.begin_set_move(node, &view.set, to, MoveCause::Failback);
        }
    }

    pub(super) fn begin_set_move(
        &mut self,
        node: usize,
        set: &SetName,
        to: NodeId,
        cause: MoveCause,
    ) {
        let tasks = self.set_tasks(node, set);
        if tasks.current_move.is_none() {
            tasks.current_move = Some(cause);
            self.trace_event(node, || format!("moves {set} to node {}: {cause:?}", to.0));
            self.queue_engine_input(node, Input::MoveSet { set: set.clone(), to });
        } else if cause == MoveCause::Controller {
            self.tasks_mut(node).failover.controllers.move_ended(set);
        }
    }

    pub(super) fn end_set_move(
        &mut self,
        node: usize,
        set: &SetName,
        to: NodeId,
        result: Result<(), MoveError>,
    ) {
        self.trace_event(node, || format!("move of {set}: {result:?}"));
        let now = self.local_time(node);
        let tasks = self.set_tasks(node, set);
        match (tasks.current_move.take(), result) {
            (Some(MoveCause::Controller), _) => {
                self.tasks_mut(node).failover.controllers.move_ended(set);
            }
            (Some(MoveCause::Failback), Ok(())) => tasks.failback.record_move(to, now),
            (Some(MoveCause::Failback), Err(_)) => tasks.failback.record_failure(to, now),
            (Some(MoveCause::Operator), _) => {
                self.named_sets.as_mut().expect("a set has moved").operator_move = Some(result);
            }
            (Some(MoveCause::Stop) | None, _) => {}
        }
    }

    pub(super) fn hand_over_named_sets(&mut self, node: usize) {
        let id = self.machines[node].id;
        for view in self.named_set_views(node, &self.status_responses(node)) {
            let is_holding =
                matches!(self.set_tasks(node, &view.set).tenure, Tenure::Holding { .. });
            if let Some(to) =
                view.best_other(id).filter(|to| is_holding && view.can_hand_over(id, *to))
            {
                self.begin_set_move(node, &view.set, to, MoveCause::Stop);
            }
        }
    }

    pub(super) fn is_moving_named_set(&self, node: usize) -> bool {
        let tasks = self.liveness_state().agents[node].as_ref().expect("it runs");
        tasks.sets.values().any(|set| set.current_move.is_some())
    }
}

/// The clients' side, which is independent of the product's logic.
impl World {
    fn has_failing_program(&self, node: usize, layout: &Layout) -> bool {
        let site = &self.liveness_state().site;
        site.has_accident(Accident::Program { node })
            || (layout.has_own_program && site.has_accident(Accident::SetProgram { node }))
    }

    pub(super) fn answering_nodes(&self, group: usize) -> Vec<usize> {
        let site = &self.liveness_state().site;
        let answers = |node: &usize| {
            self.claims_group(*node, group) && site.reaches_clients(*node, network_of(group))
        };
        (0..site.directors).filter(answers).collect()
    }

    /// Returns the nodes that answer for each group of the named sets.
    pub(super) fn observed_named_service(&self) -> Vec<Vec<usize>> {
        self.groups().skip(NETWORK_COUNT).map(|group| self.answering_nodes(group)).collect()
    }

    fn is_served(&self, layout: &Layout) -> bool {
        layout.groups.clone().all(|group| {
            let [node] = self.answering_nodes(group)[..] else { return false };
            layout.directors.contains(&node) && !self.has_failing_program(node, layout)
        })
    }

    fn is_held_by(&self, layout: &Layout, node: usize) -> bool {
        layout.groups.clone().all(|group| self.answering_nodes(group) == [node])
    }

    pub(super) fn are_named_sets_served(&self) -> bool {
        self.layouts().iter().all(|layout| self.is_served(layout))
    }

    pub(super) fn are_named_sets_on_preferred_directors(&self) -> bool {
        self.layouts().iter().all(|layout| self.is_held_by(layout, layout.directors[0]))
    }

    /// Whether a set is not served, although one of its directors could serve all its groups.
    pub(super) fn could_serve_named_sets_better(&self) -> bool {
        let site = &self.liveness_state().site;
        self.layouts().iter().any(|layout| {
            let is_able = |node: &usize| {
                !self.has_failing_program(*node, layout)
                    && layout
                        .groups
                        .clone()
                        .all(|group| site.reaches_clients(*node, network_of(group)))
            };
            layout.directors.iter().any(is_able) && !self.is_served(layout)
        })
    }

    /// Starts to watch the named sets that `fault` must not disturb: those that a director does not hold if it dies,
    /// and all if it hits only Raft.
    pub(super) fn watch_unaffected_sets(&mut self, fault: Accident) {
        let mut site = self.liveness_state().site.clone();
        site.accidents.insert(fault);
        let follows_log = |node: usize| {
            let is_apart = |other: usize| {
                site.has_accident(Accident::Apart { node: node.max(other), other: node.min(other) })
            };
            site.can_write(node)
                && site.is_on_management_network(node)
                && !site.has_accident(Accident::TcpBlocked { node })
                && !(0..site.voters).any(is_apart)
        };
        let is_unaffected = |layout: &&Layout| {
            let Accident::Off { node } = fault else {
                return matches!(fault, Accident::Disk { .. } | Accident::TcpBlocked { .. });
            };
            !layout.groups.clone().any(|group| self.claims_group(node, group))
        };
        let unaffected =
            self.layouts().iter().filter(|layout| self.is_served(layout)).filter(is_unaffected);
        let (fixed, movable): (BTreeMap<_, _>, _) = unaffected
            .flat_map(|layout| layout.groups.clone())
            .map(|group| (group, self.answering_nodes(group)))
            .partition(|(_, holders)| match matches!(fault, Accident::Off { .. }) {
                true => site.can_write(holders[0]),
                false => follows_log(holders[0]),
            });
        if let Some(sets) = &mut self.named_sets {
            (sets.watched_groups, sets.movable_groups) = (fixed.into_keys().collect(), movable);
        }
    }

    pub(super) fn check_movable_sets(&mut self) -> Result<(), Violation> {
        let groups = self.named_sets.iter().flat_map(|sets| sets.movable_groups.keys());
        let answering: Vec<Vec<usize>> = groups.map(|group| self.answering_nodes(*group)).collect();
        let Some(sets) = &mut self.named_sets else { return Ok(()) };
        sets.unanswered_since =
            answering.iter().any(Vec::is_empty).then(|| sets.unanswered_since.unwrap_or(self.now));
        if sets.unanswered_since.is_some_and(|since| self.now > since + MAX_HANDOVER_TIME) {
            return Err(Violation::new("a lagging log has caused a gap"));
        }
        for ((group, holders), nodes) in sets.movable_groups.iter_mut().zip(answering) {
            holders.extend(nodes);
            holders.dedup();
            if holders.len() > 2 {
                return Err(Violation(format!(
                    "a lagging log has moved group {group}: {holders:?}"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn check_unaffected_sets(&mut self) -> Result<(), Violation> {
        let Some(sets) = &mut self.named_sets else { return Ok(()) };
        sets.watched_groups.clear();
        sets.movable_groups.clear();
        sets.disturbance
            .take()
            .map_or(Ok(()), |it| Err(Violation(format!("a fault elsewhere caused {it}"))))
    }
}
