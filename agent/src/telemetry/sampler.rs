//! Selects the traces to export. The other traces are still recorded for the local trace buffer.

use opentelemetry::trace::{Link, SpanKind, TraceId};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, SamplingResult, ShouldSample};

/// A sampler that also records the spans that are not sampled for export.
#[derive(Clone, Debug)]
pub(super) struct RecordingSampler(pub(super) Sampler);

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
        for (sampler, is_sampled) in [(Sampler::AlwaysOn, true), (Sampler::AlwaysOff, false)] {
            let provider =
                SdkTracerProvider::builder().with_sampler(RecordingSampler(sampler)).build();
            let span = provider.tracer("test").start("change");
            assert!(span.is_recording());
            assert_eq!(span.span_context().is_sampled(), is_sampled);
        }
    }
}
