//! What this agent remembers of the last changes of the desired state, without a receiver of traces.
//!
//! *In*: spans, as they end on any thread. *Out*: those of one revision. Spans of calls that changed nothing are soon forgotten.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::change_trace::Step;
use lvsmesh_core::state::MAX_REVISIONS;
use opentelemetry::trace::{SpanId, TraceId};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};

/// Changes, as many as the fleet remembers revisions.
const CHANGES: usize = MAX_REVISIONS;
/// Other traces. A change is one of them until its entry is applied here.
const OTHERS: usize = 64;
/// Steps of all traces, some 300 bytes each.
const STEPS: usize = 8192;
/// Steps of one trace.
const LONGEST: usize = 1024;

/// The span that applies a log entry. Its `revision` says that the entry made one.
pub const APPLY: &str = "raft.apply";
/// What is remembered of a span, beside its name and times.
const ABOUT: [&str; 8] = [
    "revision",
    "raft.index",
    "raft.term",
    "op",
    "object",
    "count",
    "error",
    "rpc.grpc.status_code",
];

/// The memory, shared by all threads.
#[derive(Clone, Debug, Default)]
pub struct TraceBuffer(Arc<Mutex<Kept>>);

#[derive(Debug, Default)]
struct Kept {
    changes: VecDeque<Trace>,
    others: VecDeque<Trace>,
}

#[derive(Debug)]
struct Trace {
    id: TraceId,
    /// Several, if a script made several changes in one trace.
    revisions: Vec<u64>,
    spans: Vec<Remembered>,
}

#[derive(Clone, Debug)]
struct Remembered {
    id: SpanId,
    parent: SpanId,
    name: Cow<'static, str>,
    begun: SystemTime,
    ended: SystemTime,
    about: Vec<KeyValue>,
}

impl TraceBuffer {
    fn kept(&self) -> MutexGuard<'_, Kept> {
        // Nothing panics between two changes of it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The trace that made that revision, with its id in hexadecimal; the names of nodes are left to the caller.
    #[must_use]
    pub fn recall(&self, revision: u64) -> Option<(String, Vec<Step>)> {
        let (id, spans) = {
            let kept = self.kept();
            let of_it = |trace: &&Trace| trace.revisions.contains(&revision);
            let trace = kept.changes.iter().rev().find(of_it)?;
            (trace.id, trace.spans.clone())
        };
        Some((id.to_string(), spans.iter().map(Remembered::step).collect()))
    }
}

impl Kept {
    fn keep(&mut self, id: TraceId, span: Remembered) {
        let revision = (span.name == APPLY).then(|| span.number("revision")).flatten();
        let is_it = |trace: &Trace| trace.id == id;
        // Nearly always one of the last.
        let change = self.changes.iter().rposition(is_it);
        let mut trace = match (change, self.others.iter().rposition(is_it)) {
            (Some(at), _) => self.changes.remove(at),
            (None, Some(at)) => self.others.remove(at),
            (None, None) => None,
        }
        .unwrap_or_else(|| Trace { id, revisions: Vec::new(), spans: Vec::new() });
        trace.revisions.extend(revision);
        if trace.spans.len() < LONGEST {
            trace.spans.push(span);
        }
        match trace.revisions.is_empty() {
            true => self.others.push_back(trace),
            false => self.changes.push_back(trace),
        }
        self.forget();
    }

    /// The oldest go first, and always those that changed nothing before those that did.
    fn forget(&mut self) {
        while self.others.len() > OTHERS {
            self.others.pop_front();
        }
        while self.changes.len() > CHANGES {
            self.changes.pop_front();
        }
        while self.steps() > STEPS && self.others.len() + self.changes.len() > 1 {
            if self.others.pop_front().is_none() {
                self.changes.pop_front();
            }
        }
    }

    fn steps(&self) -> usize {
        self.others.iter().chain(&self.changes).map(|trace| trace.spans.len()).sum()
    }
}

impl Remembered {
    fn of(span: SpanData) -> Self {
        let mut about = span.attributes;
        about.retain(|about| ABOUT.contains(&about.key.as_str()));
        about.shrink_to_fit();
        Self {
            id: span.span_context.span_id(),
            parent: span.parent_span_id,
            name: span.name,
            begun: span.start_time,
            ended: span.end_time,
            about,
        }
    }

