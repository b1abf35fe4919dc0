//! What the agent says about itself: log lines, traces, metrics.
//!
//! *In*: `[telemetry]` of `agent.toml`, and OpenTelemetry's environment variables. *Out*: log lines on standard error; traces, metrics and the same lines to an
//! OTLP receiver, if there is one; traces of the last changes also into this agent's [memory]. Which metrics there are is in [`crate::metrics`].

mod exemplars;
mod log_buffer;
mod log_escaping;
pub mod peak_gauge;
pub mod propagate;
mod sampler;
pub mod stderr;
pub mod trace_buffer;

use std::error::Error;
use std::io::{self, IsTerminal};
use std::time::Duration;

use lvsmesh_common::otlp::{Endpoint, Signal, Unusable};
use lvsmesh_kernel::chain;
use opentelemetry::KeyValue;
use opentelemetry::metrics::Meter;
use opentelemetry::metrics::MeterProvider as _;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_sdk::Resource;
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
pub use exemplars::Exemplars;
pub use log_buffer::LogBuffer;

// Paths of earlier releases.
#[doc(hidden)]
pub use {crate::metrics, crate::metrics::endpoint as page, trace_buffer as memory};

/// A receiver that takes longer over a batch loses it.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// What is still to be sent when the agent stops may take this long.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// So many series of one metric are told apart over OTLP. Some 90 bytes each, they fit into the 4 MiB that receivers take as one message.
pub const MOST_SERIES: usize = 32_768;
/// The SDK's own limit.
const FEW_SERIES: usize = 2000;

