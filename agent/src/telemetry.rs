//! Logging, tracing and metrics export, configured by `[telemetry]` in `agent.toml` and OpenTelemetry's environment
//! variables.
//!
//! Logs go to standard error. Traces, metrics and logs also go to an OTLP receiver, if one is configured. Traces of
//! recent changes are kept in the [`trace_buffer`]. The metrics are defined in [`crate::metrics`].

pub(crate) mod event_logger;
mod exemplars;
mod log_buffer;
mod log_escaping;
pub(crate) mod peak_gauge;
pub(crate) mod propagate;
mod sampler;
pub mod stderr;
pub(crate) mod trace_buffer;
pub(crate) mod vip_list;

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, IsTerminal};
use std::time::Duration;

use lvsmesh_common::otlp::{Endpoint, Exports, InvalidEnvVar, Signal};
use lvsmesh_core::error_chain::chain;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;
use opentelemetry::metrics::MeterProvider as _;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_sdk::logs::SdkLoggerProvider;
use opentelemetry_sdk::metrics::{Instrument, SdkMeterProvider, Stream};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use sampler::RecordingSampler;
use trace_buffer::TraceBuffer;

use crate::config::{LogFormat, Telemetry as Config};
pub(crate) use exemplars::Exemplars;
pub(crate) use log_buffer::LogBuffer;

/// Maximum time for flushing the exporters at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Cardinality limit of one metric over OTLP. At about 90 bytes per series, this fits the 4 MiB message limit of
/// receivers.
pub(crate) const MAX_SERIES: usize = 32_768;
/// The SDK's default cardinality limit.
const DEFAULT_MAX_SERIES: usize = 2000;

