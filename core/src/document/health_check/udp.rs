//! What `udp` checks send, and what must come.

use std::ops::RangeInclusive;

use crate::document::grammar::{Difference, Findings, Map, string};
use crate::model::{Exchange, Pattern};

/// Characters of a datagram.
const DATAGRAM: RangeInclusive<usize> = 1..=2000;

const DIGITS: &str =
    "use pairs of hex digits after `0x`, such as `0x0a1b`, or text that does not start with `0x`";

pub(super) fn read(map: &mut Map<'_, '_>, default: Exchange) -> Exchange {
    Exchange {
        payload: map.optional("payload", string).unwrap_or(default.payload),
        reply: map.optional("reply", string),
    }
}

pub(super) fn rules(path: &str, exchange: &Exchange, found: &mut Findings) {
    let Exchange { payload, reply } = exchange;
    let at = format!("{path}.payload");
    if !DATAGRAM.contains(&payload.len()) {
        found.length(&at, payload.len(), "characters", &DATAGRAM);
    } else if Pattern::read(payload).and_then(|it| it.bytes()).is_none_or(|it| it.is_empty()) {
        found.add(at, format!("invalid payload {payload:?}")).hint(DIGITS);
    }
    let Some(reply) = reply else { return };
    let at = format!("{path}.reply");
    if reply.len() > *DATAGRAM.end() {
        found.length(&at, reply.len(), "characters", &(0..=*DATAGRAM.end()));
    } else if Pattern::read(reply).is_none() {
        found
            .add(at, format!("invalid reply pattern {reply:?}"))
            .hint(format!("{DIGITS}; `X` is any digit"));
    }
}

pub(super) fn differences(old: &Exchange, new: &Exchange, difference: &mut Difference) {
    difference.field("check.payload", &old.payload, &new.payload);
    let reply = |exchange: &Exchange| match &exchange.reply {
        Some(reply) => format!("{reply:?}"),
        None => "none".to_owned(),
    };
    difference.field("check.reply", reply(old), reply(new));
}
