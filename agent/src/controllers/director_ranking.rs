//! Drives the failover [`Controllers`] on every director and voter.
//!
//! Reads this node's fitness and the other voters' reports. Sends this node's reports, sets the lease thread's takeover
//! policy, and starts planned handovers.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::failover::director_ranking::Criterion;
use lvsmesh_core::failover::{Controllers, Inquiries, Inquiry, ItemInquiries, PeerSenders};
use lvsmesh_core::failover::{FleetView, Local, Move, NodeView, Posture, Reports, TICK};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::FitnessReport;
use prost::Message as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::vip_handover::{self, Handover};
use crate::fleet::local::local_service_health::FailoverState;
use crate::fleet::reports::fitness_report::{
    MAX_SENDERS, Reassembler, decode, decode_inquiry, encode, split,
};
use crate::fleet::reports::fleet_view::{hold_state, node_ids};
use crate::lease::{LeaseCommand, Tenure};
use crate::watch_channel::send_if_changed;

/// Runs until the lease thread exits.
pub(crate) async fn rank_directors(
    handover: Handover,
    failover_state: watch::Sender<FailoverState>,
) {
    let driver = RankingDriver {
        handover,
        failover_state,
        controllers: Controllers::default(),
        fitness_reports: Reports::default(),
        reassembler: Reassembler::default(),
        postures: BTreeMap::new(),
        peer_senders: PeerSenders::new(),
        handover_tasks: JoinSet::new(),
        takeover_counts: BTreeMap::new(),
        item_inquiries: ItemInquiries::default(),
        reported: NodeView::default(),
    };
    driver.run().await;
}

struct RankingDriver {
    handover: Handover,
    failover_state: watch::Sender<FailoverState>,
    controllers: Controllers,
    fitness_reports: Reports<FitnessReport>,
    reassembler: Reassembler,
    postures: BTreeMap<SetName, Posture>,
    peer_senders: PeerSenders,
    /// The planned moves in progress. Each returns its set.
    handover_tasks: JoinSet<SetName>,
    /// The last takeover count that each other voter reported.
    takeover_counts: BTreeMap<NodeId, u64>,
    item_inquiries: ItemInquiries,
    /// This node's last report.
    reported: NodeView,
}

