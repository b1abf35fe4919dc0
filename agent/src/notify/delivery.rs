//! Tells people and programs what happens, as `fleet.notifications` says, on the leader, or on a holder without one.
//!
//! *In*: the events of the replicated state, and how far each target was told. *Out*: mail, posts, and [`Command::Seen`] with what has arrived.
//! [`lvsmesh_core::events::Batcher`] says when. Each target has a task of its own, and nobody waits for any of them.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::events::Fact;
use lvsmesh_core::model::{Mail, Notifications, Webhook, WebhookFormat, redacted};
use lvsmesh_core::notify::batching::{BatchAction, BatchTiming, Batcher};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::message::{Delivery, Message};
use super::webhook::alertmanager::{Firing, RESEND};
use super::{mail, webhook};
use crate::external_clients::delivery_failures::{ClearOnDrop, DeliveryFailures};
use crate::external_clients::secret_files::Secrets;
use crate::fleet::leader_task::{self, Proposer};
use crate::fleet::local_service_health::Observer;
use crate::fleet::served_state::ServedState;
use crate::raft::Applied;

/// After a proposal that was not accepted.
const AGAIN: Duration = Duration::from_millis(500);

/// Runs until `shutdown` is cancelled.
pub async fn run(
    serving: ServedState,
    observer: Observer,
    undelivered: DeliveryFailures,
    secrets: Secrets,
    shutdown: CancellationToken,
) {
    leader_task::run_while_leader_or_holder(serving, shutdown, |serving, state| {
        lead(serving, state, undelivered.clone(), secrets.clone(), observer.clone())
    })
    .await;
}

/// Keeps one task for each target. Returns when the state will never change again.
async fn lead<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    undelivered: DeliveryFailures,
    secrets: Secrets,
    observer: Observer,
) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<String, (Target, AbortHandle)> = BTreeMap::new();
    let _forgets = ClearOnDrop(undelivered.clone());
    state.mark_changed();
    while state.changed().await.is_ok() {
        let wanted = targets(&state.borrow_and_update().state.document().fleet.notifications);
        running.retain(|name, (target, task)| {
            let stays = wanted.get(name) == Some(target);
            if !stays {
                task.abort();
            }
            stays
        });
        undelivered.forget(|name| running.contains_key(name));
        for (name, target) in wanted {
            if running.contains_key(&name) {
                continue;
            }
            let teller = TargetSender {
                name: name.clone(),
                target: target.clone(),
                proposer: proposer.clone(),
                undelivered: undelivered.clone(),
                secrets: secrets.clone(),
                observer: observer.clone(),
            };
            let state = state.clone();
            let task = tasks.spawn(async move { teller.run(state).await });
            running.insert(name, (target, task));
        }
        // Aborted tasks are only collected.
        while tasks.try_join_next().is_some() {}
    }
}

/// Somebody who is told.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Mail(Mail),
    Webhook(Webhook),
}

/// By the names of [`Notifications::targets`].
fn targets(notifications: &Notifications) -> BTreeMap<String, Target> {
    let mail = notifications.mail.clone().map(Target::Mail);
    let hooks = notifications.webhooks.iter().cloned().map(Target::Webhook);
    notifications.targets().map(str::to_owned).zip(mail.into_iter().chain(hooks)).collect()
}

impl Target {
    const fn patience(&self) -> BatchTiming {
        match self {
            Self::Mail(_) => BatchTiming::MAIL,
            Self::Webhook(Webhook { format: WebhookFormat::Dingtalk, .. }) => BatchTiming::DINGTALK,
            Self::Webhook(_) => BatchTiming::WEBHOOK,
        }
    }

    async fn send(&self, secrets: &Secrets, message: &Message) -> Result<Delivery, String> {
        match self {
            Self::Mail(mail) => mail::send(secrets, mail, message).await.map(|()| Delivery::Taken),
            Self::Webhook(hook) => webhook::send(secrets, hook, message).await,
        }
    }
}

/// Delivers events to one target.
struct TargetSender<P> {
    name: String,
    target: Target,
    proposer: P,
    undelivered: DeliveryFailures,
    secrets: Secrets,
    observer: Observer,
}

