//! Logs each of the fleet's events once, and names it in the span of its log entry.
//!
//! An event is logged by the leader that proposed its entry, or by the holder that applied it without a commit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lvsmesh_core::events::{Event, Kind, redact_operator_message};
use lvsmesh_core::model::SetName;
use lvsmesh_core::state::{MAX_EVENTS, State};
use opentelemetry::trace::{SpanContext, TraceContextExt as _};
use tracing::{Level, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use super::vip_list::format_vips;

/// The kinds that one node may apply without a commit and another may commit. The first node logs them.
const FORWARDED_KINDS: [Kind; 3] = [Kind::VipsMoved, Kind::Drained, Kind::Undrained];

/// Who proposed a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryOrigin {
    OtherNode,
    ThisNode,
    /// This node, to commit a holder's journal.
    Journal,
}

/// Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventLogger(Arc<Mutex<Logged>>);

#[derive(Debug, Default)]
struct Logged {
    /// The last events that this node has logged before their commit.
    uncommitted: VecDeque<Event>,
    /// By failover set: its last committed move, and the span that applied it.
    moves: BTreeMap<String, (Event, SpanContext)>,
}

impl Logged {
    fn record_uncommitted(&mut self, event: &Event) {
        if self.uncommitted.len() == MAX_EVENTS {
            self.uncommitted.pop_front();
        }
        self.uncommitted.push_back(event.clone());
    }

    /// Whether a committed event is this node's to log.
    fn should_log(&mut self, event: &Event, origin: EntryOrigin) -> bool {
        // The entry dates from before the local change if its commit was slow, and else has that change's time.
        let is_same = |logged: &Event| {
            logged.kind == event.kind
                && logged.unix_ms >= event.unix_ms
                && *logged
                    == Event { number: logged.number, unix_ms: logged.unix_ms, ..event.clone() }
        };
        let position = self.uncommitted.iter().position(is_same);
        let was_logged = position.and_then(|index| self.uncommitted.remove(index)).is_some();
        match origin {
            EntryOrigin::OtherNode => false,
            EntryOrigin::ThisNode => !was_logged,
            EntryOrigin::Journal => !was_logged && !FORWARDED_KINDS.contains(&event.kind),
        }
    }
}

impl EventLogger {
    fn lock(&self) -> MutexGuard<'_, Logged> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles the events after number `last`, which one entry has caused. Call it in the span that applies the entry.
    pub(crate) fn log_committed(&self, state: &State, last: u64, origin: EntryOrigin) {
        let events = || state.events().after(last);
        let Some(first) = events().next() else { return };
        let kinds: BTreeSet<&str> = events().map(|event| event.kind.name()).collect();
        let span = Span::current();
        span.set_attribute("event.kinds", Vec::from_iter(kinds).join(","));
        span.set_attribute("event.text", public_text(first));
        for event in events() {
            if event.kind == Kind::VipsMoved {
                let context = span.context().span().span_context().clone();
                self.lock().moves.insert(event.failover_set.clone(), (event.clone(), context));
            }
            let should_log = self.lock().should_log(event, origin);
            if should_log {
                log(state, event, Some(event.number));
            }
        }
    }

    /// Logs the events after number `last`, which this node has applied without a commit. Skips those that are not
    /// `is_own`, because another director observes and logs them too.
    pub(crate) fn log_uncommitted(
        &self,
        state: &State,
        last: u64,
        is_own: impl Fn(&Event) -> bool,
    ) {
        for event in state.events().after(last) {
            if is_own(event) || FORWARDED_KINDS.contains(&event.kind) {
                self.lock().record_uncommitted(event);
                log(state, event, None);
            }
        }
    }

    /// Returns the span that applied a `vips-moved` event, if that is committed and its set's last.
    pub(crate) fn span_of_move(&self, event: &Event) -> Option<SpanContext> {
        let logged = self.lock();
        let (last, span) = logged.moves.get(&event.failover_set)?;
        (last == event).then(|| span.clone())
    }
}

