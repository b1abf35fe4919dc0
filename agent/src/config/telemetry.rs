//! `[telemetry]`: logging, tracing and metrics export.

use super::errors::{AddressError, ValueError};
use super::log::parse_log_filter;
use super::toml_reader::{Section, parse_string};
use super::value_parsers::parse_keyword;

/// With two directions per real server, this equals the OpenTelemetry SDK's default cardinality limit.
const DEFAULT_MAX_REAL_SERVERS: usize = 1000;

/// Settings for logs, traces and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Telemetry {
    /// URL of an OTLP receiver.
    pub otlp_endpoint: Option<String>,
    /// Per-real-server metrics are exported only if a director's IPVS table has at most this many real servers.
    pub real_servers: usize,
    /// Log filter directives.
    pub log: String,
    pub log_format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

pub(super) fn read_section(mut section: Section<'_>) -> Option<Telemetry> {
    let otlp_endpoint = section.read_optional("otlp_endpoint", parse_otlp_endpoint);
    let real_servers = section.read_optional("real_servers", parse_count);
    let log = section.read_or_default("log", "info", parse_log_filter);
    let log_format = section.read_or_default("log_format", "text", parse_log_format);
    section.reject_unknown_keys();
    Some(Telemetry {
        otlp_endpoint,
        real_servers: real_servers.unwrap_or(DEFAULT_MAX_REAL_SERVERS),
        log: log?,
        log_format: log_format?,
    })
}

fn parse_otlp_endpoint(value: toml::Value) -> Result<String, ValueError> {
    let text = parse_string(value)?;
    let uri = text
        .parse::<http::Uri>()
        .map_err(|cause| AddressError::InvalidUrl { text: text.clone(), cause })?;
    match (uri.scheme_str(), uri.authority()) {
        (Some("http" | "https"), Some(_)) => Ok(text),
        _ => Err(AddressError::NotHttp { text }.into()),
    }
}

fn parse_count(value: toml::Value) -> Result<usize, ValueError> {
    let count = value.as_integer().and_then(|count| usize::try_from(count).ok());
    count.ok_or(ValueError::NotACount { found: value })
}

fn parse_log_format(value: toml::Value) -> Result<LogFormat, ValueError> {
    match parse_keyword(value, &["text", "json"])?.as_str() {
        "json" => Ok(LogFormat::Json),
        _ => Ok(LogFormat::Text),
    }
}
