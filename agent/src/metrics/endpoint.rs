//! The Prometheus endpoint, `/metrics` on `listen.metrics`. Serves the OpenMetrics text format, or the older Prometheus
//! text format if the client prefers it.

use std::sync::Arc;
use std::time::SystemTime;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Router, routing};
use opentelemetry::trace::TraceId;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeMetric as _, MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::exemplar::CounterWithExemplar;
use prometheus_client::registry::{Registry, Unit};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::{Kind, Sample, Sources, all};
use crate::transport::plain_http;

const OPEN_METRICS_CONTENT_TYPE: &str =
    "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Further scrapes wait, because the text of a large fleet takes megabytes.
const MAX_UNSENT_SCRAPES: usize = 4;
/// Up to this size, a response does not count, so that its slow reader delays nobody.
const MAX_SMALL_SCRAPE_LEN: usize = 256 << 10;

/// Serves the metrics and the health probes until `shutdown` is cancelled.
pub(crate) async fn serve(listener: TcpListener, sources: Sources, shutdown: CancellationToken) {
    let permits = Arc::new(Semaphore::new(MAX_UNSENT_SCRAPES));
    let router = router(sources.clone())
        .route_layer(from_fn_with_state(permits, limit_unsent_scrapes))
        .merge(super::probes::router(sources));
    shutdown.run_until_cancelled(plain_http::serve(listener, router)).await;
}

/// A response body that keeps its permit until the last byte has been written.
struct UnsentScrape {
    text: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for UnsentScrape {
    fn as_ref(&self) -> &[u8] {
        &self.text
    }
}

async fn limit_unsent_scrapes(
    State(permits): State<Arc<Semaphore>>,
    request: Request,
    next: Next,
) -> Response {
    let request = request.map(|_unread| Body::empty());
    let permit = permits.acquire_owned().await.ok();
    let (head, body) = next.run(request).await.into_parts();
    let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let permit = permit.filter(|_| text.len() > MAX_SMALL_SCRAPE_LEN);
    Response::from_parts(head, Bytes::from_owner(UnsentScrape { text, _permit: permit }).into())
}

/// Returns the router for `/metrics`.
pub(crate) fn router(sources: Sources) -> Router {
    Router::new().route("/metrics", routing::get(get_metrics)).with_state(sources)
}

async fn get_metrics(State(sources): State<Sources>, headers: HeaderMap) -> Response {
    let accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let accepted = accepted.collect::<Vec<_>>().join(",");
    let use_prometheus_format = prefers_prometheus(&accepted);
    // Send exemplars only on request, because scripts that specify no format take the last field of a line as its
    // value.
    let with_exemplars =
        !use_prometheus_format && accepted.contains("application/openmetrics-text");
    let text = match encode_metrics(MetricsCollector { sources, with_exemplars }).await {
        Ok(text) => text,
        Err(error) => {
            return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
        }
    };
    if use_prometheus_format {
        ([(CONTENT_TYPE, PROMETHEUS_CONTENT_TYPE)], to_prometheus_format(&text)).into_response()
    } else {
        ([(CONTENT_TYPE, OPEN_METRICS_CONTENT_TYPE)], text).into_response()
    }
}

/// Returns all metrics in the OpenMetrics text format, or an empty string if encoding fails.
pub(crate) async fn text(sources: &Sources) -> String {
    encode_metrics(MetricsCollector { sources: sources.clone(), with_exemplars: false })
        .await
        .unwrap_or_default()
}

async fn encode_metrics(collector: MetricsCollector) -> Result<String, std::fmt::Error> {
    collector.sources.refresh_traffic().await;
    let mut registry = Registry::with_prefix("lvsmesh");
    registry.register_collector(Box::new(collector));
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry)?;
    Ok(text)
}

/// Whether `Accept` gives the Prometheus text format a higher quality value than OpenMetrics.
fn prefers_prometheus(accept: &str) -> bool {
    let weight = |media_type: &str| {
        let mut best = None;
        for range in accept.split(',') {
            let mut parts = range.split(';').map(str::trim);
            if parts.next().is_some_and(|name| name.eq_ignore_ascii_case(media_type)) {
                let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
                best = best.max(Some(thousandths(weight.unwrap_or(1.0))));
            }
        }
        best
    };
    weight("text/plain") > weight("application/openmetrics-text")
}

/// Converts a quality value to thousandths, its precision in RFC 9110 §12.4.2.
#[expect(clippy::cast_possible_truncation, reason = "clamped before")]
fn thousandths(weight: f32) -> i32 {
    (weight.clamp(0.0, 1.0) * 1000.0).round() as i32
}

