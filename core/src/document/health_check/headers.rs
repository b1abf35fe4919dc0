//! Request headers of `http` and `https` health checks.

use std::ops::RangeInclusive;

use crate::document::discovery::validate_file_path;
use crate::document::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, string, write_list, write_object,
};
use crate::document::grammar::{Key, Kind};
use crate::model::{Header, HeaderValue, HttpCheck};

#[rustfmt::skip]
pub(crate) const HEADER: Object = Object { name: "Header", planned: &[], keys: &[
    Key::new("name", Kind::Text("name"), "Header name").required(),
    Key::new("value", Kind::Text("text"), "Header value").default("required, or `value_file`"),
    Key::new("value_file", Kind::SecretFile, "File containing the header value, instead of `value`"),
] };

const HEADER_COUNT: RangeInclusive<usize> = 0..=16;

const HEADER_NAME_LEN: RangeInclusive<usize> = 1..=100;
const HEADER_VALUE_LEN: RangeInclusive<usize> = 0..=1000;

/// Headers that the HTTP client derives from the request or from other keys.
const RESERVED_HEADERS: [&str; 5] =
    ["connection", "content-length", "transfer-encoding", "upgrade", "te"];

pub(super) fn read(map: &mut Map<'_, '_>) -> Vec<Header> {
    map.list("headers", read_header)
}

fn read_header(at: At<'_>, faults: &mut Faults) -> Header {
    let mut map = Map::open(at, &HEADER, faults);
    let name = map.required("name", string).unwrap_or_default();
    let value = map.optional("value", string);
    let file = map.optional("value_file", string);
    if value.is_some() && file.is_some() {
        map.reject_key("value_file", "cannot be combined with `value`", "remove one of them");
    }
    if value.is_none() && file.is_none() {
        map.report_missing("value", "set `value` or `value_file`");
    }
    let value = match file {
        Some(file) => HeaderValue::File(file),
        None => HeaderValue::Text(value.unwrap_or_default()),
    };
    Header { name, value }
}

pub(super) fn write(page: &HttpCheck) -> Option<Value> {
    let header = |header: &Header| {
        let (text, file) = match &header.value {
            HeaderValue::Text(text) => (Some(text.as_str().into()), None),
            HeaderValue::File(file) => (None, Some(file.as_str().into())),
        };
        write_object(&HEADER, [Some(header.name.as_str().into()), text, file])
    };
    (!page.headers.is_empty()).then(|| write_list(&page.headers, header))
}

pub(super) fn validate(path: &str, headers: &[Header], findings: &mut Findings) {
    findings.validate_count(&format!("{path}.headers"), "headers", headers.len(), &HEADER_COUNT);
    for (index, Header { name, value }) in headers.iter().enumerate() {
        let key_path = |key: &str| format!("{path}.headers[{index}].{key}");
        if !HEADER_NAME_LEN.contains(&name.len()) {
            findings.report_length(&key_path("name"), name.len(), "characters", &HEADER_NAME_LEN);
        } else if http::HeaderName::from_bytes(name.as_bytes()).is_err() {
            // A value may follow the colon.
            let name = name.split_inclusive(':').next().unwrap_or_default();
            findings
                .add(key_path("name"), format!("invalid header name {name:?}"))
                .hint("omit the colon, as in `X-Probe`");
        } else if RESERVED_HEADERS.iter().any(|reserved| reserved.eq_ignore_ascii_case(name)) {
            let message =
                format!("the header `{name}` is set by the HTTP client and cannot be overridden");
            findings.add(key_path("name"), message).hint("remove it");
        }
        match value {
            HeaderValue::File(file) => validate_file_path(&key_path("value_file"), file, findings),
            HeaderValue::Text(text) if !HEADER_VALUE_LEN.contains(&text.len()) => {
                let path = key_path("value");
                findings.report_length(&path, text.len(), "characters", &HEADER_VALUE_LEN);
            }
            HeaderValue::Text(text) if !text.chars().all(|c| matches!(c, ' '..='~')) => {
                // Do not echo the value, because it may be a secret.
                findings
                    .add(key_path("value"), "contains characters that are not valid in a header")
                    .hint("use printable ASCII");
            }
            HeaderValue::Text(_) => {}
        }
    }
}

pub(super) fn diff(old: &HttpCheck, new: &HttpCheck, difference: &mut Difference) {
    let describe_header = |Header { name, value }: &Header| match value {
        // Omit the value, because it may be a secret.
        HeaderValue::Text(_) => name.clone(),
        HeaderValue::File(file) => format!("{name} from {file}"),
    };
    difference.compare_list("check.headers", &old.headers, &new.headers, describe_header);
}