impl<P: Proposer> TargetSender<P> {
    /// Returns when the state will never change again.
    async fn run(&self, mut state: watch::Receiver<Applied>) {
        let mut rhythm = Batcher::new(self.target.patience());
        let (mut firing, mut resends) = (Firing::default(), interval(RESEND));
        resends.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let now = state.borrow_and_update().state.clone();
            let turn = self.turn(&mut rhythm, &now);
            let until = match turn {
                BatchAction::Wait => Duration::MAX,
                BatchAction::Until(moment) => moment.remaining(raw_now()),
                BatchAction::Send(upto) => {
                    self.send(&mut rhythm, &now, upto).await;
                    resends.reset_immediately();
                    continue;
                }
            };
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return },
                () = sleep(until) => {}
                _ = resends.tick() => self.resend_alerts(&mut firing, &now).await,
            }
        }
    }

    async fn resend_alerts(&self, firing: &mut Firing, state: &State) {
        let Target::Webhook(hook @ Webhook { format: WebhookFormat::Alertmanager, .. }) =
            &self.target
        else {
            return;
        };
        let alerts = firing.refresh(state.fleet(), &state.active_alerts(), unix_ms());
        match webhook::post(&self.secrets, hook, &alerts.into()).await {
            Ok(Delivery::Taken) => self.undelivered.delivered(&self.name),
            Ok(Delivery::Rejected(reason)) | Err(reason) => {
                if self.undelivered.failed(&self.name, &reason) {
                    tracing::warn!(
                        target = redacted(&self.name),
                        reason,
                        "cannot send the active alerts, retrying"
                    );
                }
            }
        }
    }

    fn turn(&self, rhythm: &mut Batcher, state: &State) -> BatchAction {
        let events = state.events();
        let Some(told) = events.reported_state().told.get(&self.name) else {
            return BatchAction::Wait;
        };
        // What is not kept any more cannot be repeated.
        let kept = events.all().next().map_or(0, |first| first.number);
        let begun = if told.begun < kept { 0 } else { told.begun };
        rhythm.next_action(raw_now(), events.reported_state().last, told.done, begun)
    }

    async fn send(&self, rhythm: &mut Batcher, state: &State, upto: u64) {
        let Some(told) = state.events().reported_state().told.get(&self.name) else { return };
        let Some(message) =
            Message::of(state, &self.observer.verdict_facts(state), told.done, upto)
        else {
            return;
        };
        let target = self.name.clone();
        // Before it is sent, so that another leader repeats this message and makes no other of the same events.
        if told.begun < upto && !self.note(Fact::Sending { target, upto }).await {
            return;
        }
        match self.target.send(&self.secrets, &message).await {
            Ok(delivery) => {
                rhythm.sent(raw_now());
                let target = self.name.clone();
                while !self.note(Fact::Sent { target: target.clone(), upto }).await {}
                // Only now would another leader not repeat it.
                let target = redacted(&self.name);
                match delivery {
                    Delivery::Taken => {
                        self.undelivered.delivered(&self.name);
                        tracing::info!(target, message = message.id, "delivered");
                    }
                    Delivery::Rejected(reason) => {
                        self.undelivered.failed(&self.name, &reason);
                        tracing::warn!(target, message = message.id, reason, "rejected");
                    }
                }
            }
            Err(reason) => {
                rhythm.failed(raw_now());
                if self.undelivered.failed(&self.name, &reason) {
                    tracing::warn!(
                        target = redacted(&self.name),
                        reason,
                        "cannot deliver a notification, retrying"
                    );
                }
            }
        }
    }

    /// Whether it is in the log.
    async fn note(&self, fact: Fact) -> bool {
        let noted = self.proposer.propose(Command::Seen(vec![fact])).await;
        if let Err(error) = &noted {
            tracing::debug!(%error, "cannot record in the Raft log which notifications were delivered, retrying");
            sleep(AGAIN).await;
        }
        noted.is_ok()
    }
}

#[cfg(test)]
mod tests;
