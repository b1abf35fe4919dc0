//! Removes the output of scripts from spans and logs that are exported without TLS. Metrics contain no reasons.

use lvsmesh_core::script_output::without_script_output;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::logs::v1::ResourceLogs;
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;

pub(super) fn redact_spans(resources: &mut [ResourceSpans]) {
    let scopes = resources.iter_mut().flat_map(|it| &mut it.scope_spans);
    for span in scopes.flat_map(|it| &mut it.spans) {
        redact_attributes(&mut span.attributes);
        if let Some(status) = &mut span.status {
            status.message = without_script_output(&status.message);
        }
        for event in &mut span.events {
            event.name = without_script_output(&event.name);
            redact_attributes(&mut event.attributes);
        }
    }
}

pub(super) fn redact_logs(resources: &mut [ResourceLogs]) {
    let scopes = resources.iter_mut().flat_map(|it| &mut it.scope_logs);
    for record in scopes.flat_map(|it| &mut it.log_records) {
        record.body.iter_mut().for_each(redact_value);
        redact_attributes(&mut record.attributes);
    }
}

fn redact_attributes(attributes: &mut [KeyValue]) {
    attributes.iter_mut().filter_map(|it| it.value.as_mut()).for_each(redact_value);
}

fn redact_value(value: &mut AnyValue) {
    if let Some(Value::StringValue(text)) = &mut value.value {
        *text = without_script_output(text);
    }
}
