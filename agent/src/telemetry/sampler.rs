//! Selects the traces to export. The other traces are still recorded for the local trace buffer.

use opentelemetry::trace::{Link, SpanKind, TraceId};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, SamplingResult, ShouldSample};

/// A sampler that also records the spans that are not sampled for export.
#[derive(Clone, Debug)]
pub(super) struct RecordingSampler(Sampler);

impl RecordingSampler {
    /// Builds the sampler from `OTEL_TRACES_SAMPLER` and `OTEL_TRACES_SAMPLER_ARG`, which the SDK ignores when given a
    /// custom sampler. Unknown values count as unset.
    pub(super) fn from_env(env_var: impl Fn(&str) -> Option<String>) -> Self {
        let ratio = || {
            let argument = env_var("OTEL_TRACES_SAMPLER_ARG")?;
            argument.parse().ok().map(Sampler::TraceIdRatioBased)
        };
        let ratio = || ratio().unwrap_or(Sampler::TraceIdRatioBased(1.0));
        let parent_based = |sampler| Sampler::ParentBased(Box::new(sampler));
        Self(match env_var("OTEL_TRACES_SAMPLER").as_deref() {
            Some("always_on") => Sampler::AlwaysOn,
            Some("always_off") => Sampler::AlwaysOff,
            Some("traceidratio") => ratio(),
            Some("parentbased_always_off") => parent_based(Sampler::AlwaysOff),
            Some("parentbased_traceidratio") => parent_based(ratio()),
            _ => parent_based(Sampler::AlwaysOn),
        })
    }
}

impl ShouldSample for RecordingSampler {
    fn should_sample(
        &self,
        parent: Option<&Context>,
        trace: TraceId,
        name: &str,
        kind: &SpanKind,
        attributes: &[KeyValue],
        links: &[Link],
    ) -> SamplingResult {
        let mut result = self.0.should_sample(parent, trace, name, kind, attributes, links);
        if result.decision == SamplingDecision::Drop {
            result.decision = SamplingDecision::RecordOnly;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::{Span as _, Tracer as _, TracerProvider as _};
    use opentelemetry_sdk::trace::SdkTracerProvider;

    use super::*;

    #[test]
    fn unsampled_spans_are_still_recorded() {
        #[rustfmt::skip]
        let cases = [
            // sampler                    argument     sent
            (None,                        None,        true),
            (Some("always_on"),           None,        true),
            (Some("always_off"),          None,        false),
            (Some("parentbased_always_off"), None,     false),
            (Some("traceidratio"),        Some("0"),   false),
            (Some("parentbased_traceidratio"), Some("0.0"), false),
            (Some("traceidratio"),        Some("x"),   true),
            (Some("xray"),                None,        true),
        ];
        for (sampler, argument, is_sampled) in cases {
            let env_var = |name: &str| match name {
                "OTEL_TRACES_SAMPLER" => sampler.map(str::to_owned),
                _ => argument.map(str::to_owned),
            };
            let provider = SdkTracerProvider::builder()
                .with_sampler(RecordingSampler::from_env(env_var))
                .build();
            let span = provider.tracer("test").start("change");
            assert!(span.is_recording(), "{sampler:?}");
            assert_eq!(span.span_context().is_sampled(), is_sampled, "{sampler:?} {argument:?}");
        }
    }
}
