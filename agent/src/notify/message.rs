//! A batch of events that is delivered as one notification.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::events::Event;
use lvsmesh_core::notify::mail_text::{MailText, compose_mail};
use lvsmesh_core::service_health::Facts;
use lvsmesh_core::state::State;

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
    /// The target permanently rejected the message, for the given reason.
    Rejected(String),
}

impl Message {
    /// Builds a message from the events numbered above `done` and up to `upto`, except those in `skipped` and
    /// those about suspects. Returns `None` if there are none.
    pub(crate) fn from_event_range(
        state: &State,
        facts: &Facts,
        done: u64,
        upto: u64,
        skipped: &BTreeSet<u64>,
    ) -> Option<Self> {
        let mut events: Vec<&Event> =
            state.events().after(done).take_while(|event| event.number <= upto).collect();
        let dropped_count = events.first()?.number.saturating_sub(done + 1);
        events.retain(|event| !skipped.contains(&event.number) && !event.kind.is_about_suspect());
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
