//! What stands in for a pool: `sorry`, `quorum` and `hysteresis`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::grammar::{Difference, Findings, Map, Value, number, string};
use crate::model::{Document, Pool, Sorry, TIERS, tiers};

/// Weights add up to more; so much is enough for any pool.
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

/// `sorry`, `quorum` and `hysteresis`.
pub(super) fn write(sorry: Option<&Sorry>) -> [Option<Value>; 3] {
    [
        sorry.and_then(|sorry| sorry.pool.as_deref()).map(Into::into),
        sorry.map(|sorry| sorry.quorum.into()),
        sorry.map(|sorry| sorry.hysteresis.into()),
    ]
}

pub(super) fn rules(document: &Document, found: &mut Findings) {
    let pools: BTreeMap<&str, &Pool> =
        document.pools.iter().rev().map(|pool| (pool.name.as_str(), pool)).collect();
    let named = |name: &str| pools.get(name).copied();
    for (index, pool) in document.pools.iter().enumerate() {
        let Some(sorry) = &pool.sorry else { continue };
        let path = |key: &str| format!("pools[{index}].{key}");
        found.within(&path("quorum"), sorry.quorum.into(), &QUORUM);
        if sorry.hysteresis > 0 && sorry.hysteresis >= sorry.quorum {
            let (hysteresis, quorum) = (sorry.hysteresis, sorry.quorum);
            found
                .add(path("hysteresis"), format!("{hysteresis} is not below the quorum, {quorum}"))
                .hint("the pool goes down below `quorum` minus `hysteresis`, which must be at least 1")
                .about([path("quorum")]);
        }
        let Some(stand_in) = &sorry.pool else { continue };
        let Some(next) = named(stand_in) else {
            let names = document.pools.iter().map(|pool| pool.name.as_str());
            found.dangling(&path("sorry"), "pool", stand_in, names, "pools");
            continue;
        };
        let behind: Vec<&str> = tiers(next, named).map(|pool| pool.name.as_str()).collect();
        if let Some(place) = behind.iter().position(|name| *name == pool.name) {
            let way = [&[pool.name.as_str()], &behind[..=place]].concat().join(", ");
            found
                .add(path("sorry"), format!("`{}` would be its own sorry pool: {way}", pool.name))
                .hint("remove `sorry` from the last pool");
        } else if behind.len() == TIERS && !repeats(&behind) {
            found.add(path("sorry"), format!("the chain of sorry pools is longer than {TIERS}"));
        }
    }
}

/// Whether there is a circle, which its own members report.
fn repeats(names: &[&str]) -> bool {
    names.iter().enumerate().any(|(place, name)| names[..place].contains(name))
}

pub(super) fn differences(old: &Pool, new: &Pool, difference: &mut Difference) {
    let name = |pool: &Pool| pool.sorry_pool().unwrap_or_default().to_owned();
    difference.field("sorry", name(old), name(new));
    let settings = |pool: &Pool| {
        let sorry = pool.sorry.as_ref();
        sorry.map_or((1, 0), |sorry| (sorry.quorum, sorry.hysteresis))
    };
    let ((had, before), (has, after)) = (settings(old), settings(new));
    difference.field("quorum", had, has);
    difference.field("hysteresis", before, after);
}
