//! The request and the expected response of `http` and `https` health checks.

use std::ops::RangeInclusive;

use super::headers;
use crate::document::grammar::{
    Difference, Findings, Map, Value, boolean, list, read_range, string, write_list,
};
use crate::model::{HttpCheck, Method, Statuses};

const STATUS_CODES: RangeInclusive<u16> = 100..=599;

/// Valid lengths of a path, including its query, in characters.
const PATH_LEN: RangeInclusive<usize> = 1..=2000;

const BODY_REGEX_LEN: RangeInclusive<usize> = 1..=1000;

pub(super) fn read(map: &mut Map<'_, '_>, default: HttpCheck) -> HttpCheck {
    let status = map.optional("status", |at, faults| {
        list(at, faults, |at, faults| {
            read_range(at, faults, ["status", "statuses"], &STATUS_CODES, "`200`, or `200-299`")
        })
    });
    let to_statuses = |parsed: Vec<Option<(u16, u16)>>| {
        let ranges = parsed.into_iter().map(|range| range.unwrap_or((200, 299)));
        ranges.map(|(first, last)| Statuses { first, last }).collect()
    };
    HttpCheck {
        path: map.optional("path", string).unwrap_or(default.path),
        method: map.optional_keyword("method", &Method::KEYWORDS).unwrap_or(default.method),
        http2: map.optional("http2", boolean).unwrap_or(default.http2),
        headers: headers::read(map),
        status: status.map_or(default.status, to_statuses),
        body: map.optional("body", string),
        digest: map.optional("digest", string),
    }
}

pub(super) fn write_status(page: &HttpCheck) -> Value {
    write_list(&page.status, |range| {
        if range.first == range.last {
            u32::from(range.first).into()
        } else {
            range.to_string().into()
        }
    })
}

pub(super) fn validate(path: &str, page: &HttpCheck, findings: &mut Findings) {
    let key_path = |key: &str| format!("{path}.{key}");
    if !PATH_LEN.contains(&page.path.len()) {
        findings.report_length(&key_path("path"), page.path.len(), "characters", &PATH_LEN);
    } else if !page.path.starts_with('/') || !page.path.chars().all(|c| c.is_ascii_graphic()) {
        findings
            .add(key_path("path"), "invalid path")
            .hint("it must start with `/`; encode spaces as `%20`");
    }
    if page.status.is_empty() {
        findings.add(key_path("status"), "is empty").hint("omit it to accept 200 to 299");
    }
    for (index, status) in page.status.iter().enumerate() {
        if !STATUS_CODES.contains(&status.first) || !STATUS_CODES.contains(&status.last) {
            findings
                .add(format!("{path}.status[{index}]"), format!("{status} is outside 100 to 599"));
        }
    }
    if let Some(body) = &page.body {
        if !BODY_REGEX_LEN.contains(&body.len()) {
            findings.report_length(&key_path("body"), body.len(), "characters", &BODY_REGEX_LEN);
        } else if let Err(error) = crate::body_pattern::validate(body) {
            findings.add(key_path("body"), format!("invalid regular expression: {error}"));
        }
    }
    if let Some(digest) = &page.digest
        && (digest.len() != 32 || !digest.chars().all(|c| c.is_ascii_hexdigit()))
    {
        findings
            .add(key_path("digest"), format!("invalid MD5 sum {digest:?}"))
            .hint("expected 32 hexadecimal digits, as `md5sum` and `genhash` print them");
    }
    if page.method == Method::Head && (page.body.is_some() || page.digest.is_some()) {
        findings
            .add(key_path("method"), "a response to `head` has no body to match")
            .hint("use `get`, or remove `body` and `digest`");
    }
}

pub(super) fn diff(old: &HttpCheck, new: &HttpCheck, difference: &mut Difference) {
    difference.compare_field("check.path", &old.path, &new.path);
    difference.compare_field("check.method", old.method.name(), new.method.name());
    difference.compare_field("check.http2", old.http2, new.http2);
    difference.compare_list("check.status", &old.status, &new.status, Statuses::to_string);
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    difference.compare_field("check.body", text(&old.body), text(&new.body));
    difference.compare_field("check.digest", text(&old.digest), text(&new.digest));
}
