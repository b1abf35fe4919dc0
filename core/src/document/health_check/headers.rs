//! What `http` and `https` checks say beside the page that they ask for.

use std::ops::RangeInclusive;

use crate::document::discovery::file_path;
use crate::document::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, object, string, values,
};
use crate::document::grammar::{Key, Kind};
use crate::model::{Header, HeaderValue, HttpCheck};

#[rustfmt::skip]
pub(crate) const HEADER: Object = Object { name: "Header", planned: &[], keys: &[
    Key::new("name", Kind::Text("name"), "Header name").required(),
    Key::new("value", Kind::Text("text"), "Header value. Visible to everyone who can read the document").default("required, or `value_file`"),
    Key::new("value_file", Kind::SecretFile, "File containing the header value; use it instead of `value` for secrets"),
] };

/// Headers of one request.
const HEADERS: RangeInclusive<usize> = 0..=16;

/// Characters of a name, and of a value.
const NAME: RangeInclusive<usize> = 1..=100;
const VALUE: RangeInclusive<usize> = 0..=1000;

/// Headers that follow from the request, or from other keys.
const OWN: [&str; 5] = ["connection", "content-length", "transfer-encoding", "upgrade", "te"];

pub(super) fn read(map: &mut Map<'_, '_>) -> Vec<Header> {
    map.list("headers", header)
}

fn header(at: At<'_>, faults: &mut Faults) -> Header {
    let mut map = Map::open(at, &HEADER, faults);
    let name = map.required("name", string).unwrap_or_default();
    let value = map.optional("value", string);
    let file = map.optional("value_file", string);
    if value.is_some() && file.is_some() {
        map.refuse("value_file", "cannot be combined with `value`", "remove one of them");
    }
    if value.is_none() && file.is_none() {
        map.missing("value", "set `value` or `value_file`");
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
        object(&HEADER, [Some(header.name.as_str().into()), text, file])
    };
    (!page.headers.is_empty()).then(|| values(&page.headers, header))
}

pub(super) fn rules(path: &str, headers: &[Header], found: &mut Findings) {
    found.count(&format!("{path}.headers"), "headers", headers.len(), &HEADERS);
    for (index, Header { name, value }) in headers.iter().enumerate() {
        let at = |key: &str| format!("{path}.headers[{index}].{key}");
        if !NAME.contains(&name.len()) {
            found.length(&at("name"), name.len(), "characters", &NAME);
        } else if http::HeaderName::from_bytes(name.as_bytes()).is_err() {
            found
                .add(at("name"), format!("invalid header name {name:?}"))
                .hint("omit the colon, as in `X-Probe`");
        } else if OWN.iter().any(|own| own.eq_ignore_ascii_case(name)) {
            found
                .add(
                    at("name"),
                    format!(
                        "the header `{name}` is set by the HTTP client and cannot be overridden"
                    ),
                )
                .hint("remove it");
        }
        match value {
            HeaderValue::File(file) => file_path(&at("value_file"), file, found),
            HeaderValue::Text(text) if !VALUE.contains(&text.len()) => {
                found.length(&at("value"), text.len(), "characters", &VALUE);
            }
            HeaderValue::Text(text) if !text.chars().all(|c| matches!(c, ' '..='~')) => {
                // It may be a secret.
                found
                    .add(at("value"), "contains characters that are not valid in a header")
                    .hint("use printable ASCII");
            }
            HeaderValue::Text(_) => {}
        }
    }
}

pub(super) fn differences(old: &HttpCheck, new: &HttpCheck, difference: &mut Difference) {
    let told = |Header { name, value }: &Header| match value {
        // The text may be a secret.
        HeaderValue::Text(_) => name.clone(),
        HeaderValue::File(file) => format!("{name} from {file}"),
    };
    difference.list("check.headers", &old.headers, &new.headers, told);
}
