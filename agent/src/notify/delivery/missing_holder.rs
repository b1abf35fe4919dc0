//! Notifies the targets when this director sees neither a leader nor a holder, and when that ends.
//! [`lvsmesh_core::notify::missing_holder`] decides when. Nothing can be recorded then, so all state is in memory.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::failover::Hold;
use lvsmesh_core::model::{Member, Webhook, WebhookFormat, redacted};
use lvsmesh_core::notify::batching::{BatchAction, BatchTiming, Batcher};
use lvsmesh_core::notify::missing_holder::{
    HolderMonitor, HolderSigns, NotifiedSets, Observation, Reports, compose_mail,
};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::internal::v1::RouteReports;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::{Target, targets_by_name};
use crate::external_clients::secret_files::Secrets;
use crate::fleet::calls::director_heartbeat::send_to_leader;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::Observer;
use crate::fleet::reports::node_status::successful_responses;
use crate::notify::message::{Delivery, Message};
use crate::notify::webhook::alertmanager::RESEND_INTERVAL;
use crate::watch_channel::send_if_changed;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs on each director. Never returns.
pub(crate) async fn run(fleet: FleetHandle, observer: Observer, secrets: Secrets) {
    let mut monitor = HolderMonitor::new(fleet.identity.name.clone());
    let reports = watch::Sender::new(Reports::new());
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<String, (Target, AbortHandle)> = BTreeMap::new();
    loop {
        let state = fleet.applied_state();
        let targets = targets_by_name(&state.document().fleet.notifications);
        running.retain(|name, (target, task)| {
            let is_unchanged = targets.get(name) == Some(target);
            if !is_unchanged {
                task.abort();
            }
            is_unchanged
        });
        while tasks.try_join_next().is_some() {}
        for (name, target) in targets {
            running.entry(name).or_insert_with_key(|name| {
                let sender = ReportSender {
                    name: name.clone(),
                    target: target.clone(),
                    fleet: state.fleet().to_owned(),
                    secrets: secrets.clone(),
                };
                (target, tasks.spawn(sender.run(reports.subscribe())))
            });
        }
        if running.is_empty() {
            // A target can be added only with a leader, so the monitor need not know more until then.
            monitor.observe(raw_now(), unix_ms(), false, Observation::Leader);
        } else {
            let seen = observe(&fleet, &observer, &state).await;
            monitor.observe(raw_now(), unix_ms(), state.document().has_named_sets(), seen);
        }
        send_if_changed(&reports, monitor.reports().clone());
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// Calls other nodes only if this director has no sign of some holder.
async fn observe(fleet: &FleetHandle, observer: &Observer, state: &State) -> Observation {
    if fleet.membership.non_member().is_some() {
        return Observation::NotMember;
    }
    let document = state.document();
    if local_signs(fleet, observer).unheld_groups(document).is_empty() {
        return Observation::Holders { unheld: BTreeMap::new(), unreachable: Vec::new() };
    }
    // The Raft status cannot tell a follower that its leader has lost the quorum.
    let heartbeat = RouteReports { node: fleet.identity.id.0, reports: Vec::new() };
    if let Ok(Some(_)) = timeout(fleet.timeouts.answer, send_to_leader(fleet, heartbeat)).await {
        return Observation::Leader;
    }
    // Only voters exchange reports, and a firewall may block those and the adverts.
    let voters = fleet.raft.status.borrow().voters_of(state);
    let peers: Vec<Member> =
        state.members().filter(|it| it.is_director() || voters.contains(&it.id)).cloned().collect();
    let responses = fleet.query_nodes(peers).await;
    let mut signs = local_signs(fleet, observer);
    for set in document.failover_sets() {
        if successful_responses(&responses).any(|(_, response)| response.holds(set)) {
            signs.held_sets.insert(set.clone());
        }
    }
    let failed = responses.iter().filter(|(_, response)| response.is_err());
    let unreachable = failed.filter_map(|(id, _)| Some(state.member(*id)?.name.clone())).collect();
    Observation::Holders { unheld: signs.unheld_groups(document), unreachable }
}

fn local_signs(fleet: &FleetHandle, observer: &Observer) -> HolderSigns {
    let mut held_sets = fleet.held_sets();
    for view in observer.failover_state.borrow().views.values() {
        if view.nodes.values().any(|node| node.hold != Hold::No) {
            held_sets.insert(view.set.clone());
        }
    }
    let lease = fleet.lease.status.borrow();
    let foreign = lease.groups_where(|it| it.foreign.is_some() || it.has_local_conflict);
    HolderSigns {
        held_sets,
        advertised_groups: lease.groups_where(|it| it.hears_member).cloned().collect(),
        foreign_groups: foreign.cloned().collect(),
    }
}

/// Delivers this director's reports to one target.
struct ReportSender {
    name: String,
    target: Target,
    fleet: String,
    secrets: Secrets,
}

impl ReportSender {
    async fn run(self, mut reports: watch::Receiver<Reports>) {
        let timing = self.target.batch_timing();
        let mut batcher = Batcher::new(BatchTiming { quiet: Duration::ZERO, ..timing });
        let mut notified = NotifiedSets::default();
        loop {
            let current = reports.borrow_and_update().clone();
            let pending = notified.pending(&current);
            let delay = match batcher.next_action(raw_now(), pending.len() as u64, 0, 0) {
                BatchAction::Wait => RESEND_INTERVAL,
                BatchAction::Until(deadline) => deadline.remaining(raw_now()),
                BatchAction::Send(_) => {
                    if self.send(&pending, batcher.waits_for_all_recipients()).await {
                        batcher.sent(raw_now());
                        notified.mark_notified(&current);
                    } else {
                        batcher.failed(raw_now());
                    }
                    continue;
                }
            };
            tokio::select! {
                changed = reports.changed() => if changed.is_err() { return },
                () = sleep(delay), if !pending.is_empty() => {}
                () = sleep(delay), if pending.is_empty() => self.resend_alerts(&current).await,
            }
        }
    }

    /// Repeats the ongoing reports to an Alertmanager, where they would expire otherwise.
    async fn resend_alerts(&self, reports: &Reports) {
        if let Target::Webhook(Webhook { format: WebhookFormat::Alertmanager, .. }) = &self.target {
            let firing: Vec<&Event> =
                reports.values().filter(|event| event.kind == Kind::HolderMissing).collect();
            self.send(&firing, false).await;
        }
    }

    /// Sends `events`, if there are any. Returns whether the outcome is final.
    async fn send(&self, events: &[&Event], waits_for_all: bool) -> bool {
        let Some(last) = events.iter().max_by_key(|event| event.unix_ms) else { return true };
        let message = Message {
            id: format!("{}.{}.{}.{}", self.fleet, last.node, last.kind.name(), last.unix_ms),
            fleet: self.fleet.clone(),
            mail_text: compose_mail(&self.fleet, &last.node, events),
            events: events.iter().copied().cloned().collect(),
            last_event_at: UNIX_EPOCH + Duration::from_millis(last.unix_ms),
        };
        let result = self.target.send(&self.secrets, &message, waits_for_all).await;
        let target = redacted(&self.name);
        match &result {
            Ok(Delivery::Accepted) => tracing::info!(target, message = message.id, "delivered"),
            Ok(Delivery::Rejected(reason)) => {
                tracing::warn!(target, message = message.id, reason, "rejected");
            }
            Err(reason) => {
                tracing::warn!(target, reason, "cannot deliver a notification, retrying");
            }
        }
        result.is_ok()
    }
}
