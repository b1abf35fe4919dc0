//! Events that are told together.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::events::Event;
use lvsmesh_core::notify::mail_text::{MailText, compose_mail};
use lvsmesh_core::service_health::Facts;
use lvsmesh_core::state::State;

/// What every target makes its own form of.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    /// The same whoever sends it, and no other message's.
    pub(crate) id: String,
    pub(crate) fleet: String,
    pub(crate) letter: MailText,
    pub(crate) events: Vec<Event>,
    /// When the last of them was.
    pub(crate) at: SystemTime,
}

/// What became of a message that is not sent again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Taken,
    /// The target will never take it, for this reason.
    Rejected(String),
}

impl Message {
    /// The events after `done`, up to that one; `None` if there are none.
    pub(crate) fn of(state: &State, facts: &Facts, done: u64, upto: u64) -> Option<Self> {
        let events: Vec<&Event> =
            state.events().after(done).take_while(|event| event.number <= upto).collect();
        let (first, last) = (events.first()?, events.last()?);
        let lost = first.number.saturating_sub(done + 1);
        let fleet = state.fleet().to_owned();
        Some(Self {
            // A fleet that is started anew under the same name counts from 1 again, at another time.
            id: format!("{fleet}.{}-{upto}.{}", done + 1, last.unix_ms),
            fleet,
            letter: compose_mail(state, facts, &events, lost),
            at: UNIX_EPOCH + Duration::from_millis(last.unix_ms),
            events: events.into_iter().cloned().collect(),
        })
    }
}
