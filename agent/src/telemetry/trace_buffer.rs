//! In-memory traces of recent changes to the desired state, available without an OTLP receiver.
//!
//! Collects finished spans from all threads and looks them up by revision. Traces that created no revision are evicted
//! first.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::change::trace::Step;
use lvsmesh_core::state::MAX_REVISIONS;
use opentelemetry::trace::{SpanId, TraceId};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};

/// Maximum number of traces that created a revision. Equals the length of the revision history.
const MAX_CHANGE_TRACES: usize = MAX_REVISIONS;
/// Maximum number of traces without a revision. A change's trace is one until this node applies its log entry.
const MAX_OTHER_TRACES: usize = 64;
/// Maximum number of spans in all buffered traces. Each takes about 300 bytes.
const MAX_TOTAL_SPANS: usize = 8192;
const MAX_SPANS_PER_TRACE: usize = 1024;

/// Name of the span that applies a log entry. It has a `revision` attribute if the entry created a revision.
pub(crate) const APPLY: &str = "raft.apply";
/// The span attributes that are stored, in addition to the name and timestamps.
const STORED_ATTRIBUTES: [&str; 8] = [
    "revision",
    "raft.index",
    "raft.term",
    "op",
    "object",
    "count",
    "error",
    "rpc.response.status_code",
];

/// Span processor that buffers recent traces. Shared by all threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct TraceBuffer(Arc<Mutex<Traces>>);

#[derive(Debug, Default)]
struct Traces {
    with_revision: VecDeque<Trace>,
    without_revision: VecDeque<Trace>,
}

#[derive(Debug)]
struct Trace {
    id: TraceId,
    /// The revisions that the trace created. A script may create several in one trace.
    revisions: Vec<u64>,
    spans: Vec<StoredSpan>,
}

#[derive(Clone, Debug)]
struct StoredSpan {
    id: SpanId,
    parent: SpanId,
    name: Cow<'static, str>,
    started_at: SystemTime,
    ended_at: SystemTime,
    attributes: Vec<KeyValue>,
}

impl TraceBuffer {
    fn lock(&self) -> MutexGuard<'_, Traces> {
        // Ignoring lock poisoning is safe, because nothing panics partway through an update.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the hex ID and the steps of the trace that created `revision`. The caller fills in the node names.
    #[must_use]
    pub(crate) fn recall(&self, revision: u64) -> Option<(String, Vec<Step>)> {
        let (id, spans) = {
            let traces = self.lock();
            let has_revision = |trace: &&Trace| trace.revisions.contains(&revision);
            let trace = traces.with_revision.iter().rev().find(has_revision)?;
            (trace.id, trace.spans.clone())
        };
        Some((id.to_string(), spans.iter().map(StoredSpan::to_proto_step).collect()))
    }
}

impl Traces {
    fn insert_span(&mut self, id: TraceId, span: StoredSpan) {
        let revision = (span.name == APPLY).then(|| span.numeric_attribute("revision")).flatten();
        let has_id = |trace: &Trace| trace.id == id;
        // Search from the back, because the trace is nearly always recent.
        let change_index = self.with_revision.iter().rposition(has_id);
        let mut trace = match (change_index, self.without_revision.iter().rposition(has_id)) {
            (Some(index), _) => self.with_revision.remove(index),
            (None, Some(index)) => self.without_revision.remove(index),
            (None, None) => None,
        }
        .unwrap_or_else(|| Trace { id, revisions: Vec::new(), spans: Vec::new() });
        trace.revisions.extend(revision);
        if trace.spans.len() < MAX_SPANS_PER_TRACE {
            trace.spans.push(span);
        }
        match trace.revisions.is_empty() {
            true => self.without_revision.push_back(trace),
            false => self.with_revision.push_back(trace),
        }
        self.evict();
    }

    /// Evicts the oldest traces beyond the limits. Traces without a revision are evicted first.
    fn evict(&mut self) {
        while self.without_revision.len() > MAX_OTHER_TRACES {
            self.without_revision.pop_front();
        }
        while self.with_revision.len() > MAX_CHANGE_TRACES {
            self.with_revision.pop_front();
        }
        while self.span_count() > MAX_TOTAL_SPANS
            && self.without_revision.len() + self.with_revision.len() > 1
        {
            if self.without_revision.pop_front().is_none() {
                self.with_revision.pop_front();
            }
        }
    }

    fn span_count(&self) -> usize {
        self.without_revision.iter().chain(&self.with_revision).map(|trace| trace.spans.len()).sum()
    }
}

impl StoredSpan {
    fn from_span_data(span: SpanData) -> Self {
        let mut attributes = span.attributes;
        attributes.retain(|attributes| STORED_ATTRIBUTES.contains(&attributes.key.as_str()));
        attributes.shrink_to_fit();
        Self {
            id: span.span_context.span_id(),
            parent: span.parent_span_id,
            name: span.name,
            started_at: span.start_time,
            ended_at: span.end_time,
            attributes,
        }
    }

    fn attribute(&self, key: &str) -> Option<&Value> {
        self.attributes.iter().find(|pair| pair.key.as_str() == key).map(|pair| &pair.value)
    }