    fn get(&self, key: &str) -> Option<&Value> {
        self.about.iter().find(|about| about.key.as_str() == key).map(|about| &about.value)
    }

    fn text(&self, key: &str) -> Option<String> {
        self.get(key).map(|value| value.as_str().into_owned())
    }

    fn number(&self, key: &str) -> Option<u64> {
        self.text(key)?.parse().ok()
    }

    fn step(&self) -> Step {
        let count = || Some(format!("{} of {}", self.text("count")?, self.text("op")?));
        let entry = || {
            Some(format!("entry {} of term {}", self.text("raft.index")?, self.text("raft.term")?))
        };
        let revision = || Some(format!("revision {}", self.number("revision")?));
        let what = self.text("object").or_else(count).or_else(entry).or_else(revision);
        let refused = || Some(format!("code {}", self.text("rpc.grpc.status_code")?));
        Step {
            id: u64::from_be_bytes(self.id.to_bytes()),
            parent: u64::from_be_bytes(self.parent.to_bytes()),
            node: String::new(),
            name: self.name.to_string(),
            what: what.unwrap_or_default(),
            error: self.text("error").or_else(refused).unwrap_or_default(),
            revision: (self.name == APPLY).then(|| self.number("revision")).flatten(),
            begun_us: micros(self.begun.duration_since(UNIX_EPOCH).unwrap_or_default()),
            took_us: micros(self.ended.duration_since(self.begun).unwrap_or_default()),
        }
    }
}

/// This machine's clock, in microseconds since 1970.
#[must_use]
pub fn now_us() -> u64 {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

fn micros(span: Duration) -> u64 {
    span.as_micros().try_into().unwrap_or(u64::MAX)
}

impl SpanProcessor for TraceBuffer {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        let id = span.span_context.trace_id();
        let span = Remembered::of(span);
        self.kept().keep(id, span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use TraceBuffer as Memory;

#[cfg(test)]
mod tests {
    use super::*;

    fn span(id: u64, parent: u64, name: &'static str, about: &[(&'static str, i64)]) -> Remembered {
        Remembered {
            id: SpanId::from_bytes(id.to_be_bytes()),
            parent: SpanId::from_bytes(parent.to_be_bytes()),
            name: name.into(),
            begun: UNIX_EPOCH + Duration::from_micros(id * 1000),
            ended: UNIX_EPOCH + Duration::from_micros(id * 1000 + 7),
            about: about.iter().map(|(key, value)| KeyValue::new(*key, *value)).collect(),
        }
    }

    fn trace(number: u128) -> TraceId {
        TraceId::from_bytes(number.to_be_bytes())
    }

    #[test]
    fn a_change_is_remembered_whole_while_calls_that_change_nothing_come_and_go() {
        let memory = TraceBuffer::default();
        let keep = |id, span| memory.kept().keep(trace(id), span);
        keep(1, span(2, 1, "raft.propose", &[]));
        keep(1, span(3, 2, APPLY, &[("raft.index", 9), ("raft.term", 4), ("revision", 7)]));
        for other in 0..1000 {
            keep(100 + other, span(5, 0, "api.status", &[]));
            keep(100 + other, span(6, 5, APPLY, &[("raft.index", 10), ("raft.term", 4)]));
        }
        keep(1, span(1, 0, "api.apply", &[]));

        let (id, steps) = memory.recall(7).unwrap();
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
        assert!(memory.recall(8).is_none());
        assert!(memory.kept().others.len() <= OTHERS);
    }

    #[test]
    fn the_memory_has_an_end() {
        let memory = TraceBuffer::default();
        for change in 1..=500 {
            let revision = i64::try_from(change).unwrap();
            let id = trace(change);
            memory.kept().keep(id, span(1, 0, APPLY, &[("revision", revision)]));
            for step in 2..100 {
                memory.kept().keep(id, span(step, 1, "kernel.perform", &[]));
            }
        }
        let kept = memory.kept();
        assert!(kept.steps() <= STEPS, "{}", kept.steps());
        assert!(kept.changes.len() > 50, "{}", kept.changes.len());
        drop(kept);
        assert!(memory.recall(1).is_none());
        assert_eq!(memory.recall(500).unwrap().1.len(), 99);
        for step in 0..5000 {
            memory.kept().keep(trace(500), span(step, 1, "kernel.perform", &[]));
        }
        assert_eq!(memory.recall(500).unwrap().1.len(), LONGEST);
    }
}