impl RankingDriver {
    async fn run(mut self) {
        let (mut ticks, mut lease) = (interval(TICK), self.handover.fleet.lease.clone());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (observer, counters) = (&self.handover.observer, lease.counters.clone());
        let (mut items, mut uplinks) =
            (observer.evidence.items.subscribe(), observer.evidence.uplinks.subscribe());
        let (mut gateways, mut members) =
            (observer.uplink_reachability.clone(), observer.member_reachability.clone());
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = counters.report_inbox.urgent_report() => {}
                Ok(()) = items.changed() => {}
                Ok(()) = uplinks.changed() => {}
                Ok(()) = gateways.changed() => {}
                Ok(()) = members.changed() => {}
                is_running = lease.tenure_changed() => if !is_running { return },
                Some(Ok(set)) = self.handover_tasks.join_next() => self.controllers.move_ended(&set),
            }
            self.evaluate_ranking(raw_now());
        }
    }

    fn evaluate_ranking(&mut self, now: Mono) {
        self.receive_fitness_reports(now);
        let state = self.handover.fleet.applied_state();
        let voters = self.handover.fleet.raft.status.borrow().voters.clone();
        // Before the fitness, which must not be older than an answer.
        let inquiry = self.inquire(now, &state);
        let mut node = self.own_view(&state, &voters);
        node.set_inquiry(inquiry);
        let views = FleetView::of_all_sets(&state, &voters, &self.node_views(&state, &node));
        let views: BTreeMap<SetName, FleetView> =
            views.into_iter().map(|view| (view.set.clone(), view)).collect();
        self.detect_split_brain();
        self.step_controllers(now, &views);
        self.controllers.update_report(&mut node);
        let Handover { fleet, observer, tracked_results, .. } = &self.handover;
        let (own_id, view) = (fleet.identity.id, &views[&SetName::DEFAULT]);
        let peer_senders = view.peer_senders(own_id);
        if peer_senders != self.peer_senders {
            fleet.lease.inputs.send_command(LeaseCommand::PeerSenders(peer_senders.clone()));
            self.peer_senders = peer_senders;
        }
        let (receiving, since) = observer.receiving_groups.borrow().clone();
        if !receiving.is_empty() {
            fleet.lease.inputs.send_command(LeaseCommand::Received(receiving, since));
        }
        let tracked_item_failures = tracked_results.borrow().failures_by_item();
        if view.voters.contains(&own_id) {
            let takeovers = fleet.lease.counters.takeovers.get();
            let is_urgent = node.is_urgent_after(&self.reported);
            let report = encode(own_id, now.0, &node, state.document());
            self.send_fitness_reports(&FitnessReport { takeovers, is_urgent, ..report }, view);
        }
        self.reported = node;
        self.failover_state.send_replace(FailoverState {
            own_id,
            views,
            is_raft_log_lagging: self.controllers.is_lagging(),
            tracked_item_failures,
        });
    }

    /// Passes the other directors' questions to the tasks that test for them. Returns this node's questions and answers.
    fn inquire(&mut self, now: Mono, state: &State) -> Inquiry {
        let Handover { fleet, observer, config, .. } = &self.handover;
        let is_director = |id: NodeId| state.member(id).is_some_and(|it| it.is_director());
        if !is_director(fleet.identity.id) {
            return Inquiry::default();
        }
        let reports = self.fitness_reports.iter().filter(|(id, _)| is_director(*id));
        let others: Inquiries = reports.map(|(id, report)| (id, decode_inquiry(report))).collect();
        let (evidence, track_interval) = (&observer.evidence, config.borrow().track.interval);
        let timing = (track_interval, fleet.lease.counters.promise.get());
        let mut inquiry = self.item_inquiries.step(now, timing, &evidence.items.borrow(), &others);
        if self.item_inquiries.last_asked_at() == Some(now) {
            evidence.items_asked_at.send_replace(now);
        }
        send_if_changed(&evidence.others, others);
        inquiry.merge(evidence.uplinks.borrow().clone());
        inquiry
    }

    /// Steps the controllers, starts their planned moves, and sends their postures to the lease thread.
    fn step_controllers(&mut self, now: Mono, views: &BTreeMap<SetName, FleetView>) {
        let Handover { fleet, observer, config, .. } = &self.handover;
        let (leader, track_interval) =
            (fleet.raft.status.borrow().leader, config.borrow().track.interval);
        let rival = fleet.lease.status.borrow().rival;
        let promise = fleet.lease.counters.promise.get();
        let local = Local { leader, rival, deaf: false, promise };
        let (deaf_groups, mut postures) = (observer.deaf_groups.borrow().clone(), BTreeMap::new());
        let context = (now, fleet.identity.id, track_interval);
        for (set, decision) in self.controllers.step(context, views, local, &deaf_groups) {
            if let Some(planned) = decision.start.clone() {
                self.handover_tasks.spawn(hand_over(self.handover.clone(), set.clone(), planned));
            }
            postures.insert(set.clone(), decision.posture.clone());
        }
        // The lease thread ignores the posture of a named set that it does not know yet.
        if postures.len() > 1 || postures != self.postures {
            fleet.lease.inputs.send_command(LeaseCommand::SetPostures(postures.clone()));
            self.postures = postures;
        }
    }

    /// Detects a split brain in the default set from the reported takeover counts, because the losing director may
    /// release the VIPs before any of its adverts arrives here.
    fn detect_split_brain(&mut self) {
        let is_holder = self.handover.fleet.lease.status.borrow().claims_default_group;
        for (id, report) in self.fitness_reports.iter().filter(|(_, it)| !is_holder || !it.holding)
        {
            let previous_count = self.takeover_counts.insert(id, report.takeovers).unwrap_or(0);
            if is_holder && ![0, previous_count].contains(&report.takeovers) {
                self.handover.fleet.lease.inputs.send_command(LeaseCommand::OtherMaster);
            }
        }
    }

    fn receive_fitness_reports(&mut self, now: Mono) {
        let fleet = &self.handover.fleet;
        let datagrams = fleet.lease.counters.report_inbox.take().into_iter();
        let datagrams = datagrams.filter_map(|bytes| FitnessReport::decode(bytes.as_slice()).ok());
        self.fitness_reports.expire(now);
        for part in datagrams {
            let from = NodeId(part.node);
            let is_other_voter =
                from != fleet.identity.id && fleet.raft.status.borrow().voters.contains(&from);
            if is_other_voter && let Some(report) = self.reassembler.push(part) {
                self.fitness_reports.insert(now, from, report.sequence, report.relayed, report);
            }
        }
    }

    /// Returns this node's state in all failover sets.
    fn own_view(&self, state: &State, voters: &BTreeSet<NodeId>) -> NodeView {
        let Handover { fleet, node_report, readiness, observer, .. } = &self.handover;
        let commit = fleet.raft.status.borrow().commit;
        let mut own = NodeView {
            fitness: fleet.local.fitness(),
            commit,
            revision: state.revision(),
            sets: fleet.local.set_reports(),
            ..NodeView::default()
        };
        self.controllers.update_report(&mut own);
        own.ineligible = node_report
            .borrow()
            .obstacle_to_holding(state, fleet.identity.id, &SetName::DEFAULT)
            .or_else(|| fleet.raft.is_stopping().then(NodeFault::default));
        if let Some(links) = &readiness.borrow().links {
            own.unreachable = node_ids(&links.uncalled);
        }
        let is_on_spare = |id: &NodeId| {
            state.member(*id).is_some_and(|it| fleet.channels.routes().uses_spare(it.grpc))
        };
        own.on_spares = voters.iter().copied().filter(is_on_spare).collect();
        own.silent_voters = self.fitness_reports.silent_voters(fleet.identity.id, voters);
        let holding = matches!(*fleet.lease.tenure.borrow(), Tenure::Holding { .. });
        {
            let lease_status = fleet.lease.status.borrow();
            (own.hold, own.yielding) =
                (hold_state(holding, lease_status.unleased.is_none()), lease_status.yielding);
            for group in lease_status.groups_where(|it| it.view.is_unadvertised) {
                own.groups[group].is_unadvertised = true;
            }
            let senders = own.senders.insert(lease_status.senders.clone());
            let room = MAX_SENDERS.saturating_sub(senders.len());
            senders.extend(observer.evidence.own_senders.borrow().iter().take(room));
        }
        own
    }

    /// Returns the views of this node and of each voter whose reports arrive.
    fn node_views(&self, state: &State, own: &NodeView) -> BTreeMap<NodeId, NodeView> {
        let fleet = &self.handover.fleet;
        let mut nodes = BTreeMap::from([(fleet.identity.id, own.clone())]);
        let uncommitted = fleet.serving.net_changes();
        for (id, report) in self.fitness_reports.iter() {
            let mut node = decode(report, state.document(), &own.fitness);
            // Standbys compare their health checks with the log, which may be behind this node.
            node.fitness.real_servers.subtract_uncommitted_changes(&uncommitted);
            for set in node.sets.values_mut() {
                set.real_servers.subtract_uncommitted_changes(&uncommitted);
            }
            nodes.insert(id, node);
        }
        nodes
    }

    fn send_fitness_reports(&self, own_report: &FitnessReport, view: &FleetView) {
        for &to in view.voters.iter().filter(|id| id.0 != own_report.node) {
            let relayed = self.fitness_reports.missed_by(to, view).map(|it| FitnessReport {
                relayed: true,
                is_urgent: false,
                ..it.clone()
            });
            for report in relayed.chain([own_report.clone()]).flat_map(split) {
                let command = LeaseCommand::Report(to, report.encode_to_vec());
                self.handover.fleet.lease.inputs.send_command(command);
            }
        }
    }
}

/// A failure is logged, and the controller retries with a backoff.
async fn hand_over(handover: Handover, set: SetName, planned: Move) -> SetName {
    if set.is_default() {
        hand_over_lease(handover, planned).await;
        return set;
    }
    let fleet = &handover.fleet;
    // The preferred director would look fit again as soon as it no longer holds the set.
    if planned.deficit.criterion == Criterion::RealServers {
        fleet.announce_manual_set_move(&set, planned.to).await;
    }
    if planned.deficit.criterion == Criterion::Drained {
        fleet.hand_over_connections(&set, planned.to).await;
    }
    let reason = format!("on {} {}", fleet.identity.name, planned.deficit.reason);
    let _result = fleet.move_set(&set, planned.to, reason).await;
    set
}

async fn hand_over_lease(handover: Handover, planned: Move) {
    let Some(to) = handover.fleet.applied_state().member(planned.to).cloned() else { return };
    tracing::warn!(
        to = to.name,
        reason = planned.deficit.reason.sentence,
        "handing the VIPs over to a higher-ranked director"
    );
    if let Err(error) = vip_handover::execute_planned_move(&handover, &to, &planned).await {
        tracing::warn!(to = to.name, error = chain(&error), "cannot hand over the VIPs");
    }
}
