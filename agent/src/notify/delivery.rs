//! Delivers events to the targets in `fleet.notifications`. Runs on the leader, or on each holder if there is none.
//!
//! Events and each target's delivery progress are in the replicated state. Progress is recorded with
//! [`Command::Observed`], and [`Batcher`] decides when to send. Each target has its own task, so a slow target blocks
//! nothing else.

pub(crate) mod missing_holder;

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::events::Fact;
use lvsmesh_core::model::{Mail, Notifications, Webhook, WebhookFormat, redacted};
use lvsmesh_core::notify::batching::{BatchAction, BatchTiming, Batcher};
use lvsmesh_core::state::{MAX_EVENTS, State};
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::message::{Delivery, Message};
use super::webhook::alertmanager::{FiringAlerts, RESEND_INTERVAL};
use super::{mail, webhook};
use crate::external_clients::delivery_failures::{ClearOnDrop, DeliveryFailures};
use crate::external_clients::secret_files::Secrets;
use crate::fleet::changes::leader_task::{self, Proposer};
use crate::fleet::changes::served_state::ServedState;
use crate::fleet::local::local_service_health::Observer;
use crate::raft::Applied;

const PROPOSAL_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Delivers events to the mail and webhook targets until `shutdown` is cancelled.
pub(crate) async fn run(
    serving: ServedState,
    observer: Observer,
    failures: DeliveryFailures,
    secrets: Secrets,
    shutdown: CancellationToken,
) {
    leader_task::run_while_leader_or_any_holder(serving, shutdown, |serving, state| {
        supervise_senders(serving, state, failures.clone(), secrets.clone(), observer.clone())
    })
    .await;
}

/// Keeps one task running for each target. Returns when the `state` channel closes.
async fn supervise_senders<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    failures: DeliveryFailures,
    secrets: Secrets,
    observer: Observer,
) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<String, (Target, AbortHandle)> = BTreeMap::new();
    let _clear_on_drop = ClearOnDrop(failures.clone());
    state.mark_changed();
    while state.changed().await.is_ok() {
        let desired =
            targets_by_name(&state.borrow_and_update().state.document().fleet.notifications);
        running.retain(|name, (target, task)| {
            let is_unchanged = desired.get(name) == Some(target);
            if !is_unchanged {
                task.abort();
            }
            is_unchanged
        });
        failures.retain(|name| running.contains_key(name));
        for (name, target) in desired {
            if running.contains_key(&name) {
                continue;
            }
            let sender = TargetSender {
                name: name.clone(),
                target: target.clone(),
                proposer: proposer.clone(),
                failures: failures.clone(),
                secrets: secrets.clone(),
                observer: observer.clone(),
            };
            let state = state.clone();
            let task = tasks.spawn(async move { sender.run(state).await });
            running.insert(name, (target, task));
        }
        // Reap aborted tasks.
        while tasks.try_join_next().is_some() {}
    }
}

/// A notification recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Mail(Mail),
    Webhook(Webhook),
}

/// Returns the configured targets, keyed by their names in [`Notifications::targets`].
fn targets_by_name(notifications: &Notifications) -> BTreeMap<String, Target> {
    let mail = notifications.mail.clone().map(Target::Mail);
    let hooks = notifications.webhooks.iter().cloned().map(Target::Webhook);
    notifications.targets().map(str::to_owned).zip(mail.into_iter().chain(hooks)).collect()
}

impl Target {
    const fn batch_timing(&self) -> BatchTiming {
        match self {
            Self::Mail(_) => BatchTiming::MAIL,
            Self::Webhook(Webhook { format: WebhookFormat::Dingtalk, .. }) => BatchTiming::DINGTALK,
            Self::Webhook(_) => BatchTiming::WEBHOOK,
        }
    }

    async fn send(
        &self,
        secrets: &Secrets,
        message: &Message,
        waits_for_all: bool,
    ) -> Result<Delivery, String> {
        match self {
            Self::Mail(mail) => mail::send(secrets, mail, message, waits_for_all).await,
            Self::Webhook(hook) => webhook::send(secrets, hook, message).await,
        }
    }
}

/// Delivers events to one target.
struct TargetSender<P> {
    name: String,
    target: Target,
    proposer: P,
    failures: DeliveryFailures,
    secrets: Secrets,
    observer: Observer,
}