    fn text_attribute(&self, key: &str) -> Option<String> {
        self.attribute(key).map(|value| value.as_str().into_owned())
    }

    fn numeric_attribute(&self, key: &str) -> Option<u64> {
        self.text_attribute(key)?.parse().ok()
    }

    fn to_proto_step(&self) -> Step {
        let count =
            || Some(format!("{} of {}", self.text_attribute("count")?, self.text_attribute("op")?));
        let entry = || {
            let index = self.text_attribute("raft.index")?;
            Some(format!("entry {index} of term {}", self.text_attribute("raft.term")?))
        };
        let revision = || Some(format!("revision {}", self.numeric_attribute("revision")?));
        let description =
            self.text_attribute("object").or_else(count).or_else(entry).or_else(revision);
        let grpc_error =
            || self.text_attribute("rpc.response.status_code").filter(|code| code != "OK");
        Step {
            id: u64::from_be_bytes(self.id.to_bytes()),
            parent: u64::from_be_bytes(self.parent.to_bytes()),
            node: String::new(),
            name: self.name.to_string(),
            what: description.unwrap_or_default(),
            error: self.text_attribute("error").or_else(grpc_error).unwrap_or_default(),
            revision: (self.name == APPLY).then(|| self.numeric_attribute("revision")).flatten(),
            begun_us: micros(self.started_at.duration_since(UNIX_EPOCH).unwrap_or_default()),
            took_us: micros(self.ended_at.duration_since(self.started_at).unwrap_or_default()),
        }
    }
}

/// Returns the current time in Unix microseconds.
#[must_use]
pub(crate) fn now_us() -> u64 {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}

impl SpanProcessor for TraceBuffer {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        let id = span.span_context.trace_id();
        let span = StoredSpan::from_span_data(span);
        self.lock().insert_span(id, span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(
        id: u64,
        parent: u64,
        name: &'static str,
        attributes: &[(&'static str, i64)],
    ) -> StoredSpan {
        StoredSpan {
            id: SpanId::from_bytes(id.to_be_bytes()),
            parent: SpanId::from_bytes(parent.to_be_bytes()),
            name: name.into(),
            started_at: UNIX_EPOCH + Duration::from_micros(id * 1000),
            ended_at: UNIX_EPOCH + Duration::from_micros(id * 1000 + 7),
            attributes: attributes.iter().map(|(key, value)| KeyValue::new(*key, *value)).collect(),
        }
    }

    fn trace_id(number: u128) -> TraceId {
        TraceId::from_bytes(number.to_be_bytes())
    }

    #[test]
    fn traces_without_a_revision_are_evicted_first() {
        let buffer = TraceBuffer::default();
        let insert = |id, span| buffer.lock().insert_span(trace_id(id), span);
        insert(1, span(2, 1, "raft.propose", &[]));
        insert(1, span(3, 2, APPLY, &[("raft.index", 9), ("raft.term", 4), ("revision", 7)]));
        for other in 0..1000 {
            insert(100 + other, span(5, 0, "api.status", &[]));
            insert(100 + other, span(6, 5, APPLY, &[("raft.index", 10), ("raft.term", 4)]));
        }
        insert(1, span(1, 0, "api.apply", &[]));

        let (id, steps) = buffer.recall(7).unwrap();
        assert_eq!(id, format!("{:032x}", 1));
        let names: Vec<_> = steps.iter().map(|step| (step.id, step.name.as_str())).collect();
        assert_eq!(names, [(2, "raft.propose"), (3, APPLY), (1, "api.apply")]);
        let expected = Step {
            id: 3,
            parent: 2,
            name: APPLY.into(),
            what: "entry 9 of term 4".into(),
            revision: Some(7),
            begun_us: 3000,
            took_us: 7,
            ..Step::default()
        };
        assert_eq!(steps[1], expected);
        assert!(buffer.recall(8).is_none());
        assert!(buffer.lock().without_revision.len() <= MAX_OTHER_TRACES);
    }

    #[test]
    fn buffer_size_is_bounded() {
        let buffer = TraceBuffer::default();
        for change in 1..=500 {
            let revision = i64::try_from(change).unwrap();
            let id = trace_id(change);
            buffer.lock().insert_span(id, span(1, 0, APPLY, &[("revision", revision)]));
            for step in 2..100 {
                buffer.lock().insert_span(id, span(step, 1, "kernel.perform", &[]));
            }
        }
        let traces = buffer.lock();
        assert!(traces.span_count() <= MAX_TOTAL_SPANS, "{}", traces.span_count());
        assert!(traces.with_revision.len() > 50, "{}", traces.with_revision.len());
        drop(traces);
        assert!(buffer.recall(1).is_none());
        assert_eq!(buffer.recall(500).unwrap().1.len(), 99);
        for step in 0..5000 {
            buffer.lock().insert_span(trace_id(500), span(step, 1, "kernel.perform", &[]));
        }
        assert_eq!(buffer.recall(500).unwrap().1.len(), MAX_SPANS_PER_TRACE);
    }
}
