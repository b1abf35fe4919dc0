//! Which traces go to a receiver. The others are only remembered here.

use opentelemetry::trace::{Link, SpanKind, TraceId};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, SamplingResult, ShouldSample};

/// Also records the spans that are not sampled for export.
#[derive(Clone, Debug)]
pub(super) struct RecordingSampler(Sampler);

impl RecordingSampler {
    /// As `OTEL_TRACES_SAMPLER` and `OTEL_TRACES_SAMPLER_ARG` say, which the SDK reads only where it is given no sampler. What it does not know is as if unset.
    pub(super) fn of(variable: impl Fn(&str) -> Option<String>) -> Self {
        let ratio = || {
            let argument = variable("OTEL_TRACES_SAMPLER_ARG")?;
            argument.parse().ok().map(Sampler::TraceIdRatioBased)
        };
        let ratio = || ratio().unwrap_or(Sampler::TraceIdRatioBased(1.0));
        let below = |sampler| Sampler::ParentBased(Box::new(sampler));
        Self(match variable("OTEL_TRACES_SAMPLER").as_deref() {
            Some("always_on") => Sampler::AlwaysOn,
            Some("always_off") => Sampler::AlwaysOff,
            Some("traceidratio") => ratio(),
            Some("parentbased_always_off") => below(Sampler::AlwaysOff),
            Some("parentbased_traceidratio") => below(ratio()),
            _ => below(Sampler::AlwaysOn),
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
    fn what_is_not_sent_is_remembered_all_the_same() {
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
        for (sampler, argument, sent) in cases {
            let variable = |name: &str| match name {
                "OTEL_TRACES_SAMPLER" => sampler.map(str::to_owned),
                _ => argument.map(str::to_owned),
            };
            let provider =
                SdkTracerProvider::builder().with_sampler(RecordingSampler::of(variable)).build();
            let span = provider.tracer("test").start("change");
            assert!(span.is_recording(), "{sampler:?}");
            assert_eq!(span.span_context().is_sampled(), sent, "{sampler:?} {argument:?}");
        }
    }
}