/// Why logging or exporting cannot start.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The log filter directives are invalid. Loading the configuration already checks them.
    #[error("invalid telemetry.log")]
    Directives(#[from] tracing_subscriber::filter::ParseError),
    /// The `OTEL_*` environment variables have unsupported values.
    #[error("invalid OTEL_* environment settings")]
    Environment(#[from] InvalidEnvVar),
    /// An exporter cannot be created.
    #[error("cannot export to {endpoint}")]
    Exporter { endpoint: Endpoint, source: Box<dyn Error + Send + Sync> },
    /// A global `tracing` subscriber is already set.
    #[error("logging is already initialized")]
    Twice(#[from] tracing_subscriber::util::TryInitError),
}

/// The logging setup and the exporters. Shutting down flushes pending data.
#[derive(Debug)]
pub struct Telemetry {
    traces: SdkTracerProvider,
    metrics: Option<SdkMeterProvider>,
    logs: Option<SdkLoggerProvider>,
    exports: Exports,
    pub(crate) exports_traces: bool,
    pub(crate) log_filter: LogFilter,
    /// The buffered traces of recent changes.
    pub(crate) trace_buffer: TraceBuffer,
    /// The exported traces that metrics link to as exemplars.
    pub(crate) exemplars: Exemplars,
    pub(crate) log_buffer: LogBuffer,
}

/// Handle for changing the log filter at run time.
#[derive(Clone, Debug)]
pub struct LogFilter(reload::Handle<EnvFilter, Registry>);

impl LogFilter {
    /// Replaces the log filter directives.
    ///
    /// # Errors
    ///
    /// If the directives are invalid, or logging has shut down.
    pub fn replace(&self, directives: &str) -> Result<(), Box<dyn Error>> {
        self.0.reload(EnvFilter::try_new(directives)?)?;
        Ok(())
    }
}

impl Telemetry {
    /// Starts logging to `writer`, and exporting if a receiver is configured. All exported data names the node's
    /// `fleet`. Call this once, inside the Tokio runtime that the exporters will use.
    ///
    /// # Errors
    ///
    /// If the configuration cannot be used, or logging was started before.
    pub fn start_in_fleet(
        config: &Config,
        fleet: Option<String>,
        node: &str,
        writer: BoxMakeWriter,
    ) -> Result<Self, TelemetryError> {
        let (filter, handle) = reload::Layer::new(EnvFilter::try_new(&config.log)?);
        let (mut telemetry, exporter_errors) =
            Self::build_providers(config, resource_attributes(fleet, node), LogFilter(handle));
        let tracer = telemetry.tracer();
        let traces =
            tracing_opentelemetry::layer().with_tracer(tracer).with_filter(filter_fn(is_traced));
        let buffer_layer = fmt::layer()
            .with_writer(telemetry.log_buffer.clone())
            .with_ansi(false)
            .fmt_fields(log_escaping::EscapedFields);
        let mut log_layers = vec![log_layer(config.log_format, writer), buffer_layer.boxed()];
        if let Some(logs) = &telemetry.logs {
            let bridge =
                OpenTelemetryTracingBridge::new(logs).with_filter(filter_fn(is_lvsmesh_target));
            log_layers.push(bridge.boxed());
        }
        let log_layers = log_layers.with_filter(filter);
        tracing_subscriber::registry().with(log_layers).with(traces).try_init()?;
        // A variable may be invalid for all three signals.
        for error in exporter_errors.iter().map(|error| chain(error)).collect::<BTreeSet<_>>() {
            tracing::warn!(error, "cannot set up an OpenTelemetry exporter; continuing without it");
        }
        let warnings = telemetry.exports.environment.take_warnings();
        if telemetry.exports_traces || telemetry.metrics.is_some() || telemetry.logs.is_some() {
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        Ok(telemetry)
    }

    /// Builds the providers. Spans get IDs even without a receiver, so that a trace through this node stays connected.
    /// An exporter that cannot be created is skipped and its error returned, because telemetry must not prevent the
    /// agent from serving.
    fn build_providers(
        config: &Config,
        attributes: Vec<KeyValue>,
        log_filter: LogFilter,
    ) -> (Self, Vec<TelemetryError>) {
        let mut errors = Vec::new();
        let mut exports = Exports::new(|problem| tracing::warn!("{problem}"));
        let resource = exports.environment.resource(attributes);
        let spans = build_exporter(config, Signal::Traces, &mut errors, |it| exports.spans(it));
        let metrics =
            build_exporter(config, Signal::Metrics, &mut errors, |it| exports.metrics(it));
        let logs = build_exporter(config, Signal::Logs, &mut errors, |it| exports.logs(it));
        let exports_traces = spans.is_some();

        let trace_buffer = TraceBuffer::default();
        let exemplars = Exemplars::default();
        let mut traces = SdkTracerProvider::builder()
            .with_resource(resource.clone())
            .with_sampler(RecordingSampler(exports.environment.sampler()))
            .with_span_processor(trace_buffer.clone());
        if let Some(processor) = spans {
            traces = traces.with_span_processor(processor).with_span_processor(exemplars.clone());
        }
        let metrics = metrics.map(|reader| {
            let metrics = SdkMeterProvider::builder().with_resource(resource.clone());
            let real_servers = config.real_servers;
            let metrics = metrics.with_reader(reader);
            metrics
                .with_view(move |it: &Instrument| real_server_metrics_view(it, real_servers))
                .build()
        });
        let logs = logs.map(|processor| {
            let logs = SdkLoggerProvider::builder().with_resource(resource.clone());
            logs.with_log_processor(processor).build()
        });
        let (traces, log_buffer) = (traces.build(), LogBuffer::default());
        let telemetry = Self {
            traces,
            metrics,
            logs,
            exports,
            exports_traces,
            log_filter,
            trace_buffer,
            exemplars,
            log_buffer,
        };
        (telemetry, errors)
    }

    /// Returns a tracer, which can also record spans retroactively.
    #[must_use]
    pub(crate) fn tracer(&self) -> SdkTracer {
        self.traces.tracer("lvs-agent")
    }

    /// Returns the meter for registering instruments, or `None` without an OTLP receiver.
    #[must_use]
    pub(crate) fn meter(&self) -> Option<Meter> {
        self.metrics.as_ref().map(|provider| provider.meter("lvs-agent"))
    }

    /// Flushes the exporters for at most two seconds.
    pub async fn shut_down(self) {
        let encode = tokio::task::spawn_blocking(move || {
            let spans = self.traces.shutdown_with_timeout(FLUSH_TIMEOUT);
            let metrics =
                self.metrics.map_or(Ok(()), |metrics| metrics.shutdown_with_timeout(FLUSH_TIMEOUT));
            let logs = self.logs.map_or(Ok(()), |logs| logs.shutdown_with_timeout(FLUSH_TIMEOUT));
            spans.and(metrics).and(logs)
        });
        let flush = async {
            let result = encode.await;
            self.exports.close().await;
            result
        };
        match tokio::time::timeout(FLUSH_TIMEOUT, flush).await {
            Ok(Ok(Ok(()))) => {}
            Ok(Ok(Err(error))) => {
                tracing::debug!(%error, "cannot flush the last traces or metrics");
            }
            Ok(Err(error)) => tracing::debug!(%error, "the exporters panicked"),
            Err(_) => tracing::debug!("timed out flushing traces to the OTLP receiver"),
        }
    }
}

/// Builds the exporter for `signal`, if it has a receiver. On failure, adds the error to `errors`.
fn build_exporter<T, E: Into<Box<dyn Error + Send + Sync>>>(
    config: &Config,
    signal: Signal,
    errors: &mut Vec<TelemetryError>,
    build: impl FnOnce(&Endpoint) -> Result<T, E>,
) -> Option<T> {
    let endpoint =
        Endpoint::find(signal, config.otlp_endpoint.as_deref(), |name| std::env::var(name).ok());
    let endpoint = endpoint.map_err(|error| errors.push(error.into())).ok()??;
    match build(&endpoint) {
        Ok(exporter) => Some(exporter),
        Err(error) => {
            errors.push(TelemetryError::Exporter { endpoint, source: error.into() });
            None
        }
    }
}

/// Returns the default attributes of this agent's OpenTelemetry resource.
fn resource_attributes(fleet: Option<String>, node: &str) -> Vec<KeyValue> {
    let mut defaults = vec![
        KeyValue::new("service.name", "lvs-agent"),
        KeyValue::new("service.instance.id", node.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    let host = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    defaults.extend(host.map(|host| KeyValue::new("host.name", host)));
    defaults.extend(fleet.map(|fleet| KeyValue::new("service.namespace", fleet)));
    defaults
}

/// Raises the cardinality limit of metrics with one or two series per real server. Other metrics keep the default,
/// because the SDK preallocates memory for the whole limit.
fn real_server_metrics_view(instrument: &Instrument, real_servers: usize) -> Option<Stream> {
    let limit = match instrument.name().strip_prefix("lvsmesh.real_server.")? {
        "up" => MAX_SERIES,
        _ => real_servers.saturating_mul(2).clamp(DEFAULT_MAX_SERIES, MAX_SERIES),
    };
    Stream::builder().with_cardinality_limit(limit).build().ok()
}

/// Whether a span or event is exported in traces. Only lvsmesh's own are, because those of the HTTP/2 client would
/// cause further spans with every export.
fn is_traced(metadata: &Metadata<'_>) -> bool {
    is_lvsmesh_target(metadata) && *metadata.level() <= Level::INFO
}

fn is_lvsmesh_target(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("lvsmesh") || metadata.target().starts_with("lvs_agent")
}

fn log_layer<S>(format: LogFormat, writer: BoxMakeWriter) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let layer = fmt::layer().with_writer(writer).with_ansi(io::stderr().is_terminal());
    match format {
        LogFormat::Text => layer.fmt_fields(log_escaping::EscapedFields).boxed(),
        LogFormat::Json => layer.json().boxed(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::metrics::Temporality;
    use opentelemetry_sdk::metrics::data::{AggregatedMetrics, MetricData, ResourceMetrics};
    use opentelemetry_sdk::metrics::exporter::PushMetricExporter;

    use super::*;

    /// Exporter that records the number of series of each metric.
    #[derive(Clone, Debug, Default)]
    struct SeriesCounter(Arc<Mutex<Vec<(String, usize)>>>);

    impl PushMetricExporter for SeriesCounter {
        async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
            for metric in metrics.scope_metrics().flat_map(|scope| scope.metrics()) {
                if let AggregatedMetrics::F64(MetricData::Gauge(gauge)) = metric.data() {
                    let count = gauge.data_points().count();
                    self.0.lock().unwrap().push((metric.name().to_owned(), count));
                }
            }
            Ok(())
        }

        fn force_flush(&self) -> OTelSdkResult {
            Ok(())
        }

        fn shutdown_with_timeout(&self, _timeout: Duration) -> OTelSdkResult {
            Ok(())
        }

        fn temporality(&self) -> Temporality {
            Temporality::Cumulative
        }
    }

    #[test]
    fn real_server_metrics_have_a_higher_cardinality_limit() {
        let series_counts = SeriesCounter::default();
        let provider = SdkMeterProvider::builder()
            .with_periodic_exporter(series_counts.clone())
            .with_view(|instrument: &Instrument| real_server_metrics_view(instrument, 1400))
            .build();
        let meter = provider.meter("lvs-agent");
        for name in ["lvsmesh.real_server.up", "lvsmesh.real_server.packets", "lvsmesh.node.ready"]
        {
            let gauge = meter.f64_observable_gauge(name).with_callback(|observer| {
                for port in 0..3000 {
                    observer.observe(1.0, &[KeyValue::new("port", port)]);
                }
            });
            let _ = gauge.build();
        }
        provider.force_flush().unwrap();
        let mut series_counts = series_counts.0.lock().unwrap().clone();
        series_counts.sort();
        // The SDK adds one overflow series for everything beyond the limit.
        let expected = [
            ("lvsmesh.node.ready", 2001),
            ("lvsmesh.real_server.packets", 2801),
            ("lvsmesh.real_server.up", 3000),
        ];
        assert_eq!(series_counts, expected.map(|(name, count)| (name.to_owned(), count)));
    }
}
