//! What one document has and another has not: enough to make the one from the other.
//!
//! Log, history and snapshots keep this in place of whole documents, so that a changed weight costs what one weight costs.

use std::collections::BTreeMap;

use super::{Document, Pool, PoolSource, RealServer};

/// How a document is made from another one, the *base*.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amendment {
    /// The fleet's part, which is always whole, and the items that the base has not.
    pub new: Document,
    /// The order of VIP groups.
    pub vips: Vec<Run>,
    /// The order of pools.
    pub pools: Vec<Run>,
    /// The order of services.
    pub services: Vec<Run>,
    /// Those pools of `new` that have only the real servers which the base's pool has not.
    pub filled: Vec<Filled>,
}

/// Items that follow one another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The place of the first one in the base; `None`: these are the next ones of what is new.
    pub from: Option<usize>,
    /// How many.
    pub count: usize,
}

/// A pool whose real servers are in part those that it had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filled {
    /// Its place among the new pools.
    pub pool: usize,
    /// The place in the base of the pool that it was.
    pub from: usize,
    /// The order of its real servers.
    pub real_servers: Vec<Run>,
}

impl Amendment {
    /// What `document` has and `base` has not.
    #[must_use]
    pub fn between(base: &Document, document: &Document) -> Self {
        let vips = compare(&base.vips, &document.vips, |vip| &vip.name);
        let mut pools = compare(&base.pools, &document.pools, |pool| &pool.name);
        let services = compare(&base.services, &document.services, |service| &service.name);
        let filled = fill(&base.pools, &mut pools.new);
        Self {
            new: Document {
                fleet: document.fleet.clone(),
                vips: vips.new,
                pools: pools.new,
                services: services.new,
            },
            vips: vips.runs,
            pools: pools.runs,
            services: services.runs,
            filled,
        }
    }

    /// The document that this makes from `base`; `None` if it was not made for that base.
    #[must_use]
    pub fn on(&self, base: &Document) -> Option<Document> {
        let mut pools = self.new.pools.clone();
        for filled in &self.filled {
            let pool = pools.get_mut(filled.pool)?;
            let (PoolSource::Listed(before), PoolSource::Listed(new)) =
                (&base.pools.get(filled.from)?.source, &pool.source)
            else {
                return None;
            };
            pool.source = PoolSource::Listed(join(&filled.real_servers, before, new)?);
        }
        Some(Document {
            fleet: self.new.fleet.clone(),
            vips: join(&self.vips, &base.vips, &self.new.vips)?,
            pools: join(&self.pools, &base.pools, &pools)?,
            services: join(&self.services, &base.services, &self.new.services)?,
        })
    }
}

struct Compared<T> {
    runs: Vec<Run>,
    new: Vec<T>,
}

/// Finds each item in the base, first where the one before it was followed, then by its key.
fn compare<'a, T: Clone + PartialEq, K: Ord>(
    base: &'a [T],
    items: &'a [T],
    key: impl Fn(&'a T) -> K,
) -> Compared<T> {
    let places: BTreeMap<K, usize> = (0..).zip(base).map(|(at, item)| (key(item), at)).collect();
    let (mut runs, mut new): (Vec<Run>, Vec<T>) = (Vec::new(), Vec::new());
    let mut next = 0;
    for item in items {
        let stays = |at: &usize| base.get(*at) == Some(item);
        let from =
            Some(next).filter(stays).or_else(|| places.get(&key(item)).copied().filter(stays));
        match from {
            Some(at) => next = at + 1,
            None => new.push(item.clone()),
        }
        match runs.last_mut() {
            Some(run) if run.from.map(|first| first + run.count) == from => run.count += 1,
            Some(_) | None => runs.push(Run { from, count: 1 }),
        }
    }
    Compared { runs, new }
}

/// Takes out of each new pool the real servers that the pool of its name had.
fn fill(base: &[Pool], new: &mut [Pool]) -> Vec<Filled> {
    if new.is_empty() {
        return Vec::new();
    }
    let places: BTreeMap<&str, usize> =
        (0..).zip(base).map(|(at, pool)| (pool.name.as_str(), at)).collect();
    let mut filled = Vec::new();
    for (pool, changed) in new.iter_mut().enumerate() {
        let Some(&from) = places.get(changed.name.as_str()) else { continue };
        let (Some(PoolSource::Listed(before)), PoolSource::Listed(now)) =
            (base.get(from).map(|pool| &pool.source), &changed.source)
        else {
            continue;
        };
        let compared = compare(before, now, RealServer::socket_addr);
        changed.source = PoolSource::Listed(compared.new);
        filled.push(Filled { pool, from, real_servers: compared.runs });
    }
    filled
}