impl<P: Proposer> TargetSender<P> {
    /// Sends events as they become due, until the `state` channel closes.
    async fn run(&self, mut state: watch::Receiver<Applied>) {
        let mut batcher = Batcher::new(self.target.batch_timing());
        let (mut firing, mut resends) = (FiringAlerts::default(), interval(RESEND_INTERVAL));
        resends.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let current = state.borrow_and_update().state.clone();
            let action = self.next_action(&mut batcher, &current);
            let delay = match action {
                BatchAction::Wait => Duration::MAX,
                BatchAction::Until(deadline) => deadline.remaining(raw_now()),
                BatchAction::Send(upto) => {
                    self.send_batch(&mut batcher, &current, upto).await;
                    resends.reset_immediately();
                    continue;
                }
            };
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return },
                () = sleep(delay) => {}
                _ = resends.tick() => self.resend_alerts(&mut firing, &current).await,
            }
        }
    }

    async fn resend_alerts(&self, firing: &mut FiringAlerts, state: &State) {
        let Target::Webhook(hook @ Webhook { format: WebhookFormat::Alertmanager, .. }) =
            &self.target
        else {
            return;
        };
        let alerts = firing.refresh_alerts(state.fleet(), &state.active_alerts(), unix_ms());
        match webhook::post(&self.secrets, hook, &alerts.into()).await {
            Ok(Delivery::Accepted) => self.failures.record_success(&self.name),
            Ok(Delivery::Rejected(reason)) | Err(reason) => {
                if self.failures.record_failure(&self.name, &reason) {
                    tracing::warn!(
                        target = redacted(&self.name),
                        reason,
                        "cannot send the active alerts, retrying"
                    );
                }
            }
        }
    }

    fn next_action(&self, batcher: &mut Batcher, state: &State) -> BatchAction {
        let events = state.events();
        let Some(progress) = events.reported_state().delivery_progress.get(&self.name) else {
            return BatchAction::Wait;
        };
        // A batch whose events are no longer retained cannot be resent.
        let first_recent = events.first_recent().map_or(0, |first| first.number);
        let begun = if progress.begun < first_recent { 0 } else { progress.begun };
        // Events about suspects start no batch, but are skipped before they leave the log and would count as lost.
        let is_backlog_large = events.after(progress.done).len() >= MAX_EVENTS / 2;
        let last = if is_backlog_large {
            events.reported_state().last
        } else {
            events.last_notified().max(begun)
        };
        batcher.next_action(raw_now(), last, progress.done, begun)
    }

    async fn send_batch(&self, batcher: &mut Batcher, state: &State, upto: u64) {
        let Some(progress) = state.events().reported_state().delivery_progress.get(&self.name)
        else {
            return;
        };
        let target = self.name.clone();
        let Some(message) = Message::from_event_range(
            state,
            &self.observer.verdict_facts(state),
            progress.done,
            upto,
            &self.proposer.foreign_events(state),
        ) else {
            self.propose_fact(Fact::Sent { target, upto }).await;
            return;
        };
        // Record the batch before sending, so that a new leader resends the same message instead of regrouping its
        // events.
        if progress.begun < upto && !self.propose_fact(Fact::Sending { target, upto }).await {
            return;
        }
        match self.target.send(&self.secrets, &message, batcher.waits_for_all_recipients()).await {
            Ok(delivery) => {
                batcher.sent(raw_now());
                let target = self.name.clone();
                while !self.propose_fact(Fact::Sent { target: target.clone(), upto }).await {}
                // Report the result only now, when a new leader would no longer resend the message.
                let target = redacted(&self.name);
                match delivery {
                    Delivery::Accepted => {
                        self.failures.record_success(&self.name);
                        tracing::info!(target, message = message.id, "delivered");
                    }
                    Delivery::Rejected(reason) => {
                        self.failures.record_failure(&self.name, &reason);
                        tracing::warn!(target, message = message.id, reason, "rejected");
                    }
                }
            }
            Err(reason) => {
                batcher.failed(raw_now());
                if self.failures.record_failure(&self.name, &reason) {
                    tracing::warn!(
                        target = redacted(&self.name),
                        reason,
                        "cannot deliver a notification, retrying"
                    );
                }
            }
        }
    }

    /// Proposes `fact` and returns whether it was committed. Sleeps briefly after a failure.
    async fn propose_fact(&self, fact: Fact) -> bool {
        let result = self.proposer.propose(Command::Observed(vec![fact])).await;
        if let Err(error) = &result {
            tracing::debug!(%error, "cannot record in the Raft log which notifications were delivered, retrying");
            sleep(PROPOSAL_RETRY_DELAY).await;
        }
        result.is_ok()
    }
}

#[cfg(test)]
mod tests;
