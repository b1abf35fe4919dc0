//! An item of `pools`: real servers and their health checks.

mod health_check_list;

use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::scalars::enum_fields;
use super::grammar::simple_fields::settings;
use super::grammar::{
    At, Difference, Faults, Findings, Map, Value, list, string, validate_unique_names, write_list,
};
use super::health_check;
use crate::document::grammar::{Key, Kind, literal};
pub(super) use health_check_list::check_path;
pub use health_check_list::{CHECKS, NO_CHECK};

use super::{discovery, real_server, sorry_pool};
use crate::model::{Document, NewServers, OnFailure, Pool, PoolSource, text};

settings! {
    POOL, SETTINGS: Pool { name, source = PoolSource::Listed(Vec::new()), guard, checks, sorry }
    Key::new("name", Kind::Name, "Name of the pool").required();
    Key::new("real_servers", Kind::List(&Kind::Map(&real_server::REAL_SERVER)),
        "Static real servers. `[]` is an empty pool").up_to(250_000).default("required, or `discovery`");
    Key::new("discovery", Kind::Map(&discovery::DISCOVERY), "One discovery source");
    Key::new("check", Kind::OneOrList(&Kind::Map(&health_check::CHECK)),
        "Health checks, all of which must pass: up to 16 for a real server and 1024 for a pool. With `none`, every \
        real server counts as up").up_to(1024)
        .default("required if a service uses the pool, unless its source reports health");
    Key::new("min_healthy", Kind::Number(&MIN_HEALTHY),
        "Health checks never reduce the pool below this many real servers").defaults_to(literal!(0)) => min_healthy;
    Key::new("sorry", Kind::Name, "Fallback pool, used while this pool is below `quorum`");
    Key::new("quorum", Kind::Number(&sorry_pool::QUORUM),
        "Minimum total weight of healthy real servers for the pool to count as up").defaults_to(literal!(1));
    Key::new("hysteresis", Kind::Integer,
        "Margin around `quorum`: the pool goes down below `quorum` minus this, and recovers at `quorum` plus this. \
        Must be less than `quorum`").defaults_to(literal!(0));
    Key::new("on_failure", Kind::Word(&OnFailure::KEYWORDS),
        "What happens to a real server that fails its health check. `remove` ends its connections. `drain` keeps them, \
        with weight 0").defaults_to(literal!("remove")) => on_failure.omit_default();
    Key::new("new_servers", Kind::Word(&NewServers::KEYWORDS),
        "State of a new real server until its first check result. With `auto`, it is down while the ready real \
        servers are enough for the pool. A real server that is already up in another pool starts as up").defaults_to(literal!("up"))
        .in_files("`auto`; a stored `up` stays below cluster version 12")
        => new_servers.write_if(|pool| !pool.checks.is_empty());
    Key::new("slow_start", Kind::Duration(&SLOW_START),
        "A recovered or undrained server reaches its weight in ten steps over this time") => slow_start.omit_default();
    Key::new("suspect", Kind::Boolean,
        "When a real server's agent reports a closed listener or goes silent, runs the checks at once. If one fails, \
        the server gets no new connections during the retries").defaults_to(literal!(true)) => suspect.appended();
}

/// Valid slow start durations. The minimum leaves time to commit each of the ten weight increases through Raft.
const SLOW_START: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_hours(1);

/// Valid values of `min_healthy`, the number of real servers that health checks never remove.
pub(super) const MIN_HEALTHY: RangeInclusive<u64> = 0..=65_535;

enum_fields!(OnFailure, NewServers);

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Pool {
    let mut map = Map::open(at, &POOL, faults);
    let name = map.required("name", string).unwrap_or_default();
    let listed = map.optional("real_servers", |at, faults| list(at, faults, real_server::read));
    let discovered = map.optional("discovery", discovery::read);
    let guard =
        discovered.as_ref().and_then(|discovered| Some(discovered.as_ref()?.1)).unwrap_or_default();
    let source = match (listed, discovered) {
        (Some(_), Some(_)) => {
            let hint = "remove `discovery` or `real_servers`";
            map.reject_key("discovery", "cannot be combined with `real_servers`", hint);
            PoolSource::Listed(Vec::new())
        }
        (None, Some(Some((discovered, _)))) => PoolSource::Discovery(discovered),
        (Some(listed), None) => PoolSource::Listed(listed),
        (None, Some(None)) => PoolSource::Listed(Vec::new()),
        (None, None) => {
            let hint = "set `real_servers` or `discovery`; an empty pool is `real_servers: []`";
            map.report_missing("real_servers", hint);
            PoolSource::Listed(Vec::new())
        }
    };
    let checks = map.optional("check", health_check_list::read).flatten();
    for key in ["on_failure", "new_servers", "suspect"] {
        if checks.is_none() && map.contains_key(key) {
            let message = "has no effect without a health check";
            map.reject_key(key, message, "add a `check`, or remove it");
        }
    }
    let (checks, sorry) = (checks.unwrap_or_default(), sorry_pool::read(&mut map));
    Pool { name, source, guard, checks, sorry, ..SETTINGS.read(&mut map) }
}

pub(super) fn write(pool: &Pool) -> Value {
    let (listed, discovered) = match &pool.source {
        PoolSource::Listed(listed) => (Some(write_list(listed, real_server::write)), None),
        PoolSource::Discovery(discovered) => (None, Some(discovery::write(discovered, pool.guard))),
    };
    let [sorry_pool_name, quorum, hysteresis] = sorry_pool::write(pool.sorry.as_ref());
    let (name, checks) =
        (Some(pool.name.as_str().into()), Some(health_check_list::write(&pool.checks)));
    SETTINGS.write(pool, [name, listed, discovered, checks, sorry_pool_name, quorum, hysteresis])
}

pub(super) fn validate(document: &Document, findings: &mut Findings) {
    validate_unique_names("pools", document.pools.iter().map(|pool| pool.name.as_str()), findings);
    let vips = super::vip::groups_by_address(&document.vips);
    for (index, pool) in document.pools.iter().enumerate() {
        let path = format!("pools[{index}]");
        match &pool.source {
            PoolSource::Listed(listed) => real_server::validate(&path, listed, &vips, findings),
            PoolSource::Discovery(source) => {
                discovery::validate(&format!("{path}.discovery"), source, pool.guard, findings);
            }
        }
        health_check_list::validate(&path, pool, findings);
        SETTINGS.validate(&path, pool, findings);
    }
    sorry_pool::validate(document, findings);
}

pub(super) fn diff(old: &Pool, new: &Pool, difference: &mut Difference) {
    match (&old.source, &new.source) {
        (PoolSource::Listed(old), PoolSource::Listed(new)) => {
            real_server::diff(old, new, difference);
        }
        (PoolSource::Listed(_) | PoolSource::Discovery(_), _) => {
            difference.compare_by("source", &old.source, &new.source, describe_source);
        }
    }
    difference.compare_by("discovery.hold_back", old, new, |it| text::duration(it.guard.hold_back));
    difference.compare_by("discovery.drain", old, new, |it| text::duration(it.guard.drain));
    health_check_list::diff(&old.checks, &new.checks, difference);
    SETTINGS.diff_bound_keys("", old, new, difference);
    sorry_pool::diff(old, new, difference);
}

/// Formats a pool's source of real servers as one line.
fn describe_source(source: &PoolSource) -> String {
    match source {
        PoolSource::Listed(listed) => format!("{} listed real servers", listed.len()),
        PoolSource::Discovery(discovered) => discovery::describe(discovered),
    }
}
