//! OpenTelemetry tracing, with one span for the whole command.
//!
//! If `OTEL_EXPORTER_OTLP_ENDPOINT` is set, the span is exported there and agents continue its trace. If `TRACEPARENT`
//! is set, the span is a child of that trace. Otherwise lvsctl does not trace, and agents start their own traces.

use std::collections::HashMap;
use std::time::Duration;

use lvsmesh_common::otlp::{Endpoint, Exports, Problem, ProblemKind, Signal};
use opentelemetry::KeyValue;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tonic::metadata::{MetadataMap, MetadataValue};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::error::Failure;
use crate::output::print_stderr;

const TRACEPARENT_ENV: &str = "TRACEPARENT";
const TRACEPARENT_HEADER: &str = "traceparent";
/// Maximum time to flush spans, so that a slow or unreachable collector does not delay the operator.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Tracing state of the process. Call `shut_down` to flush pending spans.
#[derive(Debug, Default)]
pub(crate) struct Telemetry {
    tracing: Option<(SdkTracerProvider, Exports)>,
    traceparent: Option<String>,
}

/// Starts tracing if the environment enables it. Call it once, inside the runtime.
pub(crate) fn start() -> Result<Telemetry, Failure> {
    let env_var = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let traceparent = env_var(TRACEPARENT_ENV);
    let endpoint = Endpoint::find(Signal::Traces, None, env_var)
        .map_err(|error| Failure::failed(format!("cannot export traces: {error}")))?;
    if endpoint.is_none() && traceparent.is_none() {
        return Ok(Telemetry { tracing: None, traceparent });
    }
    let mut exports = Exports::new(report_problem);
    let resource = exports.environment.resource(vec![
        KeyValue::new("service.name", "lvsctl"),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ]);
    let sampler = exports.environment.sampler();
    let mut traces = SdkTracerProvider::builder().with_resource(resource).with_sampler(sampler);
    if let Some(endpoint) = endpoint {
        let processor = exports
            .spans(&endpoint)
            .map_err(|error| Failure::failed(format!("cannot export to {endpoint}: {error}")))?;
        traces = traces.with_span_processor(processor);
    }
    for warning in exports.environment.take_warnings() {
        print_stderr(&format!("warning: {warning}"));
    }
    let traces = traces.build();
    let layer = tracing_opentelemetry::layer()
        .with_tracer(traces.tracer("lvsctl"))
        // Exclude the exporter's own HTTP/2 spans, because exporting them would create more spans.
        .with_filter(filter_fn(|metadata| metadata.target().starts_with("lvsmesh")));
    tracing_subscriber::registry()
        .with(layer)
        .try_init()
        .map_err(|error| Failure::failed(format!("cannot start tracing: {error}")))?;
    Ok(Telemetry { tracing: Some((traces, exports)), traceparent })
}

/// An unreachable collector is not worth reporting to the operator.
fn report_problem(problem: &Problem) {
    if problem.kind == ProblemKind::PartialSuccess {
        print_stderr(&format!("warning: {problem}"));
    }
}

impl Telemetry {
    /// Makes `span` a child of the `TRACEPARENT` span. Call it before `span` is first entered.
    pub(crate) fn set_span_parent(&self, span: &Span) {
        if let Some(parent) = &self.traceparent {
            let carrier = HashMap::from([(TRACEPARENT_HEADER.to_owned(), parent.clone())]);
            // Fails only without an OpenTelemetry layer, when there is no trace to join.
            let _ = span.set_parent(TraceContextPropagator::new().extract(&carrier));
        }
    }

    /// Flushes pending spans.
    pub(crate) async fn shut_down(self) {
        let Some((traces, exports)) = self.tracing else { return };
        let flush = async {
            let encode = move || traces.shutdown_with_timeout(FLUSH_TIMEOUT);
            drop(tokio::task::spawn_blocking(encode).await);
            exports.close().await;
        };
        drop(tokio::time::timeout(FLUSH_TIMEOUT, flush).await);
    }
}

/// Adds the current span's context to the metadata of an outgoing request.
pub(crate) fn inject_trace_context(metadata: &mut MetadataMap) {
    let mut carrier = HashMap::new();
    TraceContextPropagator::new().inject_context(&Span::current().context(), &mut carrier);
    let value =
        carrier.remove(TRACEPARENT_HEADER).and_then(|value| MetadataValue::try_from(value).ok());
    if let Some(value) = value {
        metadata.insert(TRACEPARENT_HEADER, value);
    }
}
