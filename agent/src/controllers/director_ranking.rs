//! Drives the failover [`Controller`] on every director and voter.
//!
//! *In*: this node's fitness, and the other voters' reports. *Out*: its own reports, the lease thread's posture, and
//! planned moves.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::failover::{
    Controller, FleetView, Hold, Local, Move, NodeView, Posture, Reports, TICK,
};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::FitnessReport;
use prost::Message as _;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::vip_handover::{self, Handover};
use crate::fleet::fitness_report::{decode, encode};
use crate::fleet::fleet_view::{hold, ids, node_view};
use crate::fleet::local_service_health::FailoverState;
use crate::lease::{LeaseCommand, Tenure};

/// Between two status requests of a flawless holder, below cluster version 5.
const POLL: Duration = Duration::from_secs(1);

/// Runs until `shutdown` is cancelled. `interval`: between two runs of a tracked item.
pub async fn run(handover: Handover, interval: Duration, shutdown: CancellationToken) {
    let driver = Driver {
        controller: Controller::new(handover.fleet.identity.id, interval, raw_now()),
        handover,
        reports: Reports::default(),
        posture: Posture::default(),
        moves: JoinSet::new(),
        polls: JoinSet::new(),
        polled: Mono(0),
        takeovers: BTreeMap::new(),
    };
    shutdown.run_until_cancelled(driver.run()).await;
}

struct Driver {
    handover: Handover,
    controller: Controller,
    reports: Reports<FitnessReport>,
    posture: Posture,
    moves: JoinSet<()>,
    polls: JoinSet<Option<FitnessReport>>,
    polled: Mono,
    /// The last count of each other voter.
    takeovers: BTreeMap<NodeId, u64>,
}

