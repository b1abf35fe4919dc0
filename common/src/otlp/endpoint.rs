//! Which receiver gets traces, metrics and logs, by an address of ours and OpenTelemetry's environment variables.

use std::fmt;

/// What is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Traces,
    Metrics,
    Logs,
}

impl Signal {
    /// As it stands in the names of environment variables.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Traces => "TRACES",
            Self::Metrics => "METRICS",
            Self::Logs => "LOGS",
        }
    }
}

/// How one signal gets to its receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// With HTTP the whole address, path included.
    pub endpoint: String,
    /// Otherwise gRPC.
    pub http: bool,
}

/// A value of the environment that names no way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{variable}={value}: {reason}")]
pub struct Unusable {
    variable: String,
    value: String,
    reason: &'static str,
}

/// The port of OTLP over HTTP.
const HTTP_PORT: &str = ":4318";

impl Endpoint {
    /// The way to the receiver at `given`, or else to the one that the environment names; `None` if this signal is not to be sent.
    ///
    /// # Errors
    ///
    /// If the environment asks for a protocol or an exporter that there is not.
    pub fn find(
        signal: Signal,
        given: Option<&str>,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, Unusable> {
        let var = |name: &str| environment(name).filter(|value| !value.trim().is_empty());
        let word = signal.word();
        if var("OTEL_SDK_DISABLED").is_some_and(|value| is(&value, "true")) {
            return Ok(None);
        }
        let variable = format!("OTEL_{word}_EXPORTER");
        match var(&variable) {
            Some(value) if is(&value, "none") => return Ok(None),
            Some(value) if !is(&value, "otlp") => {
                return Err(Unusable { variable, value, reason: "expected `otlp` or `none`" });
            }
            Some(_) | None => {}
        }
        // The address for one signal is used as it is; one for all gets a path for each over HTTP.
        let own = var(&format!("OTEL_EXPORTER_OTLP_{word}_ENDPOINT"));
        let (endpoint, whole) = match (given, own) {
            (Some(given), _) => (given.to_owned(), false),
            (None, Some(own)) => (own, true),
            (None, None) => match var("OTEL_EXPORTER_OTLP_ENDPOINT") {
                Some(common) => (common, false),
                None => return Ok(None),
            },
        };
        let protocol =
            [format!("OTEL_EXPORTER_OTLP_{word}_PROTOCOL"), "OTEL_EXPORTER_OTLP_PROTOCOL".into()]
                .into_iter()
                .find_map(|variable| var(&variable).map(|value| (variable, value)));
        let http = match protocol {
            None => authority(&endpoint).ends_with(HTTP_PORT),
            Some((_, value)) if is(&value, "grpc") => false,
            Some((_, value)) if is(&value, "http/protobuf") => true,
            Some((variable, value)) => {
                let reason = "there are `grpc` and `http/protobuf`";
                return Err(Unusable { variable, value, reason });
            }
        };
        let endpoint = if http && !whole {
            format!("{}/v1/{}", endpoint.trim_end_matches('/'), word.to_ascii_lowercase())
        } else {
            endpoint
        };
        Ok(Some(Self { endpoint, http }))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.endpoint)
    }
}

/// OpenTelemetry's values are not case-sensitive.
fn is(value: &str, word: &str) -> bool {
    value.trim().eq_ignore_ascii_case(word)
}

/// Host and port of an address.
fn authority(endpoint: &str) -> &str {
    let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    rest.split('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Environment<'a> = &'a [(&'a str, &'a str)];

    fn find(given: Option<&str>, environment: Environment<'_>) -> [String; 3] {
        let var = |name: &str| {
            let found = environment.iter().find(|(set, _)| *set == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        [Signal::Traces, Signal::Metrics, Signal::Logs].map(|signal| {
            match Endpoint::find(signal, given, var) {
                Ok(None) => String::new(),
                Ok(Some(way)) => format!("{} {way}", if way.http { "http" } else { "grpc" }),
                Err(error) => error.to_string(),
            }
        })
    }

    #[test]
    fn each_signal_finds_its_receiver() {
        const ALL: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
        const PROTOCOL: &str = "OTEL_EXPORTER_OTLP_PROTOCOL";
        let ours = Some("http://ours:4317");
        #[rustfmt::skip]
        let cases: [(Option<&str>, Environment<'_>, [&str; 3]); 10] = [
            (None, &[], [""; 3]),
            (None, &[(ALL, " ")], [""; 3]),
            (ours, &[(ALL, "http://theirs:4317")], ["grpc http://ours:4317"; 3]),
            (None, &[(ALL, "https://theirs")], ["grpc https://theirs"; 3]),
            (None, &[(ALL, "https://theirs/otlp/"), (PROTOCOL, "http/protobuf")],
                ["http https://theirs/otlp/v1/traces", "http https://theirs/otlp/v1/metrics", "http https://theirs/otlp/v1/logs"]),
            // Whoever names the port of OTLP over HTTP means that.
            (Some("http://ours:4318"), &[], ["http http://ours:4318/v1/traces", "http http://ours:4318/v1/metrics", "http http://ours:4318/v1/logs"]),
            (Some("http://ours:4318"), &[(PROTOCOL, "grpc")], ["grpc http://ours:4318"; 3]),
            // One signal has a receiver of its own, one is left out.
            (None, &[(ALL, "http://theirs:4317"), ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:4318/in"), ("OTEL_LOGS_EXPORTER", "NONE")],
                ["http http://traces:4318/in", "grpc http://theirs:4317", ""]),
            (ours, &[("OTEL_SDK_DISABLED", "True")], [""; 3]),
            (ours, &[("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "http/json"), ("OTEL_LOGS_EXPORTER", "console")],
                ["grpc http://ours:4317", "OTEL_EXPORTER_OTLP_METRICS_PROTOCOL=http/json: there are `grpc` and `http/protobuf`",
                 "OTEL_LOGS_EXPORTER=console: expected `otlp` or `none`"]),
        ];
        for (given, environment, expected) in cases {
            assert_eq!(find(given, environment), expected, "{given:?} {environment:?}");
        }
    }
}