/// Converts OpenMetrics text to the Prometheus text format 0.0.4. There, a counter's metadata uses the `_total` name of
/// its samples, and `# UNIT` and `# EOF` do not exist.
fn to_prometheus_format(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = None;
    for line in open_metrics.lines() {
        if let Some(metadata) = line.strip_prefix("# HELP ") {
            help = metadata.split_once(' ');
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|metadata| metadata.split_once(' '))
        {
            let suffix = if kind == "counter" { "_total" } else { "" };
            if let Some((_, help)) = help.take() {
                text += &format!("# HELP {name}{suffix} {help}\n");
            }
            text += &format!("# TYPE {name}{suffix} {kind}\n");
        } else if !line.starts_with('#') {
            text += line;
            text.push('\n');
        }
    }
    text
}

#[derive(Debug)]
struct MetricsCollector {
    sources: Sources,
    /// Whether to attach trace exemplars to counters.
    with_exemplars: bool,
}

impl Collector for MetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        for measure in all() {
            let (name, kind) = (measure.name.replace('.', "_"), measure.kind);
            let unit = match measure.unit {
                "s" => Some(Unit::Seconds),
                "By" => Some(Unit::Bytes),
                _ => None,
            };
            let metric_type = match kind {
                Kind::Gauge => MetricType::Gauge,
                Kind::Counter => MetricType::Counter,
            };
            let mut family =
                encoder.encode_descriptor(&name, measure.help, unit.as_ref(), metric_type)?;
            let exemplar = self.sources.exemplars.of(measure.name).filter(|_| self.with_exemplars);
            let samples = (measure.read)(&self.sources);
            if let (Some(exemplar), [Sample { value, .. }]) = (exemplar, samples.as_slice()) {
                encode_counter_with_exemplar(family, *value, exemplar)?;
                continue;
            }
            for Sample { labels, value } in samples {
                if labels.is_empty() {
                    // Encoding a family without labels would print empty braces.
                    encode_value(&mut family, kind, value)?;
                } else {
                    encode_value(&mut family.encode_family(&labels)?, kind, value)?;
                }
            }
        }
        Ok(())
    }
}

fn encode_value(
    metric: &mut MetricEncoder<'_>,
    kind: Kind,
    value: f64,
) -> Result<(), std::fmt::Error> {
    match kind {
        Kind::Gauge => metric.encode_gauge(&value),
        Kind::Counter => metric.encode_counter::<NoLabelSet, f64, u64>(&value, None),
    }
}

/// Encodes a counter with the trace as the exemplar of its last increment.
fn encode_counter_with_exemplar(
    metric: MetricEncoder<'_>,
    value: f64,
    (trace, started_at): (TraceId, SystemTime),
) -> Result<(), std::fmt::Error> {
    let counter = CounterWithExemplar::<Vec<(&str, String)>, f64>::default();
    counter.inc_by(value - 1.0, None, None);
    counter.inc_by(1.0, Some(vec![("trace_id", trace.to_string())]), Some(started_at));
    counter.encode(metric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_header_selects_the_format() {
        #[rustfmt::skip]
        let cases = [
            ("", false),
            ("*/*", false),
            ("text/html, */*;q=0.1", false),
            ("text/plain", true),
            // Prometheus since 2.5, and before.
            ("application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1", false),
            ("application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.7,text/plain;version=0.0.4;q=0.3", true),
            // Prometheus 3 with `scrape_protocols: [PrometheusText0.0.4, OpenMetricsText1.0.0]`.
            ("text/plain;version=0.0.4;q=0.6,application/openmetrics-text;version=1.0.0;q=0.5,*/*;q=0.1", true),
        ];
        for (accept, expected) in cases {
            assert_eq!(prefers_prometheus(accept), expected, "{accept}");
        }
    }

    #[test]
    fn prometheus_format_adds_total_suffix_and_drops_unit_and_eof() {
        let open_metrics = "# HELP a_seconds Left.\n# TYPE a_seconds gauge\n# UNIT a_seconds seconds\na_seconds 0.5\n\
                    # HELP b Sent.\n# TYPE b counter\nb_total{to=\"# x\"} 3\n# EOF\n";
        assert_eq!(
            to_prometheus_format(open_metrics),
            "# HELP a_seconds Left.\n# TYPE a_seconds gauge\na_seconds 0.5\n\
             # HELP b_total Sent.\n# TYPE b_total counter\nb_total{to=\"# x\"} 3\n"
        );
    }

    #[test]
    fn scrape_waits_while_four_responses_of_over_256_kib_are_unsent() {
        use futures_util::FutureExt as _;
        use tower::ServiceExt as _;

        for (length, is_limited) in [(256 << 10, false), ((256 << 10) + 1, true)] {
            let permits = Arc::new(Semaphore::new(MAX_UNSENT_SCRAPES));
            let router = Router::new()
                .route("/", routing::get(async move || "x".repeat(length)))
                .route_layer(from_fn_with_state(permits, limit_unsent_scrapes));
            let scrape = || router.clone().oneshot(Request::new(Body::empty())).now_or_never();
            let unsent = [(); 4].map(|()| scrape().unwrap());
            assert_eq!(scrape().is_none(), is_limited);
            drop(unsent);
            assert!(scrape().is_some());
        }
    }
}
