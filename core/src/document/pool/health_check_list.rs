//! A pool's `check` key: one health check, a list of checks that must all pass, or `none`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use super::super::grammar::{At, Difference, Faults, Findings, Value, list, write_list};
use super::super::health_check;
use crate::model::{Check, Pool, PoolSource, RealServer};

/// Valid numbers of health checks for one real server.
pub const CHECKS: RangeInclusive<usize> = 0..=16;

/// Maximum number of health checks in a pool, including checks that apply to only some of its real servers.
const MAX_CHECKS_PER_POOL: usize = 1024;

/// The value of `check` for a pool without health checks.
pub const NO_CHECK: &str = "none";

/// Returns `None` for [`NO_CHECK`].
pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Option<Vec<Check>> {
    Some(match at.value {
        Value::Text(word) if word == NO_CHECK => return None,
        // Use the path `check` without an index for a single item, as validation does.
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
    })
}

/// Writes the `check` key. A single check is written without a list, as users write it.
pub(super) fn write(checks: &[Check]) -> Value {
    match checks {
        [] => NO_CHECK.into(),
        [check] => health_check::write(check),
        several => write_list(several, health_check::write),
    }
}

pub(super) fn validate(pool_path: &str, pool: &Pool, findings: &mut Findings) {
    let checks = &pool.checks;
    let mut scoped_counts = BTreeMap::<SocketAddr, usize>::new();
    for address in checks.iter().flat_map(|check| &check.only) {
        *scoped_counts.entry(*address).or_default() += 1;
    }
    let shared_count = checks.iter().filter(|check| check.only.is_empty()).count();
    let max_per_server = shared_count + scoped_counts.values().max().unwrap_or(&0);
    let list_path = format!("{pool_path}.check");
    findings.validate_count(&list_path, "checks", max_per_server, &CHECKS);
    if checks.len() > MAX_CHECKS_PER_POOL {
        let limit = 0..=MAX_CHECKS_PER_POOL;
        return findings.validate_count(&list_path, "checks", checks.len(), &limit);
    }
    for (index, check) in checks.iter().enumerate() {
        let path = format!("{pool_path}.{}", check_path(checks, index));
        health_check::validate(&path, check, findings);
        if let Some(other) = checks[..index].iter().position(|other| other == check) {
            findings.add(path, format!("duplicate of check[{other}]")).hint("remove it");
            continue;
        }
        if check.dynamic
            && let Some(other) = checks[..index].iter().position(|other| {
                other.dynamic
                    && (check.only.is_empty()
                        || check.only.iter().any(|address| other.is_for(*address)))
            })
        {
            findings
                .add(format!("{path}.dynamic"), format!("check[{other}] is also dynamic: only one check can set a real server's weight"))
                .hint("remove it");
        }
        let lacks_port =
            |server: &RealServer| server.port == 0 && check.is_for(server.socket_addr());
        if let (PoolSource::Listed(listed), None) = (&pool.source, check.port)
            && check.kind.has_port()
            && let Some(server) = listed.iter().position(lacks_port)
        {
            let message = format!("is missing: real_servers[{server}] has no port of its own");
            findings
                .add(format!("{path}.port"), message)
                .hint("set the port to probe")
                .depends_on([format!("{pool_path}.real_servers[{server}].port")]);
        }
    }
}

/// Returns a check's path within its pool: `check` or `check[INDEX]`.
pub(in crate::document) fn check_path(checks: &[Check], index: usize) -> String {
    if checks.len() == 1 { "check".to_owned() } else { format!("check[{index}]") }
}

pub(super) fn diff(old: &[Check], new: &[Check], difference: &mut Difference) {
    if old.len() != new.len() {
        let kinds = |checks: &[Check]| {
            let kinds: Vec<&str> = checks.iter().map(|check| check.kind.name()).collect();
            kinds.join(", ")
        };
        difference.compare_field("check", kinds(old), kinds(new));
        return;
    }
    for (index, (old_check, new_check)) in old.iter().zip(new).enumerate() {
        let mut check_difference = Difference::default();
        health_check::diff(old_check, new_check, &mut check_difference);
        let name = check_path(new, index);
        difference.0.extend(check_difference.0.iter().map(|line| line.replacen("check", &name, 1)));
    }
}
