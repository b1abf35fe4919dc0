//! The trace contexts by which the old and the new holder of a failover set put their spans into one trace.
//!
//! Before a planned move, the old holder sends its context in a handover notice. After any other move, it fetches the
//! new holder's.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::time::Mono;
use lvsmesh_core::time::millis;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::TakeoverTrace;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

use crate::lease::Takeover;

/// Maximum time between a handover's notice and a span that joins its trace.
const HANDOVER_LIFETIME: Duration = Duration::from_secs(30);

/// Returns the span of the holder's part of a planned move.
pub(crate) fn handover_span(set: &SetName, to: &str, reason: &str) -> Span {
    // Unlike fields, attributes are not repeated in each log line.
    let span = tracing::info_span!("failover.handover");
    for (key, value) in [("set", set.to_string()), ("to", to.into()), ("reason", reason.into())] {
        span.set_attribute(key, value);
    }
    span
}

/// A move of a failover set, and its trace.
#[derive(Clone, Debug)]
pub(crate) struct TracedMove {
    from: NodeId,
    to: NodeId,
    pub(crate) traceparent: String,
    at: Mono,
}

/// Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct FailoverTraces {
    /// Whether this node exports traces.
    pub(super) is_exported: bool,
    last: Arc<Mutex<LastBySet>>,
}

#[derive(Debug, Default)]
struct LastBySet {
    handovers: BTreeMap<SetName, TracedMove>,
    takeovers: BTreeMap<SetName, (Takeover, String)>,
}

impl FailoverTraces {
    pub(crate) fn new(is_exported: bool) -> Self {
        Self { is_exported, last: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, LastBySet> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an announced handover. One from a node to itself withdraws that node's last one.
    pub(super) fn record_handover(
        &self,
        set: &SetName,
        from: NodeId,
        to: NodeId,
        traceparent: String,
    ) {
        let handovers = &mut self.lock().handovers;
        if from != to {
            handovers.insert(set.clone(), TracedMove { from, to, traceparent, at: raw_now() });
        } else if handovers.get(set).is_some_and(|it| it.from == from) {
            handovers.remove(set);
        }
    }

    fn recent_handover(&self, set: &SetName) -> Option<TracedMove> {
        let handover = self.lock().handovers.get(set).cloned();
        handover.filter(|it| raw_now().since(it.at) < HANDOVER_LIFETIME)
    }

    pub(crate) fn handover_to(&self, set: &SetName, to: NodeId) -> Option<TracedMove> {
        self.recent_handover(set).filter(|it| it.to == to)
    }

    /// Returns the handover that node `from` has announced after `since`.
    pub(crate) fn handover_from(
        &self,
        set: &SetName,
        from: NodeId,
        since: Mono,
    ) -> Option<TracedMove> {
        self.recent_handover(set).filter(|it| it.from == from && it.at >= since)
    }

    /// Returns the trace context of a completed handover, and forgets it, so that no later failover joins that trace.
    pub(crate) fn take_handover(&self, set: &SetName, from: NodeId, to: NodeId) -> Option<String> {
        let handover = self.handover_to(set, to).filter(|it| it.from == from)?;
        self.lock().handovers.remove(set);
        Some(handover.traceparent)
    }

    pub(crate) fn record_takeover(&self, set: &SetName, takeover: &Takeover, traceparent: String) {
        self.lock().takeovers.insert(set.clone(), (*takeover, traceparent));
    }

    /// Returns this node's last takeover of each set.
    pub(crate) fn takeovers(&self) -> Vec<(String, TakeoverTrace)> {
        let to_message = |(set, (takeover, traceparent)): (SetName, (Takeover, String))| {
            let age = raw_now().since(takeover.announced);
            let age_ms = millis(age);
            (set.as_str().to_owned(), TakeoverTrace { from: takeover.from.0, traceparent, age_ms })
        };
        self.lock().takeovers.clone().into_iter().map(to_message).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{LVS_1, LVS_2};

    #[test]
    fn only_the_announced_move_joins_a_handovers_trace() {
        let (traces, set) = (FailoverTraces::new(true), SetName::DEFAULT);
        let announce = |from, to| traces.record_handover(&set, from, to, "trace".into());
        announce(LVS_1, LVS_2);
        announce(LVS_2, LVS_2);
        assert_eq!(traces.take_handover(&set, NodeId(99), LVS_2), None);
        assert!(traces.handover_from(&set, LVS_1, Mono(u64::MAX)).is_none(), "an earlier tenure");
        assert_eq!(
            [(); 2].map(|()| traces.take_handover(&set, LVS_1, LVS_2).is_some()),
            [true, false]
        );
        announce(LVS_1, LVS_2);
        announce(LVS_1, LVS_1);
        assert_eq!(traces.take_handover(&set, LVS_1, LVS_2), None, "it was withdrawn");
    }
}
