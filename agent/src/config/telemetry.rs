//! `telemetry`: what the agent says about itself, and to whom.

use super::log::directives;
use super::toml_reader::{Section, text};
use super::value_parsers::word;

/// For a metric with two ways that makes as many series as OpenTelemetry's SDK tells apart unless asked for more.
const REAL_SERVERS: usize = 1000;

/// Logs, traces, metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Telemetry {
    /// An OTLP receiver.
    pub otlp_endpoint: Option<String>,
    /// Up to so many real servers of a director's table have metrics of their own.
    pub real_servers: usize,
    /// Directives of what is logged.
    pub log: String,
    /// How.
    pub log_format: LogFormat,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

pub(super) fn read(mut section: Section<'_>) -> Option<Telemetry> {
    let otlp_endpoint = section.optional("otlp_endpoint", endpoint);
    let real_servers = section.optional("real_servers", count);
    let log = section.or("log", "info", directives);
    let log_format = section.or("log_format", "text", log_format);
    section.finish();
    Some(Telemetry {
        otlp_endpoint,
        real_servers: real_servers.unwrap_or(REAL_SERVERS),
        log: log?,
        log_format: log_format?,
    })
}

fn endpoint(value: toml::Value) -> Result<String, String> {
    let text = text(value)?;
    let uri =
        text.parse::<http::Uri>().map_err(|error| format!("invalid URL `{text}`: {error}"))?;
    match (uri.scheme_str(), uri.authority()) {
        (Some("http" | "https"), Some(_)) => Ok(text),
        _ => Err(format!("`{text}` is not of the form http://HOST:PORT")),
    }
}

fn count(value: toml::Value) -> Result<usize, String> {
    let count = value.as_integer().and_then(|count| usize::try_from(count).ok());
    count.ok_or_else(|| format!("expected a non-negative number, found {value}"))
}

fn log_format(value: toml::Value) -> Result<LogFormat, String> {
    match word(value, &["text", "json"])?.as_str() {
        "json" => Ok(LogFormat::Json),
        _ => Ok(LogFormat::Text),
    }
}
