//! Exemplars, which link a counter to the latest exported trace of an operation that it counts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use opentelemetry::Context;
use opentelemetry::trace::TraceId;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Span, SpanData, SpanProcessor};

/// Pairs of a span name and the name of the counter metric that uses those spans as exemplars.
const SPAN_COUNTERS: [(&str, &str); 2] =
    [("failover", "lease.claims"), ("kernel.perform", "kernel.operations")];

/// The latest exemplar for each counter name. Shared by all threads.
#[derive(Clone, Debug, Default)]
pub struct Exemplars(Arc<Mutex<BTreeMap<&'static str, (TraceId, SystemTime)>>>);

impl Exemplars {
    /// Returns the trace ID and start time of the latest exemplar for `counter`.
    #[must_use]
    pub fn of(&self, counter: &str) -> Option<(TraceId, SystemTime)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(counter).copied()
    }
}

impl SpanProcessor for Exemplars {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        // The counter of claims is that of the default set.
        let is_named_set = span
            .attributes
            .iter()
            .any(|it| it.key.as_str() == "set" && it.value.as_str() != "default");
        if span.span_context.is_sampled()
            && !is_named_set
            && let Some((_, counter)) = SPAN_COUNTERS.iter().find(|(name, _)| span.name == *name)
        {
            let exemplar = (span.span_context.trace_id(), span.start_time);
            self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(counter, exemplar);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}
