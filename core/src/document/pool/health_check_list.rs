//! `check` of a pool: one, or a list of those that must all pass.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use super::super::grammar::{At, Difference, Faults, Findings, Value, list, values};
use super::super::health_check;
use crate::model::{Check, Pool, PoolSource, RealServer};

/// So many checks may one real server have.
pub const CHECKS: RangeInclusive<usize> = 0..=16;

/// And so many a pool, with those that are for some of its real servers.
const ALL_CHECKS: usize = 1024;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Vec<Check> {
    match at.value {
        // Rules call it as if it stood there alone.
        Value::List(items) if let [value] = items.as_slice() => {
            vec![health_check::read(At { path: at.path, value }, faults)]
        }
        Value::List(_) => list(at, faults, health_check::read),
        Value::Null
        | Value::Bool(_)
        | Value::Integer(_)
        | Value::Float(_)
        | Value::Text(_)
        | Value::Map(_) => vec![health_check::read(at, faults)],
    }
}

/// One stands there without a list, as people write it.
pub(super) fn write(checks: &[Check]) -> Option<Value> {
    match checks {
        [] => None,
        [one] => Some(health_check::write(one)),
        several => Some(values(several, health_check::write)),
    }
}

pub(super) fn rules(pool_path: &str, pool: &Pool, found: &mut Findings) {
    let checks = &pool.checks;
    let mut own = BTreeMap::<SocketAddr, usize>::new();
    checks.iter().flat_map(|check| &check.only).for_each(|at| *own.entry(*at).or_default() += 1);
    let shared = checks.iter().filter(|check| check.only.is_empty()).count();
    let most = shared + own.values().max().unwrap_or(&0);
    found.count(&format!("{pool_path}.check"), "checks", most, &CHECKS);
    if checks.len() > ALL_CHECKS {
        let limit = 0..=ALL_CHECKS;
        return found.count(&format!("{pool_path}.check"), "checks", checks.len(), &limit);
    }
    for (index, check) in checks.iter().enumerate() {
        let path = format!("{pool_path}.{}", name(checks, index));
        health_check::rules(&path, check, found);
        if let Some(other) = checks[..index].iter().position(|other| other == check) {
            found.add(path, format!("duplicate of check[{other}]")).hint("remove it");
            continue;
        }
        if check.dynamic
            && let Some(other) = checks[..index].iter().position(|other| {
                other.dynamic
                    && (check.only.is_empty() || check.only.iter().any(|at| other.is_for(*at)))
            })
        {
            found
                .add(format!("{path}.dynamic"), format!("check[{other}] is also dynamic: only one check can set a real server's weight"))
                .hint("remove it");
        }
        let portless = |server: &RealServer| server.port == 0 && check.is_for(server.socket_addr());
        if let (PoolSource::Listed(listed), None) = (&pool.source, check.port)
            && check.kind.has_port()
            && let Some(server) = listed.iter().position(portless)
        {
            found
                .add(
                    format!("{path}.port"),
                    format!("is missing: real_servers[{server}] has no port of its own"),
                )
                .hint("set the port to probe")
                .about([format!("{pool_path}.real_servers[{server}].port")]);
        }
    }
}

/// Where a check stands in its pool.
pub(in crate::document) fn name(checks: &[Check], index: usize) -> String {
    if checks.len() == 1 { "check".to_owned() } else { format!("check[{index}]") }
}

pub(super) fn differences(old: &[Check], new: &[Check], difference: &mut Difference) {
    if old.len() != new.len() {
        let kinds = |checks: &[Check]| {
            let kinds: Vec<&str> = checks.iter().map(|check| check.kind.name()).collect();
            kinds.join(", ")
        };
        difference.field("check", kinds(old), kinds(new));
        return;
    }
    for (index, (was, is)) in old.iter().zip(new).enumerate() {
        let mut own = Difference::default();
        health_check::differences(was, is, &mut own);
        let name = name(new, index);
        difference.0.extend(own.0.iter().map(|line| line.replacen("check", &name, 1)));
    }
}
