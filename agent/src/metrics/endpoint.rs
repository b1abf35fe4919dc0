//! The page that Prometheus reads: `http://LISTEN.METRICS/metrics`, in OpenMetrics' text form, or in Prometheus' older one for who prefers that.

use std::net::SocketAddr;
use std::time::SystemTime;

use axum::extract::State;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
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
use tokio_util::sync::CancellationToken;

use super::{Kind, Sample, Sources, all};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Why there is no page.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on listen.metrics {address}")]
pub struct EndpointError {
    address: SocketAddr,
    #[source]
    source: std::io::Error,
}

/// The page's listener, bound.
#[derive(Debug)]
pub struct Endpoint {
    listener: TcpListener,
    address: SocketAddr,
}

impl Endpoint {
    /// Takes the address.
    ///
    /// # Errors
    ///
    /// If another program has it.
    pub async fn bind(address: SocketAddr) -> Result<Self, EndpointError> {
        let failed = |source| EndpointError { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self { listener, address })
    }

    /// Where it is.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves the page until `shutdown` is cancelled.
    pub async fn serve(self, sources: Sources, shutdown: CancellationToken) {
        let router = router(sources.clone()).merge(super::probes::router(sources));
        let stop = async move {
            shutdown.cancelled().await;
        };
        if let Err(error) = axum::serve(self.listener, router).with_graceful_shutdown(stop).await {
            tracing::error!(%error, "the metrics endpoint failed");
        }
    }
}

/// `/metrics`.
pub fn router(sources: Sources) -> Router {
    Router::new().route("/metrics", routing::get(render)).with_state(sources)
}

async fn render(State(sources): State<Sources>, headers: HeaderMap) -> Response {
    let accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let accepted = accepted.collect::<Vec<_>>().join(",");
    let older = prefers_prometheus(&accepted);
    // Scripts that ask for no form take the last word of a line for its value.
    let exemplars = !older && accepted.contains("application/openmetrics-text");
    let text = match encoded(Measures { sources, exemplars }).await {
        Ok(text) => text,
        Err(error) => {
            return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
        }
    };
    if older {
        ([(CONTENT_TYPE, PROMETHEUS)], prometheus(&text)).into_response()
    } else {
        ([(CONTENT_TYPE, OPEN_METRICS)], text).into_response()
    }
}

/// The page in OpenMetrics' text form; empty if it cannot be written.
pub async fn text(sources: &Sources) -> String {
    encoded(Measures { sources: sources.clone(), exemplars: false }).await.unwrap_or_default()
}

async fn encoded(measures: Measures) -> Result<String, std::fmt::Error> {
    measures.sources.count().await;
    let mut registry = Registry::with_prefix("lvsmesh");
    registry.register_collector(Box::new(measures));
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &registry)?;
    Ok(text)
}

/// Whether `Accept` names Prometheus' older form, and OpenMetrics' not or with less weight.
fn prefers_prometheus(accept: &str) -> bool {
    let weight = |wanted: &str| {
        let mut best = None;
        for range in accept.split(',') {
            let mut parts = range.split(';').map(str::trim);
            if parts.next().is_some_and(|name| name.eq_ignore_ascii_case(wanted)) {
                let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
                best = best.max(Some(thousandths(weight.unwrap_or(1.0))));
            }
        }
        best
    };
    weight("text/plain") > weight("application/openmetrics-text")
}

/// RFC 9110 §12.4.2 has three digits.
#[expect(clippy::cast_possible_truncation, reason = "clamped before")]
fn thousandths(weight: f32) -> i32 {
    (weight.clamp(0.0, 1.0) * 1000.0).round() as i32
}

/// Prometheus' text form 0.0.4 of a page in OpenMetrics': a counter is described by the name that its samples have, and there are neither units nor an end.
fn prometheus(page: &str) -> String {
    let mut text = String::with_capacity(page.len());
    let mut help = None;
    for line in page.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ');
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|described| described.split_once(' '))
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
struct Measures {
    sources: Sources,
    /// Whether counters name the trace of what they counted last.
    exemplars: bool,
}

impl Collector for Measures {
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
            let exemplar = self.sources.exemplars.of(measure.name).filter(|_| self.exemplars);
            let samples = (measure.read)(&self.sources);
            if let (Some(exemplar), [Sample { value, .. }]) = (exemplar, samples.as_slice()) {
                write_traced(family, *value, exemplar)?;
                continue;
            }
            for Sample { labels, value } in samples {
                if labels.is_empty() {
                    // A family would print an empty pair of braces.
                    write(&mut family, kind, value)?;
                } else {
                    write(&mut family.encode_family(&labels)?, kind, value)?;
                }
            }
        }
        Ok(())
    }
}

fn write(metric: &mut MetricEncoder<'_>, kind: Kind, value: f64) -> Result<(), std::fmt::Error> {
    match kind {
        Kind::Gauge => metric.encode_gauge(&value),
        Kind::Counter => metric.encode_counter::<NoLabelSet, f64, u64>(&value, None),
    }
}

/// A counter whose last step is in that trace.
fn write_traced(
    metric: MetricEncoder<'_>,
    value: f64,
    (trace, at): (TraceId, SystemTime),
) -> Result<(), std::fmt::Error> {
    let counter = CounterWithExemplar::<Vec<(&str, String)>, f64>::default();
    counter.inc_by(value - 1.0, None, None);
    counter.inc_by(1.0, Some(vec![("trace_id", trace.to_string())]), Some(at));
    counter.encode(metric)
}

// Names of earlier releases.
#[doc(hidden)]
pub use {Endpoint as Page, EndpointError as PageError};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_gets_the_form_that_it_reads() {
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
    fn the_older_form_names_counters_as_their_samples() {
        let page = "# HELP a_seconds Left.\n# TYPE a_seconds gauge\n# UNIT a_seconds seconds\na_seconds 0.5\n\
                    # HELP b Sent.\n# TYPE b counter\nb_total{to=\"# x\"} 3\n# EOF\n";
        assert_eq!(
            prometheus(page),
            "# HELP a_seconds Left.\n# TYPE a_seconds gauge\na_seconds 0.5\n\
             # HELP b_total Sent.\n# TYPE b_total counter\nb_total{to=\"# x\"} 3\n"
        );
    }
}
