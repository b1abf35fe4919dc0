//! Connects the SDK's processors and readers to the backlogs.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use opentelemetry::{Context, InstrumentationScope};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::metric::Data;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::logs::tonic::group_logs_by_resource_and_scope;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::logs::{
    BatchLogProcessor, LogBatch, LogExporter, LogProcessor, SdkLogRecord,
};
use opentelemetry_sdk::metrics::data::ResourceMetrics;
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::metrics::{PeriodicReader, Temporality};
use opentelemetry_sdk::trace::{BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor};
use opentelemetry_sdk::{Resource, logs, trace};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::backlog::{Backlog, Problem};
use super::clear_text::{redact_logs, redact_spans};
use super::client::{Client, gzip};
use super::{Endpoint, Environment, Signal};

type SetupError = Box<dyn Error + Send + Sync>;

/// The tasks that export this process's signals. Its methods must be called inside the Tokio runtime, and fail if the
/// endpoint or a TLS file is unusable.
#[derive(Debug)]
pub struct Exports {
    pub environment: Environment,
    report: fn(&Problem),
    is_closing: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Exports {
    #[must_use]
    pub fn new(report: fn(&Problem)) -> Self {
        let environment = Environment::of_process();
        Self { environment, report, is_closing: watch::Sender::default(), tasks: JoinSet::new() }
    }

    /// Returns a processor that exports the sampled spans.
    pub fn spans(&mut self, endpoint: &Endpoint) -> Result<impl SpanProcessor + use<>, SetupError> {
        let exporter = self.start(endpoint, Signal::Traces)?;
        let size = self.environment.queue_size("OTEL_BSP_MAX_QUEUE_SIZE");
        let config = trace::BatchConfigBuilder::default().with_max_queue_size(size).build();
        Ok(CountingQueue::new(exporter, size, |exporter| {
            BatchSpanProcessor::builder(exporter).with_batch_config(config).build()
        }))
    }

    pub fn logs(&mut self, endpoint: &Endpoint) -> Result<impl LogProcessor + use<>, SetupError> {
        let exporter = self.start(endpoint, Signal::Logs)?;
        let size = self.environment.queue_size("OTEL_BLRP_MAX_QUEUE_SIZE");
        let config = logs::BatchConfigBuilder::default().with_max_queue_size(size).build();
        Ok(CountingQueue::new(exporter, size, |exporter| {
            BatchLogProcessor::builder(exporter).with_batch_config(config).build()
        }))
    }

    pub fn metrics(
        &mut self,
        endpoint: &Endpoint,
    ) -> Result<PeriodicReader<impl PushMetricExporter + use<>>, SetupError> {
        let exporter = self.start(endpoint, Signal::Metrics)?;
        let interval = self.environment.metric_interval().unwrap_or(Duration::from_mins(1));
        Ok(PeriodicReader::builder(exporter).with_interval(interval).build())
    }

    fn start(&mut self, endpoint: &Endpoint, signal: Signal) -> Result<Exporter, SetupError> {
        self.environment.check_sdk_disabled();
        let client = Client::new(endpoint, signal, &mut self.environment)?;
        let (compresses, uses_tls) = (client.needs_compressed_body(), client.uses_tls);
        let temporality = (signal == Signal::Metrics).then(|| self.environment.temporality());
        let is_superseded = temporality == Some(Temporality::Cumulative);
        let (backlog, task) =
            Backlog::new(signal, is_superseded, client, self.is_closing.subscribe(), self.report);
        self.tasks.spawn(task);
        Ok(Exporter {
            backlog,
            compresses,
            uses_tls,
            queued: Arc::default(),
            resource: ResourceAttributesWithSchema::default(),
            temporality: temporality.unwrap_or_default(),
        })
    }

    /// Sends what remains, with only a few quick retries. Call it after the providers have shut down, and with a
    /// timeout.
    pub async fn close(mut self) {
        self.is_closing.send_replace(true);
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Encodes the batches of one signal, and adds them to its backlog.
#[derive(Debug)]
struct Exporter {
    backlog: Backlog,
    compresses: bool,
    uses_tls: bool,
    /// The number of items in the [`CountingQueue`].
    queued: Arc<AtomicUsize>,
    resource: ResourceAttributesWithSchema,
    temporality: Temporality,
}

impl Exporter {
    fn push(&self, request: &impl prost::Message, items: usize) -> OTelSdkResult {
        let mut body = request.encode_to_vec();
        if self.compresses {
            body = gzip(&body).map_err(|error| OTelSdkError::InternalFailure(error.to_string()))?;
        }
        self.backlog.push(body, items);
        Ok(())
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let items = batch.len();
        self.queued.fetch_sub(items, Ordering::Relaxed);
        let mut resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        if !self.uses_tls {
            redact_spans(&mut resource_spans);
        }
        self.push(&ExportTraceServiceRequest { resource_spans }, items)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.into();
    }
}

impl LogExporter for Exporter {
    async fn export(&self, batch: LogBatch<'_>) -> OTelSdkResult {
        let items = batch.iter().count();
        self.queued.fetch_sub(items, Ordering::Relaxed);
        let mut resource_logs = group_logs_by_resource_and_scope(&batch, &self.resource);
        if !self.uses_tls {
            redact_logs(&mut resource_logs);
        }
        self.push(&ExportLogsServiceRequest { resource_logs }, items)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.into();
    }
}

impl PushMetricExporter for Exporter {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        let request = ExportMetricsServiceRequest::from(metrics);
        let scopes = request.resource_metrics.iter().flat_map(|it| &it.scope_metrics);
        let data = scopes.flat_map(|it| &it.metrics).filter_map(|it| it.data.as_ref());
        self.push(&request, data.map(count_data_points).sum())
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }

    fn temporality(&self) -> Temporality {
        self.temporality
    }
}

fn count_data_points(data: &Data) -> usize {
    match data {
        Data::Gauge(it) => it.data_points.len(),
        Data::Sum(it) => it.data_points.len(),
        Data::Histogram(it) => it.data_points.len(),
        Data::ExponentialHistogram(it) => it.data_points.len(),
        Data::Summary(it) => it.data_points.len(),
    }
}

/// Wraps a batch processor, and drops what its queue has no room for, because the SDK does not count such items.
#[derive(Debug)]
struct CountingQueue<P> {
    processor: P,
    capacity: usize,
    queued: Arc<AtomicUsize>,
    backlog: Backlog,
}

impl<P> CountingQueue<P> {
    fn new(exporter: Exporter, capacity: usize, build: impl FnOnce(Exporter) -> P) -> Self {
        let (queued, backlog) = (Arc::clone(&exporter.queued), exporter.backlog.clone());
        Self { processor: build(exporter), capacity, queued, backlog }
    }

    /// Reserves room for one item, or counts it as dropped. Takes no lock, because the lease thread logs.
    fn admit(&self) -> bool {
        let has_room = self.queued.fetch_add(1, Ordering::Relaxed) < self.capacity;
        if !has_room {
            self.queued.fetch_sub(1, Ordering::Relaxed);
            self.backlog.count_overflow(1);
        }
        has_room
    }
}

impl SpanProcessor for CountingQueue<BatchSpanProcessor> {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    /// The SDK's batch processor would also export the spans that are recorded but not sampled.
    fn on_end(&self, span: SpanData) {
        if span.span_context.is_sampled() && self.admit() {
            self.processor.on_end(span);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.processor.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.processor.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.processor.set_resource(resource);
    }
}

impl LogProcessor for CountingQueue<BatchLogProcessor> {
    fn emit(&self, record: &mut SdkLogRecord, scope: &InstrumentationScope) {
        if self.admit() {
            self.processor.emit(record, scope);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.processor.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.processor.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.processor.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::logs::{Logger as _, LoggerProvider as _};

    use super::*;
    use crate::otlp::dropped_items;

    #[tokio::test]
    async fn delta_metrics_are_retried_for_longer_than_a_second() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let variable = ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE".into(), "delta".into());
        let environment = Environment::new([variable].into_iter());
        let mut exports = Exports { environment, ..Exports::new(|_| {}) };
        let exporter = exports.start(&Endpoint { endpoint, http: true }, Signal::Metrics).unwrap();
        exporter.backlog.push(vec![0], 1);
        // The fourth attempt is the first after a second.
        for _ in 0..5 {
            tokio::time::timeout(Duration::from_secs(20), listener.accept())
                .await
                .unwrap()
                .unwrap();
        }
    }

    #[tokio::test]
    async fn full_queue_counts_what_it_drops_until_a_batch_is_exported() {
        let endpoint = Endpoint { endpoint: "http://127.0.0.1:1".into(), http: false };
        let exporter = Exports::new(|_| {}).start(&endpoint, Signal::Logs).unwrap();
        let queue = CountingQueue::new(exporter, 2, |exporter| exporter);
        assert_eq!([(); 4].map(|()| queue.admit()), [true, true, false, false]);
        assert_eq!(dropped_items(Signal::Logs), 2);

        let provider = logs::SdkLoggerProvider::builder().build();
        let mut record = provider.logger("test").create_log_record();
        opentelemetry::logs::LogRecord::set_observed_timestamp(
            &mut record,
            std::time::SystemTime::now(),
        );
        let batch = [(&record, &InstrumentationScope::default())];
        LogExporter::export(&queue.processor, LogBatch::new(&batch)).await.unwrap();
        assert_eq!([(); 2].map(|()| queue.admit()), [true, false]);
    }
}
