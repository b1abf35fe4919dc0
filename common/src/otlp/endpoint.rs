//! Selects the OTLP endpoint for each signal, from the configured address and OpenTelemetry's environment variables.

use std::fmt;

use lvsmesh_core::model::keyword_enum;

keyword_enum!(
    /// An OpenTelemetry signal type. The names are used in URLs, labels and messages.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Signal {
        Traces = "traces",
        Metrics = "metrics",
        Logs = "logs",
    }
);

impl Signal {
    /// Returns the signal's name as used in environment variable names.
    pub(super) const fn env_name(self) -> &'static str {
        match self {
            Self::Traces => "TRACES",
            Self::Metrics => "METRICS",
            Self::Logs => "LOGS",
        }
    }
}

/// The collector address and protocol for one signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The collector's URL. For HTTP, it includes the path.
    pub endpoint: String,
    /// Whether to use OTLP over HTTP instead of gRPC.
    pub http: bool,
}

/// An OpenTelemetry environment variable has an unsupported value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{variable}={value}: {reason}")]
pub struct InvalidEnvVar {
    variable: String,
    value: String,
    reason: &'static str,
}

const OTLP_HTTP_PORT_SUFFIX: &str = ":4318";

impl Endpoint {
    /// Returns the endpoint for `signal`: `configured` if set, or else from the environment. Returns `None` if the
    /// signal is disabled or has no address.
    ///
    /// # Errors
    ///
    /// Fails if the environment selects an unsupported protocol or exporter.
    pub fn find(
        signal: Signal,
        configured: Option<&str>,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, InvalidEnvVar> {
        let var = |name: &str| environment(name).filter(|value| !value.trim().is_empty());
        let signal_name = signal.env_name();
        if var("OTEL_SDK_DISABLED").is_some_and(|value| env_value_matches(&value, "true")) {
            return Ok(None);
        }
        let variable = format!("OTEL_{signal_name}_EXPORTER");
        match var(&variable) {
            Some(value) if env_value_matches(&value, "none") => return Ok(None),
            Some(value) if !env_value_matches(&value, "otlp") => {
                return Err(InvalidEnvVar { variable, value, reason: "expected `otlp` or `none`" });
            }
            Some(_) | None => {}
        }
        // A signal-specific URL is used unchanged. Over HTTP, a shared URL gets the signal's path appended.
        let signal_url = var(&format!("OTEL_EXPORTER_OTLP_{signal_name}_ENDPOINT"));
        let (endpoint, is_signal_specific) = match (configured, signal_url) {
            (Some(configured), _) => (configured.to_owned(), false),
            (None, Some(signal_url)) => (signal_url, true),
            (None, None) => match var("OTEL_EXPORTER_OTLP_ENDPOINT") {
                Some(shared_url) => (shared_url, false),
                None => return Ok(None),
            },
        };
        let protocol = [
            format!("OTEL_EXPORTER_OTLP_{signal_name}_PROTOCOL"),
            "OTEL_EXPORTER_OTLP_PROTOCOL".into(),
        ]
        .into_iter()
        .find_map(|variable| var(&variable).map(|value| (variable, value)));
        let http = match protocol {
            None => url_authority(&endpoint).ends_with(OTLP_HTTP_PORT_SUFFIX),
            Some((_, value)) if env_value_matches(&value, "grpc") => false,
            Some((_, value)) if env_value_matches(&value, "http/protobuf") => true,
            Some((variable, value)) => {
                let reason = "there are `grpc` and `http/protobuf`";
                return Err(InvalidEnvVar { variable, value, reason });
            }
        };
        let endpoint = if http && !is_signal_specific {
            format!("{}/v1/{}", endpoint.trim_end_matches('/'), signal.name())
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

/// Compares case-insensitively, as OpenTelemetry requires for its values.
fn env_value_matches(value: &str, keyword: &str) -> bool {
    value.trim().eq_ignore_ascii_case(keyword)
}

/// Returns the host and port of a URL.
fn url_authority(endpoint: &str) -> &str {
    let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    rest.split('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Environment<'a> = &'a [(&'a str, &'a str)];

    fn resolve_all_signals(configured: Option<&str>, environment: Environment<'_>) -> [String; 3] {
        let var = |name: &str| {
            let found = environment.iter().find(|(variable, _)| *variable == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        [Signal::Traces, Signal::Metrics, Signal::Logs].map(|signal| {
            match Endpoint::find(signal, configured, var) {
                Ok(None) => String::new(),
                Ok(Some(endpoint)) => {
                    format!("{} {endpoint}", if endpoint.http { "http" } else { "grpc" })
                }
                Err(error) => error.to_string(),
            }
        })
    }

    #[test]
    fn endpoint_is_resolved_per_signal_from_config_and_environment() {
        const SHARED_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
        const PROTOCOL: &str = "OTEL_EXPORTER_OTLP_PROTOCOL";
        let grpc_url = Some("http://ours:4317");
        #[rustfmt::skip]
        let cases: [(Option<&str>, Environment<'_>, [&str; 3]); 10] = [
            (None, &[], [""; 3]),
            (None, &[(SHARED_ENDPOINT, " ")], [""; 3]),
            (grpc_url, &[(SHARED_ENDPOINT, "http://theirs:4317")], ["grpc http://ours:4317"; 3]),
            (None, &[(SHARED_ENDPOINT, "https://theirs")], ["grpc https://theirs"; 3]),
            (None, &[(SHARED_ENDPOINT, "https://theirs/otlp/"), (PROTOCOL, "http/protobuf")],
                ["http https://theirs/otlp/v1/traces", "http https://theirs/otlp/v1/metrics", "http https://theirs/otlp/v1/logs"]),
            // Port 4318 implies OTLP over HTTP.
            (Some("http://ours:4318"), &[], ["http http://ours:4318/v1/traces", "http http://ours:4318/v1/metrics", "http http://ours:4318/v1/logs"]),
            (Some("http://ours:4318"), &[(PROTOCOL, "grpc")], ["grpc http://ours:4318"; 3]),
            // Traces have their own endpoint, and logs are disabled.
            (None, &[(SHARED_ENDPOINT, "http://theirs:4317"), ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:4318/in"), ("OTEL_LOGS_EXPORTER", "NONE")],
                ["http http://traces:4318/in", "grpc http://theirs:4317", ""]),
            (grpc_url, &[("OTEL_SDK_DISABLED", "True")], [""; 3]),
            (grpc_url, &[("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "http/json"), ("OTEL_LOGS_EXPORTER", "console")],
                ["grpc http://ours:4317", "OTEL_EXPORTER_OTLP_METRICS_PROTOCOL=http/json: there are `grpc` and `http/protobuf`",
                 "OTEL_LOGS_EXPORTER=console: expected `otlp` or `none`"]),
        ];
        for (configured, environment, expected) in cases {
            assert_eq!(
                resolve_all_signals(configured, environment),
                expected,
                "{configured:?} {environment:?}"
            );
        }
    }
}