/// Why logging or exporting cannot start.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The directives, which the configuration has checked.
    #[error("invalid telemetry.log")]
    Directives(#[from] tracing_subscriber::filter::ParseError),
    /// The environment asks for a way to a receiver that there is not.
    #[error("invalid OTEL_* environment settings")]
    Environment(#[from] Unusable),
    /// The exporter.
    #[error("cannot export to {endpoint}")]
    Exporter {
        endpoint: Endpoint,
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// There is a subscriber already.
    #[error("logging is already initialized")]
    Twice(#[from] tracing_subscriber::util::TryInitError),
}

/// The log, and the exporters. They send what is left when they are shut down.
#[derive(Debug)]
pub struct Telemetry {
    traces: SdkTracerProvider,
    metrics: Option<SdkMeterProvider>,
    logs: Option<SdkLoggerProvider>,
    log: LogFilter,
    memory: TraceBuffer,
    exemplars: Exemplars,
    recent: LogBuffer,
}

/// What is logged; can be replaced while the agent runs.
#[derive(Clone, Debug)]
pub struct LogFilter(reload::Handle<EnvFilter, Registry>);

impl LogFilter {
    /// Logs by other directives from now on.
    ///
    /// # Errors
    ///
    /// If they are none, or logging has ended.
    pub fn replace(&self, directives: &str) -> Result<(), Box<dyn Error>> {
        self.0.reload(EnvFilter::try_new(directives)?)?;
        Ok(())
    }
}

impl Telemetry {
    /// Starts logging, and exporting if there is a receiver. To be called once, inside the tokio runtime that the exporter will use.
    ///
    /// # Errors
    ///
    /// If the configuration cannot be used, or logging was started before.
    pub fn start(config: &Config, node: &str) -> Result<Self, TelemetryError> {
        Self::start_with(config, node, BoxMakeWriter::new(io::stderr))
    }

    /// As [`Self::start`], with log lines going to that writer.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub fn start_with(
        config: &Config,
        node: &str,
        writer: BoxMakeWriter,
    ) -> Result<Self, TelemetryError> {
        let (filter, handle) = reload::Layer::new(EnvFilter::try_new(&config.log)?);
        let (telemetry, unusable) = Self::exporters(config, node, LogFilter(handle));
        let tracer = telemetry.tracer();
        let traces =
            tracing_opentelemetry::layer().with_tracer(tracer).with_filter(filter_fn(ours));
        let recent = fmt::layer()
            .with_writer(telemetry.recent.clone())
            .with_ansi(false)
            .fmt_fields(log_escaping::OneLine);
        let mut lines = vec![log(config.log_format, writer), recent.boxed()];
        if let Some(logs) = &telemetry.logs {
            let bridge = OpenTelemetryTracingBridge::new(logs).with_filter(filter_fn(of_ours));
            lines.push(bridge.boxed());
        }
        let lines = lines.with_filter(filter);
        tracing_subscriber::registry().with(lines).with(traces).try_init()?;
        for error in unusable {
            tracing::warn!(
                error = chain(&error),
                "cannot set up an OpenTelemetry exporter; continuing without it"
            );
        }
        Ok(telemetry)
    }

    /// Without a receiver spans still get ids, so that a trace which passes through this node is not cut in two.
    /// An exporter that cannot be made is left out, and returned as an error: telemetry is no reason not to serve.
    fn exporters(config: &Config, node: &str, log: LogFilter) -> (Self, Vec<TelemetryError>) {
        let resource = resource(node);
        let mut unusable = Vec::new();
        let spans =
            exporter(config, Signal::Traces, &mut unusable, |way| way.spans(EXPORT_TIMEOUT));
        let metrics =
            exporter(config, Signal::Metrics, &mut unusable, |way| way.metrics(EXPORT_TIMEOUT));
        let logs = exporter(config, Signal::Logs, &mut unusable, |way| way.logs(EXPORT_TIMEOUT));

        let memory = TraceBuffer::default();
        let exemplars = Exemplars::default();
        let mut traces = SdkTracerProvider::builder()
            .with_resource(resource.clone())
            .with_sampler(RecordingSampler::of(|name| std::env::var(name).ok()))
            .with_span_processor(memory.clone());
        if let Some(exporter) = spans {
            traces = traces.with_batch_exporter(exporter).with_span_processor(exemplars.clone());
        }
        let metrics = metrics.map(|exporter| {
            let metrics = SdkMeterProvider::builder().with_resource(resource.clone());
            let real_servers = config.real_servers;
            let metrics = metrics.with_periodic_exporter(exporter);
            metrics.with_view(move |it: &Instrument| many_series(it, real_servers)).build()
        });
        let logs = logs.map(|exporter| {
            let logs = SdkLoggerProvider::builder().with_resource(resource.clone());
            logs.with_batch_exporter(exporter).build()
        });
        let (traces, recent) = (traces.build(), LogBuffer::default());
        (Self { traces, metrics, logs, log, memory, exemplars, recent }, unusable)
    }

    /// What is logged.
    #[must_use]
    pub fn log(&self) -> LogFilter {
        self.log.clone()
    }

    /// Makes spans, also of what is over already.
    #[must_use]
    pub fn tracer(&self) -> SdkTracer {
        self.traces.tracer("lvs-agent")
    }

    /// Traces that a receiver has, for metrics to point at.
    #[must_use]
    pub fn exemplars(&self) -> Exemplars {
        self.exemplars.clone()
    }

    /// The last changes.
    #[must_use]
    pub fn memory(&self) -> TraceBuffer {
        self.memory.clone()
    }

    /// Its last lines.
    #[must_use]
    pub fn recent(&self) -> LogBuffer {
        self.recent.clone()
    }

    /// Where instruments register; `None` without a receiver.
    #[must_use]
    pub fn meter(&self) -> Option<Meter> {
        self.metrics.as_ref().map(|provider| provider.meter("lvs-agent"))
    }

    /// Sends what is left, for two seconds at most. The exporters' threads need the runtime while they do, so they are waited for elsewhere.
    pub async fn shut_down(self) {
        let flush = tokio::task::spawn_blocking(move || {
            let spans = self.traces.shutdown_with_timeout(FLUSH_TIMEOUT);
            let metrics =
                self.metrics.map_or(Ok(()), |metrics| metrics.shutdown_with_timeout(FLUSH_TIMEOUT));
            let logs = self.logs.map_or(Ok(()), |logs| logs.shutdown_with_timeout(FLUSH_TIMEOUT));
            spans.and(metrics).and(logs)
        });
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

/// The exporter of one signal, if it has a receiver. If it cannot be made, the reason is added to `unusable`.
fn exporter<T, E: Into<Box<dyn Error + Send + Sync>>>(
    config: &Config,
    signal: Signal,
    unusable: &mut Vec<TelemetryError>,
    make: impl FnOnce(&Endpoint) -> Result<T, E>,
) -> Option<T> {
    let way =
        Endpoint::find(signal, config.otlp_endpoint.as_deref(), |name| std::env::var(name).ok());
    let way = way.map_err(|error| unusable.push(error.into())).ok()??;
    let made = make(&way);
    made.map_err(|error| {
        unusable.push(TelemetryError::Exporter { endpoint: way, source: error.into() });
    })
    .ok()
}

/// Who says all that. What `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` say counts.
fn resource(node: &str) -> Resource {
    let environment = Resource::builder().build();
    let mut own = vec![
        KeyValue::new("service.name", "lvs-agent"),
        KeyValue::new("service.instance.id", node.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    own.retain(|own| {
        // The SDK makes up a name where there is none.
        let said = environment.get(&own.key);
        said.is_none_or(|said| said.as_str().starts_with("unknown_service"))
    });
    Resource::builder().with_attributes(own).build()
}

/// For what has a series for each real server, or two. The SDK makes room for all of them at once, so the others keep its limit.
fn many_series(instrument: &Instrument, real_servers: usize) -> Option<Stream> {
    let most = match instrument.name().strip_prefix("lvsmesh.real_server.")? {
        "up" => MOST_SERIES,
        _ => real_servers.saturating_mul(2).clamp(FEW_SERIES, MOST_SERIES),
    };
    Stream::builder().with_cardinality_limit(most).build().ok()
}

/// Only spans and events of our own crates are exported. Those of the HTTP/2 client would cause further ones with every export.
fn ours(metadata: &Metadata<'_>) -> bool {
    of_ours(metadata) && *metadata.level() <= Level::INFO
}

fn of_ours(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("lvsmesh") || metadata.target().starts_with("lvs_agent")
}

fn log<S>(format: LogFormat, writer: BoxMakeWriter) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let layer = fmt::layer().with_writer(writer).with_ansi(io::stderr().is_terminal());
    match format {
        LogFormat::Text => layer.fmt_fields(log_escaping::OneLine).boxed(),
        LogFormat::Json => layer.json().boxed(),
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use LogBuffer as Recent;

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::metrics::Temporality;
    use opentelemetry_sdk::metrics::data::{AggregatedMetrics, MetricData, ResourceMetrics};
    use opentelemetry_sdk::metrics::exporter::PushMetricExporter;

    use super::*;

    /// Keeps how many series each metric has.
    #[derive(Clone, Debug, Default)]
    struct Counted(Arc<Mutex<Vec<(String, usize)>>>);

    impl PushMetricExporter for Counted {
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
    fn each_of_thousands_of_real_servers_has_its_series() {
        let counted = Counted::default();
        let provider = SdkMeterProvider::builder()
            .with_periodic_exporter(counted.clone())
            .with_view(|instrument: &Instrument| many_series(instrument, 1400))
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
        let mut counted = counted.0.lock().unwrap().clone();
        counted.sort();
        // One more for all that are beyond the limit.
        let expected = [
            ("lvsmesh.node.ready", 2001),
            ("lvsmesh.real_server.packets", 2801),
            ("lvsmesh.real_server.up", 3000),
        ];
        assert_eq!(counted, expected.map(|(name, count)| (name.to_owned(), count)));
    }
}