impl Driver {
    async fn run(mut self) {
        let (mut ticks, mut tenure) = (interval(TICK), self.handover.fleet.lease.tenure.clone());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                changed = tenure.changed() => if changed.is_err() { return },
                Some(_) = self.moves.join_next() => self.controller.move_ended(),
            }
            self.step(raw_now());
        }
    }

    fn step(&mut self, now: Mono) {
        self.receive(now);
        let (view, mut node) = self.view();
        self.detect_split();
        self.controller.set_track_interval(self.handover.config.borrow().track.interval);
        let Handover { fleet, observer, tracked, .. } = &self.handover;
        let (own, leader) = (fleet.identity.id, fleet.raft.status.borrow().leader);
        let rival = fleet.lease.outlook.borrow().rival;
        let decision = self.controller.step(
            now,
            &view,
            Local { leader, rival, deaf: *observer.deaf.borrow() },
        );
        if decision.posture != self.posture {
            self.posture = decision.posture;
            fleet.lease.inputs.send_command(LeaseCommand::Posture(self.posture.clone()));
        }
        let (receiving, since) = observer.received.borrow().clone();
        if !receiving.is_empty() {
            fleet.lease.inputs.send_command(LeaseCommand::Received(receiving, since));
        }
        if let Some(planned) = decision.start {
            self.moves.spawn(hand_over(self.handover.clone(), planned));
        }
        let tracked = tracked.borrow().failures();
        node.lowered = self.posture.is_lowered();
        if view.preemptive && view.voters.contains(&own) {
            let takeovers = fleet.lease.counters.takeovers.get();
            self.send(
                &FitnessReport { takeovers, ..encode(own, now.0, &node, &view.groups) },
                &view,
            );
        } else if node.hold == Hold::Leased
            && (!node.fitness.is_flawless() || now.since(self.polled) >= POLL)
        {
            self.poll(now, &view);
        }
        self.handover.observer.failover.send_replace(FailoverState {
            own,
            view,
            lagging: decision.lagging,
            tracked,
        });
    }

    /// The loser of a split may release the VIPs before any of its adverts has arrived here.
    fn detect_split(&mut self) {
        let holds = self.handover.fleet.lease.outlook.borrow().claimed_groups().next().is_some();
        for (id, report) in self.reports.iter().filter(|(_, it)| !holds || !it.holding) {
            let known = self.takeovers.insert(id, report.takeovers).unwrap_or(0);
            if holds && ![0, known].contains(&report.takeovers) {
                self.handover.fleet.lease.inputs.send_command(LeaseCommand::OtherMaster);
            }
        }
    }

    fn receive(&mut self, now: Mono) {
        let fleet = &self.handover.fleet;
        let datagrams = fleet.lease.counters.reports.take().into_iter();
        let datagrams = datagrams.filter_map(|bytes| FitnessReport::decode(bytes.as_slice()).ok());
        let polled = std::iter::from_fn(|| self.polls.try_join_next()).flatten().flatten();
        self.reports.expire(now);
        for report in datagrams.chain(polled) {
            let from = NodeId(report.node);
            if from != fleet.identity.id && fleet.raft.status.borrow().voters.contains(&from) {
                self.reports.insert(now, from, report.sequence, report.relayed, report);
            }
        }
    }

    /// The fleet, and this node in it.
    fn view(&self) -> (FleetView, NodeView) {
        let Handover { fleet, report, survival, .. } = &self.handover;
        let (voters, commit) = {
            let status = fleet.raft.status.borrow();
            (status.voters.clone(), status.commit)
        };
        let mut own = NodeView { fitness: fleet.local.fitness(), commit, ..NodeView::default() };
        own.ineligible = report
            .borrow()
            .ineligible
            .clone()
            .or_else(|| fleet.raft.is_stopping().then(String::new));
        own.unreachable =
            survival.borrow().links.as_ref().map(|links| ids(&links.uncalled)).unwrap_or_default();
        own.unheard = self.reports.unheard(fleet.identity.id, &voters);
        let holding = matches!(*fleet.lease.tenure.borrow(), Tenure::Holding { .. });
        {
            let outlook = fleet.lease.outlook.borrow();
            (own.hold, own.yielding) =
                (hold(holding, outlook.unleased.is_none()), outlook.yielding);
            own.unadvertised.clone_from(&outlook.unadvertised);
        }
        let mut view =
            FleetView::new(&fleet.applied(), &voters, [(fleet.identity.id, own.clone())].into());
        let uncommitted = fleet.serving.net();
        for (id, report) in self.reports.iter() {
            let mut node = decode(report, &view.groups, &own.fitness);
            // Standbys compare their health checks with the log, which may be behind this node.
            node.fitness.real_servers.discount(&uncommitted);
            view.nodes.insert(id, node);
        }
        (view, own)
    }

    fn send(&self, own: &FitnessReport, view: &FleetView) {
        for &to in view.voters.iter().filter(|id| id.0 != own.node) {
            let relayed = self
                .reports
                .missed_by(to, view)
                .map(|it| FitnessReport { relayed: true, ..it.clone() });
            for report in relayed.chain([own.clone()]) {
                self.handover
                    .fleet
                    .lease
                    .inputs
                    .send_command(LeaseCommand::Report(to, report.encode_to_vec()));
            }
        }
    }

    /// Agents before 0.3.0 report their fitness only by gRPC.
    fn poll(&mut self, now: Mono, view: &FleetView) {
        self.polled = now;
        let (fleet, state) = (&self.handover.fleet, self.handover.fleet.applied());
        for member in view
            .voters
            .iter()
            .filter(|id| **id != fleet.identity.id)
            .filter_map(|id| state.member(*id))
        {
            let (fleet, member, groups) = (fleet.clone(), member.clone(), view.groups.clone());
            self.polls.spawn(async move {
                let answer = fleet.ask(&member).await.ok()?;
                Some(encode(member.id, now.0, &node_view(&answer), &groups))
            });
        }
    }
}

async fn hand_over(handover: Handover, planned: Move) {
    let Some(to) = handover.fleet.applied().member(planned.to).cloned() else { return };
    tracing::warn!(
        to = to.name,
        reason = planned.deficit.reason,
        "handing the VIPs over to a higher-ranked director"
    );
    if let Err(error) = vip_handover::to_better(&handover, &to, &planned).await {
        tracing::warn!(to = to.name, error = chain(&error), "cannot hand over the VIPs");
    }
}
