//! `persistence` of a service, and what else begins with that word: how clients stay on one real server.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::document::grammar::{
    At, Difference, Faults, Findings, Map, Value, Words, duration, number, whole,
};
use crate::model::{Engine, Listen, Persistence, Protocol, Service, text};

pub(crate) const ENGINE: Words<Engine> =
    Words { noun: "persistence engine", all: &Engine::ALL, name: Engine::name, planned: &[] };

/// Persistence, in whole seconds; ipvsadm's limit (`MAX_TIMEOUT`, 31 days).
pub const PERSISTENCE: RangeInclusive<Duration> =
    Duration::ZERO..=Duration::from_secs(31 * 24 * 3600);

/// IPv6 prefix lengths of persistence (`ip_vs_ctl.c`, `ip_vs_add_service`).
pub const PERSISTENCE_PREFIX: RangeInclusive<u64> = 1..=128;

pub(super) fn read(map: &mut Map<'_, '_>) -> Persistence {
    let default = Persistence::default();
    Persistence {
        timeout: map.optional("persistence", duration).unwrap_or_default(),
        netmask: map.optional("persistence_netmask", netmask).unwrap_or(default.netmask),
        prefix: map
            .optional("persistence_prefix", number(&PERSISTENCE_PREFIX))
            .unwrap_or(default.prefix),
        engine: map.word("persistence_engine", &ENGINE),
    }
}

fn netmask(at: At<'_>, faults: &mut Faults) -> Ipv4Addr {
    let read = match at.value {
        Value::Text(text) => text.parse().ok(),
        Value::Null
        | Value::Bool(_)
        | Value::Integer(_)
        | Value::Float(_)
        | Value::List(_)
        | Value::Map(_) => None,
    };
    read.unwrap_or_else(|| {
        faults.hint(
            &at.path,
            format!("{} is not an IPv4 netmask", at.value.describe()),
            "use a mask such as `255.255.255.0`; for IPv6, use `persistence_prefix`",
        );
        Ipv4Addr::BROADCAST
    })
}

pub(super) fn rules(path: &str, service: &Service, found: &mut Findings) {
    let persistence = &service.persistence;
    let at = format!("{path}.persistence");
    let span = persistence.timeout;
    found.span(&at, span, &PERSISTENCE);
    if !whole(span, Duration::from_secs(1)) {
        let message = format!("{} is not in whole seconds", text::duration(span));
        found
            .add(at.clone(), message)
            .hint("round it: the kernel stores this timeout in whole seconds");
    }
    let prefix = format!("{path}.persistence_prefix");
    found.within(&prefix, persistence.prefix.into(), &PERSISTENCE_PREFIX);
    let default = Persistence::default();
    let rests_on_it = [
        ("persistence_netmask", persistence.netmask != default.netmask),
        ("persistence_prefix", persistence.prefix != default.prefix),
        ("persistence_engine", persistence.engine.is_some()),
    ];
    for (key, _) in rests_on_it.into_iter().filter(|(_, set)| *set && span.is_zero()) {
        found
            .add(format!("{path}.{key}"), "has no effect without `persistence`")
            .hint("set `persistence`, or remove it")
            .about([at.clone()]);
    }
    let udp = match &service.listen {
        Listen::Port { protocol, .. } => *protocol == Protocol::Udp,
        Listen::Mark { .. } => true,
    };
    if let Some(engine) = persistence.engine.filter(|_| !udp) {
        found
            .add(
                format!("{path}.persistence_engine"),
                format!("the kernel's {} engine supports only UDP", engine.name()),
            )
            .hint("remove it, or set `protocol: udp`")
            .about([format!("{path}.protocol")]);
    }
}

pub(super) fn differences(old: &Persistence, new: &Persistence, difference: &mut Difference) {
    difference.field("persistence", text::duration(old.timeout), text::duration(new.timeout));
    difference.field("persistence_netmask", old.netmask, new.netmask);
    difference.field("persistence_prefix", old.prefix, new.prefix);
    let engine = |engine: Option<Engine>| engine.map_or("", Engine::name);
    difference.field("persistence_engine", engine(old.engine), engine(new.engine));
}