/// The items of all runs; `None` if a run has more than there is, or something new is left over.
fn join<T: Clone>(runs: &[Run], base: &[T], mut new: &[T]) -> Option<Vec<T>> {
    let mut items = Vec::new();
    for run in runs {
        let taken = match run.from {
            Some(from) => base.get(from..from.checked_add(run.count)?)?,
            None => {
                let (taken, rest) = new.split_at_checked(run.count)?;
                new = rest;
                taken
            }
        };
        items.extend_from_slice(taken);
    }
    new.is_empty().then_some(items)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use proptest::prelude::*;

    use super::*;
    use crate::model::{Service, Vip};

    fn server(last: u8, weight: u32) -> RealServer {
        RealServer::new(IpAddr::from([10, 0, 0, last]), 80, weight)
    }

    /// A thousand services, each with ten real servers.
    fn large() -> Document {
        let names: Vec<String> = (0..1000).map(|number| format!("s{number}")).collect();
        let servers = || (1..=10).map(|last| server(last, 1)).collect();
        Document {
            pools: names.iter().map(|name| Pool::new(name, servers())).collect(),
            services: names.iter().map(|name| Service::new(name, "web", 80, name)).collect(),
            ..Document::default()
        }
    }

    #[test]
    fn one_weight_is_one_real_server() {
        let base = large();
        let mut document = base.clone();
        let weighted = |last| server(last, if last == 4 { 2 } else { 1 });
        document.pools[700].source = PoolSource::Listed((1..=10).map(weighted).collect());
        let amendment = Amendment::between(&base, &document);
        assert_eq!(amendment.on(&base), Some(document));
        assert_eq!(amendment.new.pools, [Pool::new("s700", vec![server(4, 2)])]);
        assert!(amendment.new.services.is_empty() && amendment.new.vips.is_empty());
        let run = |from, count| Run { from, count };
        assert_eq!(amendment.pools, [run(Some(0), 700), run(None, 1), run(Some(701), 299)]);
        let real_servers = vec![run(Some(0), 3), run(None, 1), run(Some(4), 6)];
        assert_eq!(amendment.filled, [Filled { pool: 0, from: 700, real_servers }]);
    }

    #[test]
    fn what_was_made_for_another_base_is_refused() {
        let base = large();
        let mut document = base.clone();
        document.pools[3].source = PoolSource::Listed(vec![server(1, 1), server(9, 5)]);
        let amendment = Amendment::between(&base, &document);
        let mut short = base.clone();
        short.pools.truncate(10);
        assert_eq!(amendment.on(&short), None);
        let mut emptied = base.clone();
        emptied.pools[3].source = PoolSource::Listed(vec![]);
        assert_eq!(amendment.on(&emptied), None);

        let damages: [fn(&mut Amendment); 5] = [
            |a| a.new.pools.clear(),
            |a| a.new.vips.push(Vip::new("more", "eth0", 1, vec![])),
            |a| a.filled[0].pool = 9,
            |a| a.services[0] = Run { from: Some(usize::MAX), count: usize::MAX },
            |a| a.services.push(Run { from: None, count: 1 }),
        ];
        for (number, damage) in damages.into_iter().enumerate() {
            let mut damaged = amendment.clone();
            damage(&mut damaged);
            assert_eq!(damaged.on(&base), None, "damage {number}");
        }
    }

    fn documents() -> impl Strategy<Value = Document> {
        let servers = || proptest::collection::vec((1u8..5, 0u32..2), 0..5);
        let pools = proptest::collection::vec(("[a-d]", servers(), 0u32..2), 0..5);
        let services = proptest::collection::vec(("[a-d]", 1u16..3), 0..5);
        (pools, services).prop_map(|(pools, services)| {
            let pool = |(name, servers, min_healthy): (String, Vec<(u8, u32)>, u32)| {
                let servers = servers.into_iter().map(|(last, weight)| server(last, weight));
                Pool { min_healthy, ..Pool::new(&name, servers.collect()) }
            };
            let service = |(name, port): (String, u16)| Service::new(&name, "web", port, "a");
            Document {
                pools: pools.into_iter().map(pool).collect(),
                services: services.into_iter().map(service).collect(),
                ..Document::default()
            }
        })
    }

    proptest! {
        /// Also with names that are there twice, which no sound document has.
        #[test]
        fn any_document_is_made_from_any_other(base in documents(), document in documents()) {
            let amendment = Amendment::between(&base, &document);
            prop_assert_eq!(amendment.on(&base), Some(document));
        }
    }
}
