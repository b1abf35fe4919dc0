//! Propagates W3C trace context (`traceparent`) through gRPC metadata and Raft log entries.
//!
//! `tracestate` is not propagated, because lvsmesh never sets it.

use std::collections::HashMap;

use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tonic::metadata::{MetadataMap, MetadataValue};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// The key in both HTTP headers and the propagator's carrier map.
const TRACEPARENT: &str = "traceparent";

/// The current span as a W3C `traceparent`; empty if there is no trace to continue.
#[must_use]
pub(crate) fn current_traceparent() -> String {
    to_traceparent(&Span::current().context())
}

pub(crate) fn to_traceparent(context: &Context) -> String {
    let mut carrier = HashMap::new();
    TraceContextPropagator::new().inject_context(context, &mut carrier);
    carrier.remove(TRACEPARENT).unwrap_or_default()
}

/// Returns a context with the span in `traceparent`, or without a span if that is empty or malformed.
pub(crate) fn to_context(traceparent: &str) -> Context {
    let carrier = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
    TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier)
}

/// Makes `span` a child of the possibly remote span in `traceparent`. Must be called before `span` is first entered. An
/// empty or malformed `traceparent` has no effect.
pub(crate) fn set_parent(span: &Span, traceparent: &str) {
    if traceparent.is_empty() {
        return;
    }
    let carrier = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
    let parent = TraceContextPropagator::new().extract(&carrier);
    // Fails only without an OpenTelemetry layer or for a filtered-out span. Then there is no trace to join.
    let _ = span.set_parent(parent);
}

/// Writes the current span's context into a request about to be sent.
pub(crate) fn inject(metadata: &mut MetadataMap) {
    // A traceparent consists of hex digits and dashes, so it is always a valid metadata value.
    if let Ok(value) = MetadataValue::try_from(current_traceparent())
        && !value.is_empty()
    {
        metadata.insert(TRACEPARENT, value);
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::{SpanContext, TraceContextExt, TracerProvider as _};
    use opentelemetry_sdk::trace::SdkTracerProvider;
    use tracing::info_span;
    use tracing_subscriber::prelude::*;

    use super::*;

    fn with_tracing<T>(test: impl FnOnce() -> T) -> T {
        let provider = SdkTracerProvider::builder().build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), test)
    }

    fn current_span_context() -> SpanContext {
        Span::current().context().span().span_context().clone()
    }

    #[test]
    fn a_call_continues_the_callers_trace() {
        with_tracing(|| {
            let mut metadata = MetadataMap::new();
            let caller = info_span!("caller").in_scope(|| {
                inject(&mut metadata);
                current_span_context()
            });
            let span = info_span!("callee");
            set_parent(&span, metadata.get(TRACEPARENT).unwrap().to_str().unwrap());
            let callee = span.in_scope(current_span_context);

            assert!(caller.is_valid());
            assert_eq!(callee.trace_id(), caller.trace_id());
            assert_ne!(callee.span_id(), caller.span_id());
        });
    }

    #[test]
    fn a_log_entry_continues_its_proposers_trace() {
        with_tracing(|| {
            let (text, proposer) = info_span!("raft.propose")
                .in_scope(|| (current_traceparent(), current_span_context()));
            let span = info_span!("raft.apply");
            set_parent(&span, &text);

            assert_eq!(text, format!("00-{}-{}-01", proposer.trace_id(), proposer.span_id()));
            assert_eq!(span.in_scope(current_span_context).trace_id(), proposer.trace_id());
        });
    }

    #[test]
    fn nothing_is_injected_without_a_trace() {
        let mut metadata = MetadataMap::new();
        inject(&mut metadata);
        assert!(metadata.is_empty());
        assert_eq!(current_traceparent(), "");
    }

    #[test]
    fn malformed_traceparent_starts_a_new_trace() {
        with_tracing(|| {
            for text in ["", "00-zz", "00-00000000000000000000000000000000-0000000000000000-01"] {
                let span = info_span!("callee");
                set_parent(&span, text);
                assert!(span.in_scope(current_span_context).is_valid(), "{text:?}");
            }
        });
    }
}
