//! One of `pools`: real servers behind services.

mod checks;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, Words, duration, list, number, object,
    span, string, unique_names, values,
};
pub use checks::CHECKS;
pub(super) use checks::name as check_name;

use super::{discovery, real_server, sorry_pool};
use crate::model::{Document, Guard, NewServers, OnFailure, Pool, PoolSource, text};

pub(super) const OBJECTS: &[&Object] = &[&POOL];

const POOL: Object = Object {
    name: "Pool",
    keys: &[
        "name",
        "real_servers",
        "discovery",
        "check",
        "min_healthy",
        "sorry",
        "quorum",
        "hysteresis",
        "on_failure",
        "new_servers",
        "slow_start",
    ],
    planned: &[],
};

static ON_FAILURE: Words<OnFailure> = Words {
    noun: "way to treat failures",
    all: &OnFailure::ALL,
    name: OnFailure::name,
    planned: &[],
};

static NEW_SERVERS: Words<NewServers> =
    Words { noun: "state", all: &NewServers::ALL, name: NewServers::name, planned: &[] };

/// A tenth of it is long enough for the log to follow.
const SLOW_START: RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(3600);

/// Real servers that checks never remove.
const MIN_HEALTHY: RangeInclusive<u64> = 0..=65_535;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Pool {
    let mut map = Map::open(at, &POOL, faults);
    let name = map.required("name", string).unwrap_or_default();
    let listed = map.optional("real_servers", |at, faults| list(at, faults, real_server::read));
    let found = map.optional("discovery", discovery::read);
    let guard = found.as_ref().and_then(|found| Some(found.as_ref()?.1)).unwrap_or_default();
    let source = match (listed, found) {
        (Some(_), Some(_)) => {
            map.refuse(
                "discovery",
                "a pool has either listed real servers or a source",
                "leave out `discovery` or `real_servers`",
            );
            PoolSource::Listed(Vec::new())
        }
        (None, Some(Some((found, _)))) => PoolSource::Discovery(found),
        (Some(listed), None) => PoolSource::Listed(listed),
        (None, Some(None)) => PoolSource::Listed(Vec::new()),
        (None, None) => {
            map.missing("real_servers", "`discovery` may be there instead; an empty pool has `[]`");
            PoolSource::Listed(Vec::new())
        }
    };
    let checks = map.optional("check", checks::read);
    for key in ["on_failure", "new_servers"] {
        if checks.is_none() && map.has(key) {
            let why = "without a check, every real server counts as up";
            map.refuse(key, why, "add a `check`, or leave it out");
        }
    }
    Pool {
        name,
        source,
        guard,
        checks: checks.unwrap_or_default(),
        on_failure: map.word("on_failure", &ON_FAILURE).unwrap_or_default(),
        new_servers: map.word("new_servers", &NEW_SERVERS).unwrap_or_default(),
        slow_start: map.optional("slow_start", duration),
        min_healthy: map.optional("min_healthy", number(&MIN_HEALTHY)).unwrap_or_default(),
        sorry: sorry_pool::read(&mut map),
    }
}

pub(super) fn write(pool: &Pool) -> Value {
    let (listed, found) = match &pool.source {
        PoolSource::Listed(listed) => (Some(values(listed, real_server::write)), None),
        PoolSource::Discovery(found) => (None, Some(discovery::write(found, pool.guard))),
    };
    let [stand_in, quorum, hysteresis] = sorry_pool::write(pool.sorry.as_ref());
    object(
        &POOL,
        [
            Some(pool.name.as_str().into()),
            listed,
            found,
            checks::write(&pool.checks),
            Some(pool.min_healthy.into()),
            stand_in,
            quorum,
            hysteresis,
            // Earlier versions know no such keys, and the defaults are what they do.
            (pool.on_failure != OnFailure::default()).then(|| pool.on_failure.name().into()),
            (pool.new_servers != NewServers::default()).then(|| pool.new_servers.name().into()),
            pool.slow_start.map(span),
        ],
    )
}

pub(super) fn rules(document: &Document, found: &mut Findings) {
    unique_names("pools", document.pools.iter().map(|pool| pool.name.as_str()), found);
    let mut vips: BTreeMap<IpAddr, &str> = BTreeMap::new();
    for vip in &document.vips {
        for address in &vip.addresses {
            vips.entry(*address).or_insert(&vip.name);
        }
    }
    for (index, pool) in document.pools.iter().enumerate() {
        let path = format!("pools[{index}]");
        match &pool.source {
            PoolSource::Listed(listed) => real_server::rules(&path, listed, &vips, found),
            PoolSource::Discovery(found_by) => {
                discovery::rules(&format!("{path}.discovery"), found_by, pool.guard, found);
            }
        }
        checks::rules(&path, pool, found);
        if let Some(slow_start) = pool.slow_start {
            found.span(&format!("{path}.slow_start"), slow_start, &SLOW_START);
        }
        let path = format!("{path}.min_healthy");
        found.within(&path, pool.min_healthy.into(), &MIN_HEALTHY);
    }
    sorry_pool::rules(document, found);
}

pub(super) fn differences(old: &Pool, new: &Pool, difference: &mut Difference) {
    match (&old.source, &new.source) {
        (PoolSource::Listed(old), PoolSource::Listed(new)) => {
            real_server::differences(old, new, difference);
        }
        (PoolSource::Listed(_) | PoolSource::Discovery(_), _) => {
            difference.field("source", source(&old.source), source(&new.source));
        }
    }
    let spans = |guard: Guard| [guard.hold_back, guard.drain].map(text::duration);
    let ([held, drained], [holds, drains]) = (spans(old.guard), spans(new.guard));
    difference.field("discovery.hold_back", held, holds);
    difference.field("discovery.drain", drained, drains);
    checks::differences(&old.checks, &new.checks, difference);
    difference.field("on_failure", old.on_failure.name(), new.on_failure.name());
    difference.field("new_servers", old.new_servers.name(), new.new_servers.name());
    let slow_start = |pool: &Pool| pool.slow_start.map(text::duration).unwrap_or_default();
    difference.field("slow_start", slow_start(old), slow_start(new));
    difference.field("min_healthy", old.min_healthy, new.min_healthy);
    sorry_pool::differences(old, new, difference);
}

/// A source in one line, every setting of it.
fn source(source: &PoolSource) -> String {
    match source {
        PoolSource::Listed(listed) => format!("{} listed real servers", listed.len()),
        PoolSource::Discovery(found_by) => discovery::told(found_by),
    }
}