fn log(state: &State, event: &Event, number: Option<u64>) {
    let vips = match event.kind == Kind::VipsMoved || event.kind == Kind::VipsLost {
        true => format_vips(state.document().groups_in(&SetName::new(&event.failover_set))),
        false => String::new(),
    };
    let text = public_text(event);
    // The level of a `tracing` event must be a constant.
    macro_rules! log_at {
        ($level:expr) => {
            tracing::event!(
                $level,
                kind = event.kind.name(),
                number,
                node = non_empty(&event.node),
                from = non_empty(&event.from),
                pool = non_empty(&event.pool),
                real_server = non_empty(&event.real_server),
                service = non_empty(&event.service),
                set = non_empty(&event.failover_set),
                vips = non_empty(&vips),
                "{text}"
            )
        };
    }
    if is_fault(event.kind) {
        log_at!(Level::WARN);
    } else {
        log_at!(Level::INFO);
    }
}

fn public_text(event: &Event) -> String {
    redact_operator_message(event.kind, &event.to_string())
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

const fn is_fault(kind: Kind) -> bool {
    match kind {
        Kind::VipsLost
        | Kind::HolderMissing
        | Kind::RealServerDown
        | Kind::PoolShort
        | Kind::DriftRepaired
        | Kind::NodeLost
        | Kind::NoQuorum
        | Kind::CertificateEnds
        | Kind::TakenBack
        | Kind::DirectorsDisagree
        | Kind::SourceFailed
        | Kind::PublishingFailed
        | Kind::NotificationFailed
        | Kind::RouteSpare
        | Kind::RouteWithdrawn
        | Kind::StateDiverged
        | Kind::LocalChangeDropped
        | Kind::TrackingFailed
        | Kind::PathFailed
        | Kind::RealServerSuspect
        | Kind::AddressConflict => true,
        Kind::VipsMoved
        | Kind::RealServerUp
        | Kind::Drained
        | Kind::Undrained
        | Kind::PoolBack
        | Kind::NodeBack
        | Kind::Pending
        | Kind::Confirmed
        | Kind::DirectorsAgree
        | Kind::SourceBack
        | Kind::PublishingBack
        | Kind::NotificationBack
        | Kind::RouteReady
        | Kind::StateRepaired
        | Kind::TrackingRecovered
        | Kind::PathRecovered
        | Kind::NodeReplaced
        | Kind::NodeForgotten
        | Kind::ServersChanged
        | Kind::RealServerCleared
        | Kind::AddressConflictEnded
        | Kind::TrialVipMoved
        | Kind::HolderMissingEnded
        | Kind::DirectorDrained
        | Kind::DirectorUndrained => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_event_is_logged_unless_some_node_has_logged_it_before() {
        use EntryOrigin::{Journal, OtherNode, ThisNode};
        let event = |kind, unix_ms| Event { unix_ms, number: unix_ms, ..Event::new(kind) };
        #[rustfmt::skip]
        let cases = [
            (Kind::NodeLost,           1000, Journal,   false, "it was logged before its commit"),
            (Kind::NodeLost,            500, ThisNode,  false, "its commit was slow"),
            (Kind::NodeLost,           9000, ThisNode,  true,  "the node is lost again"),
            (Kind::NodeBack,           1000, ThisNode,  true,  "it is another event"),
            (Kind::NodeBack,           1000, OtherNode, false, "the leader logs it"),
            (Kind::Drained,            1000, Journal,   false, "a former holder has logged it"),
            (Kind::LocalChangeDropped, 1000, Journal,   true,  "only the merge has caused it"),
        ];
        for (kind, unix_ms, origin, expected, reason) in cases {
            let mut logged = Logged::default();
            logged.record_uncommitted(&event(Kind::NodeLost, 1000));
            assert_eq!(logged.should_log(&event(kind, unix_ms), origin), expected, "{reason}");
        }
    }
}
