//! What `http` and `https` checks ask for, and what must come.

use std::ops::RangeInclusive;

use super::headers;
use crate::document::grammar::{
    Difference, Findings, Map, Value, Words, boolean, list, range, string, values,
};
use crate::model::{HttpCheck, Method, Statuses};

pub(crate) const METHOD: Words<Method> =
    Words { noun: "method", all: &Method::ALL, name: Method::name, planned: &[] };

const STATUS: RangeInclusive<u16> = 100..=599;

/// Characters of a path with its query.
const PATH: RangeInclusive<usize> = 1..=2000;

/// Characters of an expression.
const BODY: RangeInclusive<usize> = 1..=1000;

pub(super) fn read(map: &mut Map<'_, '_>, default: HttpCheck) -> HttpCheck {
    let status = map.optional("status", |at, faults| {
        list(at, faults, |at, faults| {
            range(at, faults, ["status", "statuses"], &STATUS, "`200`, or `200-299`")
        })
    });
    let statuses = |read: Vec<Option<(u16, u16)>>| {
        let range = |(first, last)| Statuses { first, last };
        read.into_iter()
            .map(|read| read.map_or(Statuses { first: 200, last: 299 }, range))
            .collect()
    };
    HttpCheck {
        path: map.optional("path", string).unwrap_or(default.path),
        method: map.word("method", &METHOD).unwrap_or(default.method),
        http2: map.optional("http2", boolean).unwrap_or(default.http2),
        headers: headers::read(map),
        status: status.map_or(default.status, statuses),
        body: map.optional("body", string),
        digest: map.optional("digest", string),
    }
}

pub(super) fn write_status(page: &HttpCheck) -> Value {
    values(&page.status, |range| {
        if range.first == range.last {
            u32::from(range.first).into()
        } else {
            range.to_string().into()
        }
    })
}

pub(super) fn rules(path: &str, page: &HttpCheck, found: &mut Findings) {
    let at = |key: &str| format!("{path}.{key}");
    if !PATH.contains(&page.path.len()) {
        found.length(&at("path"), page.path.len(), "characters", &PATH);
    } else if !page.path.starts_with('/') || !page.path.chars().all(|c| c.is_ascii_graphic()) {
        found
            .add(at("path"), format!("invalid path {:?}", page.path))
            .hint("it must start with `/`; encode spaces as `%20`");
    }
    if page.status.is_empty() {
        found.add(at("status"), "is empty").hint("omit it to accept 200 to 299");
    }
    for (index, status) in page.status.iter().enumerate() {
        if !STATUS.contains(&status.first) || !STATUS.contains(&status.last) {
            found.add(format!("{path}.status[{index}]"), format!("{status} is outside 100 to 599"));
        }
    }
    if let Some(body) = &page.body {
        if !BODY.contains(&body.len()) {
            found.length(&at("body"), body.len(), "characters", &BODY);
        } else if let Err(error) = regex_lite::Regex::new(body) {
            found.add(at("body"), format!("invalid regular expression {body:?}: {error}"));
        }
    }
    if let Some(digest) = &page.digest
        && (digest.len() != 32 || !digest.chars().all(|c| c.is_ascii_hexdigit()))
    {
        found
            .add(at("digest"), format!("invalid MD5 sum {digest:?}"))
            .hint("expected 32 hexadecimal digits, as `md5sum` and `genhash` print them");
    }
    if page.method == Method::Head && (page.body.is_some() || page.digest.is_some()) {
        found
            .add(at("method"), "a response to `head` has no body to match")
            .hint("use `get`, or remove `body` and `digest`");
    }
}

pub(super) fn differences(old: &HttpCheck, new: &HttpCheck, difference: &mut Difference) {
    difference.field("check.path", &old.path, &new.path);
    difference.field("check.method", old.method.name(), new.method.name());
    difference.field("check.http2", old.http2, new.http2);
    difference.list("check.status", &old.status, &new.status, Statuses::to_string);
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    difference.field("check.body", text(&old.body), text(&new.body));
    difference.field("check.digest", text(&old.digest), text(&new.digest));
}
