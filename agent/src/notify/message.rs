//! A batch of events that is delivered as one notification.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::notify::mail_text::{MailText, compose_mail};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Facts;

/// A notification, before it is formatted for a specific target.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    /// Unique message ID, independent of which node sends the message.
    pub(crate) id: String,
    pub(crate) fleet: String,
    pub(crate) mail_text: MailText,
    pub(crate) events: Vec<Event>,
    pub(crate) last_event_at: SystemTime,
}

/// Final outcome of a delivery. The message is not retried in either case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Accepted,
    /// The target, or some of its recipients, did not take the message, for the given reason.
    Rejected(String),
}

impl Message {
    /// Builds a message from the events numbered above `done` and up to `upto`, except those in `skipped` and
    /// those about suspects and trials. Returns `None` if there are none.
    pub(crate) fn from_event_range(
        state: &State,
        facts: &Facts,
        done: u64,
        upto: u64,
        skipped: &BTreeSet<u64>,
    ) -> Option<Self> {
        let mut events: Vec<&Event> =
            state.events().after(done).take_while(|event| event.number <= upto).collect();
        let dropped_count = (events.last()?.number - done).saturating_sub(events.len() as u64);
        events.retain(|event| !skipped.contains(&event.number) && event.kind.is_notified());
        // keepalived sends its own notifications, and a trial raises none.
        events.retain(|event| event.kind != Kind::TrialVipMoved);
        let last = events.last()?;
        let fleet = state.fleet().to_owned();
        Some(Self {
            // The timestamp keeps IDs unique if a fleet is recreated with the same name and numbers events from 1
            // again.
            id: format!("{fleet}.{}-{upto}.{}", done + 1, last.unix_ms),
            fleet,
            mail_text: compose_mail(state, facts, &events, dropped_count),
            last_event_at: UNIX_EPOCH + Duration::from_millis(last.unix_ms),
            events: events.into_iter().cloned().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::{Command, HealthChange};
    use lvsmesh_core::events::Fact;
    use lvsmesh_core::model::{Check, CheckKind, NodeId};

    use super::*;
    use crate::fixtures::{TestFleet, reference_document};

    #[test]
    fn message_counts_the_events_in_a_gap_as_missing() {
        let mut document = reference_document();
        document.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
        let pool = document.pools[0].clone();
        let mut fleet = TestFleet::with_document(document);
        let real_server = fleet.state.real_servers(&pool)[0].socket_addr();
        let done = fleet.state.events().reported_state().last;
        fleet.apply_command(Command::Observed(vec![Fact::Silent(NodeId(2))]));
        let flaps = (0..1200).map(|round| {
            let fault = (round % 2 == 0).then(|| "refused".into());
            HealthChange { pool: pool.name.clone(), real_server, fault }
        });
        fleet.apply_command(Command::Health(flaps.collect()));

        let message = Message::from_event_range(
            &fleet.state,
            &Facts::default(),
            done,
            done + 1201,
            &BTreeSet::new(),
        )
        .unwrap();
        assert_eq!(message.events[0].kind, Kind::NodeLost);
        assert!(message.mail_text.text.contains("200 earlier events are no longer kept"));
    }

    #[test]
    fn move_of_a_group_on_trial_makes_no_message() {
        let mut document = reference_document();
        document.vips[0].trial = true;
        let group = document.vips[0].name.clone();
        let mut fleet = TestFleet::new();
        fleet.apply_command(Command::Finalize { level: 10 });
        fleet.apply_document(document);
        let done = fleet.state.events().reported_state().last;
        let served = Fact::TrialServed { group, by: "lvs-1".to_owned() };
        fleet.apply_command(Command::Observed(vec![served]));

        let kinds = Vec::from_iter(fleet.state.events().after(done).map(|event| event.kind));
        assert_eq!(kinds, [Kind::TrialVipMoved]);
        let (facts, skipped) = (Facts::default(), BTreeSet::new());
        assert!(
            Message::from_event_range(&fleet.state, &facts, done, done + 1, &skipped).is_none()
        );
    }
}
