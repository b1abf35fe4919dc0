//! The payload and the expected reply of `udp` health checks.

use std::ops::RangeInclusive;

use crate::document::grammar::{Difference, Findings, Map, string};
use crate::model::{Exchange, Pattern};

/// Valid lengths of a payload or reply pattern, in characters.
const PATTERN_LEN: RangeInclusive<usize> = 1..=2000;

const HEX_FORMAT_HINT: &str =
    "use pairs of hex digits after `0x`, such as `0x0a1b`, or text that does not start with `0x`";

pub(super) fn read(map: &mut Map<'_, '_>, default: Exchange) -> Exchange {
    Exchange {
        payload: map.optional("payload", string).unwrap_or(default.payload),
        reply: map.optional("reply", string),
    }
}

pub(super) fn validate(path: &str, exchange: &Exchange, findings: &mut Findings) {
    let Exchange { payload, reply } = exchange;
    let key_path = format!("{path}.payload");
    if !PATTERN_LEN.contains(&payload.len()) {
        findings.report_length(&key_path, payload.len(), "characters", &PATTERN_LEN);
    } else if Pattern::read(payload).and_then(|it| it.bytes()).is_none_or(|it| it.is_empty()) {
        findings.add(key_path, "invalid payload").hint(HEX_FORMAT_HINT);
    }
    let Some(reply) = reply else { return };
    let key_path = format!("{path}.reply");
    if reply.len() > *PATTERN_LEN.end() {
        findings.report_length(&key_path, reply.len(), "characters", &(0..=*PATTERN_LEN.end()));
    } else if Pattern::read(reply).is_none() {
        findings
            .add(key_path, "invalid reply pattern")
            .hint(format!("{HEX_FORMAT_HINT}; `X` is any digit"));
    }
}

pub(super) fn diff(old: &Exchange, new: &Exchange, difference: &mut Difference) {
    difference.compare_field("check.payload", &old.payload, &new.payload);
    let reply = |exchange: &Exchange| match &exchange.reply {
        Some(reply) => format!("{reply:?}"),
        None => "none".to_owned(),
    };
    difference.compare_field("check.reply", reply(old), reply(new));
}
