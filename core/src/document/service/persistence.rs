//! A service's `persistence` and `persistence_*` keys, which keep a client on one real server.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::document::grammar::{At, Difference, Faults, Findings, Map, Value, duration, number};
use crate::model::{Engine, Persistence, Service, text};

/// Valid persistence timeouts, in whole seconds. The maximum is ipvsadm's (`MAX_TIMEOUT`, 31 days).
pub(crate) const PERSISTENCE: RangeInclusive<Duration> =
    Duration::ZERO..=Duration::from_hours(31 * 24);

/// Valid IPv6 prefix lengths for persistence (`ip_vs_ctl.c`, `ip_vs_add_service`).
pub(crate) const PERSISTENCE_PREFIX: RangeInclusive<u64> = 1..=128;

pub(super) fn read(map: &mut Map<'_, '_>) -> Persistence {
    let default = Persistence::default();
    Persistence {
        timeout: map.optional("persistence", duration).unwrap_or_default(),
        netmask: map.optional("persistence_netmask", read_netmask).unwrap_or(default.netmask),
        prefix: map
            .optional("persistence_prefix", number(&PERSISTENCE_PREFIX))
            .unwrap_or(default.prefix),
        engine: map.optional_keyword("persistence_engine", &Engine::KEYWORDS),
    }
}

fn read_netmask(at: At<'_>, faults: &mut Faults) -> Ipv4Addr {
    let parsed = if let Value::Text(text) = at.value { text.parse().ok() } else { None };
    parsed.unwrap_or_else(|| {
        let hint = "use a mask such as `255.255.255.0`; for IPv6, use `persistence_prefix`";
        faults.hint(&at.path, format!("{} is not an IPv4 netmask", at.value.describe()), hint);
        Ipv4Addr::BROADCAST
    })
}

pub(super) fn validate(path: &str, service: &Service, findings: &mut Findings) {
    let persistence = &service.persistence;
    let timeout_path = format!("{path}.persistence");
    let timeout = persistence.timeout;
    findings.validate_kernel_timeout(&timeout_path, timeout, &PERSISTENCE);
    let prefix_path = format!("{path}.persistence_prefix");
    findings.validate_range(&prefix_path, persistence.prefix.into(), &PERSISTENCE_PREFIX);
    let default = Persistence::default();
    let dependent_keys = [
        ("persistence_netmask", persistence.netmask != default.netmask),
        ("persistence_prefix", persistence.prefix != default.prefix),
        ("persistence_engine", persistence.engine.is_some()),
    ];
    for (key, _) in dependent_keys.into_iter().filter(|(_, is_set)| *is_set && timeout.is_zero()) {
        findings
            .add(format!("{path}.{key}"), "has no effect without `persistence`")
            .hint("set `persistence`, or remove it")
            .depends_on([timeout_path.clone()]);
    }
    if let Some(engine) = persistence.engine.filter(|_| !service.may_be_udp()) {
        let message = format!("the kernel's {} engine supports only UDP", engine.name());
        findings
            .add(format!("{path}.persistence_engine"), message)
            .hint("remove it, or set `protocol: udp`")
            .depends_on([format!("{path}.protocol")]);
    }
}

pub(super) fn diff(old: &Persistence, new: &Persistence, difference: &mut Difference) {
    difference.compare_by("persistence", old.timeout, new.timeout, text::duration);
    difference.compare_field("persistence_netmask", old.netmask, new.netmask);
    difference.compare_field("persistence_prefix", old.prefix, new.prefix);
    let engine = |engine: Option<Engine>| engine.map_or("", Engine::name);
    difference.compare_field("persistence_engine", engine(old.engine), engine(new.engine));
}
