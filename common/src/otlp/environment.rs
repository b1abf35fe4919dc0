//! OpenTelemetry's environment variables, other than those for the endpoint and TLS.
//!
//! As the specification requires, an empty value counts as unset, keywords are case-insensitive, and an unsupported
//! value is ignored with a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::Temporality;
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;

use super::Signal;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_QUEUE_SIZE: usize = 2048;

/// The `OTEL_*` variables, and a warning for each unsupported value among those that were read.
#[derive(Default)]
pub struct Environment {
    variables: BTreeMap<String, String>,
    warnings: BTreeSet<String>,
}

/// Omits the values, because headers may contain secrets.
impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.variables.keys()).finish()
    }
}

impl Environment {
    #[must_use]
    pub(crate) fn of_process() -> Self {
        Self::new(std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        }))
    }

    pub(super) fn new(variables: impl Iterator<Item = (String, String)>) -> Self {
        let is_set = |(name, value): &(String, String)| {
            name.starts_with("OTEL_") && !value.trim().is_empty()
        };
        Self { variables: variables.filter(is_set).collect(), warnings: BTreeSet::new() }
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    /// Returns the warnings, one for each variable.
    pub fn take_warnings(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Parses the variable's value in lower case.
    fn parse<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let value = self.variables.get(name)?;
        let parsed = parse(&value.trim().to_ascii_lowercase());
        if parsed.is_none() {
            self.warnings.insert(format!("ignoring {name}={value}: expected {expected}"));
        }
        parsed
    }

    fn boolean(&mut self, name: &str) -> Option<bool> {
        self.parse(name, "`true` or `false`", |value| value.parse().ok())
    }

    fn milliseconds(&mut self, name: &str) -> Option<Duration> {
        self.parse(name, "a number of milliseconds", |value| value.parse().ok())
            .map(Duration::from_millis)
    }

    /// Parses `key=value,…` with percent-encoded values. The warning omits the value, which may be secret.
    fn pairs<T>(&mut self, name: &str, parse: impl Fn(&str, &str) -> Option<T>) -> Option<Vec<T>> {
        let entries = self.variables.get(name)?.split(',').filter(|it| !it.trim().is_empty());
        let parse_entry = |entry: &str| {
            let (key, value) = entry.split_once('=').filter(|(key, _)| !key.trim().is_empty())?;
            let value = value.trim();
            // A token may contain a bare percent sign.
            parse(key.trim(), &percent_decode_str(value).decode_utf8().unwrap_or(value.into()))
        };
        let pairs: Vec<Option<T>> = entries.map(parse_entry).collect();
        if pairs.iter().any(Option::is_none) {
            self.warnings.insert(format!("ignoring a part of {name}: expected `key=value,…`"));
        }
        Some(pairs.into_iter().flatten().collect())
    }

    /// Reads the exporter's variable for `signal`, or else the one for all signals.
    fn exporter_setting<T>(
        &mut self,
        signal: Signal,
        key: &str,
        read: impl Fn(&mut Self, &str) -> Option<T>,
    ) -> Option<T> {
        read(self, &format!("OTEL_EXPORTER_OTLP_{}_{key}", signal.env_name()))
            .or_else(|| read(self, &format!("OTEL_EXPORTER_OTLP_{key}")))
    }

    /// Returns the timeout of one request. The value 0 sets no limit.
    pub(super) fn timeout(&mut self, signal: Signal) -> Duration {
        let timeout = self.exporter_setting(signal, "TIMEOUT", Self::milliseconds);
        timeout.map_or(DEFAULT_TIMEOUT, |it| if it.is_zero() { Duration::MAX } else { it })
    }

    pub(super) fn uses_gzip(&mut self, signal: Signal) -> bool {
        let parse = |value: &str| ["gzip", "none"].contains(&value).then_some(value == "gzip");
        let read = |this: &mut Self, name: &str| this.parse(name, "`gzip` or `none`", parse);
        self.exporter_setting(signal, "COMPRESSION", read).unwrap_or(false)
    }

    /// Whether a gRPC endpoint without a scheme is contacted without TLS.
    pub(super) fn is_insecure(&mut self, signal: Signal) -> bool {
        self.exporter_setting(signal, "INSECURE", Self::boolean).unwrap_or(false)
    }

    pub(super) fn headers(&mut self, signal: Signal) -> HeaderMap {
        let parse = |name: &str, value: &str| {
            let mut value = HeaderValue::try_from(value).ok()?;
            value.set_sensitive(true);
            Some((HeaderName::try_from(name).ok()?, value))
        };
        let read = |this: &mut Self, name: &str| this.pairs(name, parse);
        let mut headers = HeaderMap::new();
        for (name, value) in self.exporter_setting(signal, "HEADERS", read).into_iter().flatten() {
            headers.insert(name, value);
        }
        headers
    }

    /// Returns the capacity of the SDK's queue, from the variable `name`.
    pub(super) fn queue_size(&mut self, name: &str) -> usize {
        let parse = |value: &str| value.parse().ok().filter(|size| *size > 0);
        self.parse(name, "a positive number", parse).unwrap_or(DEFAULT_QUEUE_SIZE)
    }

    pub(super) fn metric_interval(&mut self) -> Option<Duration> {
        let parse = |value: &str| value.parse().ok().filter(|interval| *interval > 0);
        self.parse("OTEL_METRIC_EXPORT_INTERVAL", "a positive number of milliseconds", parse)
            .map(Duration::from_millis)
    }

    pub(super) fn temporality(&mut self) -> Temporality {
        let name = "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE";
        self.parse(name, "`cumulative`, `delta` or `lowmemory`", |value| value.parse().ok())
            .unwrap_or_default()
    }

    /// Warns if `OTEL_SDK_DISABLED` is no boolean. [`super::Endpoint::find`] then takes it as `false`.
    pub(super) fn check_sdk_disabled(&mut self) {
        self.boolean("OTEL_SDK_DISABLED");
    }

    pub fn sampler(&mut self) -> Sampler {
        let expected =
            "`always_on`, `always_off` or `traceidratio`, with or without `parentbased_`";
        let parse = |value: &str| {
            let root = value.strip_prefix("parentbased_");
            let sampler = match root.unwrap_or(value) {
                "always_on" => Sampler::AlwaysOn,
                "always_off" => Sampler::AlwaysOff,
                "traceidratio" => Sampler::TraceIdRatioBased(1.0),
                _ => return None,
            };
            Some((sampler, root.is_some()))
        };
        let (mut sampler, is_parent_based) =
            self.parse("OTEL_TRACES_SAMPLER", expected, parse).unwrap_or((Sampler::AlwaysOn, true));
        if let Sampler::TraceIdRatioBased(ratio) = &mut sampler {
            let parse = |value: &str| value.parse().ok().filter(|it| (0.0..=1.0).contains(it));
            *ratio =
                self.parse("OTEL_TRACES_SAMPLER_ARG", "a number from 0 to 1", parse).unwrap_or(1.0);
        }
        if is_parent_based { Sampler::ParentBased(Box::new(sampler)) } else { sampler }
    }

    /// Returns the resource. `OTEL_RESOURCE_ATTRIBUTES` overrides `defaults`, and `OTEL_SERVICE_NAME` overrides both.
    pub fn resource(&mut self, mut defaults: Vec<KeyValue>) -> Resource {
        let parse = |key: &str, value: &str| Some(KeyValue::new(key.to_owned(), value.to_owned()));
        defaults.extend(self.pairs("OTEL_RESOURCE_ATTRIBUTES", parse).into_iter().flatten());
        defaults.extend(self.get("OTEL_SERVICE_NAME").map(|it| KeyValue::new("service.name", it)));
        Resource::builder().with_attributes(defaults).build()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(variables: &str) -> Environment {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        Environment::new(pairs.map(|(name, value)| (format!("OTEL_{name}"), value.to_owned())))
    }

    #[test]
    fn unsupported_sampler_or_argument_is_ignored_with_one_warning() {
        #[rustfmt::skip]
        let cases = [
            ("",                         "",     "ParentBased(AlwaysOn)",                0),
            ("Always_Off",               "junk", "AlwaysOff",                            0),
            ("parentbased_always_off",   "",     "ParentBased(AlwaysOff)",               0),
            ("traceidratio",             "",     "TraceIdRatioBased(1.0)",               0),
            ("parentbased_traceidratio", "0.25", "ParentBased(TraceIdRatioBased(0.25))", 0),
            ("traceidratio",             "-1",   "TraceIdRatioBased(1.0)",               1),
            ("traceidratio",             "NaN",  "TraceIdRatioBased(1.0)",               1),
            ("xray",                     "0",    "ParentBased(AlwaysOn)",                1),
        ];
        for (sampler, argument, expected, warnings) in cases {
            let mut environment =
                environment(&format!("TRACES_SAMPLER={sampler} TRACES_SAMPLER_ARG={argument}"));
            assert_eq!(format!("{:?}", environment.sampler()), expected);
            assert_eq!(environment.take_warnings().len(), warnings, "{sampler} {argument}");
        }
    }

    #[test]
    fn valid_variable_of_a_signal_overrides_the_general_one() {
        let signals = [Signal::Traces, Signal::Metrics, Signal::Logs];
        let mut environment = environment(
            "EXPORTER_OTLP_TIMEOUT=250 EXPORTER_OTLP_TRACES_TIMEOUT=0 EXPORTER_OTLP_LOGS_TIMEOUT=5s \
             EXPORTER_OTLP_COMPRESSION=zstd EXPORTER_OTLP_LOGS_COMPRESSION=GZIP",
        );
        let general = Duration::from_millis(250);
        assert_eq!(signals.map(|it| environment.timeout(it)), [Duration::MAX, general, general]);
        assert_eq!(signals.map(|it| environment.uses_gzip(it)), [false, false, true]);
        assert_eq!(
            Vec::from_iter(environment.take_warnings()),
            [
                "ignoring OTEL_EXPORTER_OTLP_COMPRESSION=zstd: expected `gzip` or `none`",
                "ignoring OTEL_EXPORTER_OTLP_LOGS_TIMEOUT=5s: expected a number of milliseconds",
            ]
        );
    }

    #[test]
    fn headers_are_decoded_and_stay_out_of_the_warning() {
        let mut environment = environment("EXPORTER_OTLP_HEADERS=authorization=Basic%20a==,secret");
        assert_eq!(environment.headers(Signal::Logs)["authorization"], "Basic a==");
        let warnings = Vec::from_iter(environment.take_warnings());
        assert!(warnings.len() == 1 && !warnings[0].contains("secret"), "{warnings:?}");
    }

    #[test]
    fn last_header_of_a_name_counts_and_an_invalid_escape_stays() {
        let headers = environment("EXPORTER_OTLP_HEADERS=a=1,a=ab%cdef").headers(Signal::Logs);
        assert_eq!(Vec::from_iter(headers.get_all("a")), ["ab%cdef"]);
    }
}
