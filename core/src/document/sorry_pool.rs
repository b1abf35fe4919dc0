//! A pool's fallback settings: `sorry`, `quorum` and `hysteresis`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::grammar::{Difference, Findings, Map, Value, number, string};
use crate::model::{Document, Pool, Sorry, TIERS, tiers};

/// Valid values of `quorum`. The total weight can be higher, but this maximum is enough for any pool.
pub(crate) const QUORUM: RangeInclusive<u64> = 1..=i32::MAX as u64;

pub(super) fn read(map: &mut Map<'_, '_>) -> Option<Sorry> {
    let pool = map.optional("sorry", string);
    let quorum = map.optional("quorum", number(&QUORUM));
    let hysteresis = map.optional("hysteresis", number(&(0..=*QUORUM.end())));
    if pool.is_none() && quorum.is_none() && hysteresis.is_none() {
        return None;
    }
    let quorum = quorum.unwrap_or(1);
    Some(Sorry { pool, quorum, hysteresis: hysteresis.unwrap_or_default() })
}

/// Returns the values of `sorry`, `quorum` and `hysteresis`.
pub(super) fn write(sorry: Option<&Sorry>) -> [Option<Value>; 3] {
    [
        sorry.and_then(|sorry| sorry.pool.as_deref()).map(Into::into),
        sorry.map(|sorry| sorry.quorum.into()),
        sorry.map(|sorry| sorry.hysteresis.into()),
    ]
}

pub(super) fn validate(document: &Document, findings: &mut Findings) {
    let pools: BTreeMap<&str, &Pool> =
        document.pools.iter().rev().map(|pool| (pool.name.as_str(), pool)).collect();
    let pool_by_name = |name: &str| pools.get(name).copied();
    for (index, pool) in document.pools.iter().enumerate() {
        let Some(sorry) = &pool.sorry else { continue };
        let path = |key: &str| format!("pools[{index}].{key}");
        findings.validate_range(&path("quorum"), sorry.quorum.into(), &QUORUM);
        if sorry.hysteresis > 0 && sorry.hysteresis >= sorry.quorum {
            let (hysteresis, quorum) = (sorry.hysteresis, sorry.quorum);
            findings
                .add(path("hysteresis"), format!("{hysteresis} is not below the quorum, {quorum}"))
                .hint("the pool goes down below `quorum` minus `hysteresis`, which must be at least 1")
                .depends_on([path("quorum")]);
        }
        let Some(sorry_name) = &sorry.pool else { continue };
        let Some(next) = pool_by_name(sorry_name) else {
            let names = document.pools.iter().map(|pool| pool.name.as_str());
            findings.report_dangling_reference(&path("sorry"), "pool", sorry_name, names, "pools");
            continue;
        };
        let chain: Vec<&str> = tiers(next, pool_by_name).map(|pool| pool.name.as_str()).collect();
        if let Some(position) = chain.iter().position(|name| *name == pool.name) {
            let cycle = [&[pool.name.as_str()], &chain[..=position]].concat().join(", ");
            findings
                .add(path("sorry"), format!("`{}` would be its own sorry pool: {cycle}", pool.name))
                .hint("remove `sorry` from the last pool");
        } else if chain.len() == TIERS && !has_cycle(&chain) {
            findings.add(path("sorry"), format!("the chain of sorry pools is longer than {TIERS}"));
        }
    }
}

/// Whether a chain of sorry pools contains a cycle. The pools in the cycle report it themselves.
fn has_cycle(names: &[&str]) -> bool {
    names.iter().enumerate().any(|(index, name)| names[..index].contains(name))
}

pub(super) fn diff(old: &Pool, new: &Pool, difference: &mut Difference) {
    let name = |pool: &Pool| pool.sorry_pool().unwrap_or_default().to_owned();
    difference.compare_field("sorry", name(old), name(new));
    let quorum = |pool: &Pool| pool.sorry.as_ref().map_or(1, |sorry| sorry.quorum);
    difference.compare_field("quorum", quorum(old), quorum(new));
    let hysteresis = |pool: &Pool| pool.sorry.as_ref().map_or(0, |sorry| sorry.hysteresis);
    difference.compare_field("hysteresis", hysteresis(old), hysteresis(new));
}
