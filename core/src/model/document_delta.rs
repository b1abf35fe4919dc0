//! Deltas between documents.
//!
//! The log, the history and snapshots store deltas instead of full documents, so that a small change stays small.

use std::collections::BTreeMap;

use super::{Document, Pool, PoolSource, RealServer};

/// A delta that produces a document from another document, the *base*.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DocumentDelta {
    /// The complete fleet settings, and the items that are new or differ from the base.
    pub new: Document,
    /// The resulting list of VIP groups, as ranges of the base's groups and of the new ones.
    pub vips: Vec<Run>,
    /// The resulting list of pools, as ranges of the base's pools and of the new ones.
    pub pools: Vec<Run>,
    /// The resulting list of services, as ranges of the base's services and of the new ones.
    pub services: Vec<Run>,
    /// For each pool in `new` that omits its unchanged real servers, how to rebuild the full list from the base.
    pub filled: Vec<PoolDelta>,
}

/// A run of consecutive items, copied from the base or from the new items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// Index of the first item in the base. `None` takes the next `count` new items.
    pub from: Option<usize>,
    pub count: usize,
}

/// The delta of a changed pool's real server list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolDelta {
    /// Index of the pool in the delta's new pools.
    pub pool: usize,
    /// Index of the pool in the base.
    pub from: usize,
    /// The resulting list of real servers, as ranges of the base's real servers and of the new ones.
    pub real_servers: Vec<Run>,
}

impl DocumentDelta {
    /// Computes the delta from `base` to `document`.
    #[must_use]
    pub fn between(base: &Document, document: &Document) -> Self {
        let vips = diff_list(&base.vips, &document.vips, |vip| &vip.name);
        let mut pools = diff_list(&base.pools, &document.pools, |pool| &pool.name);
        let services = diff_list(&base.services, &document.services, |service| &service.name);
        let pool_deltas = extract_pool_deltas(&base.pools, &mut pools.new_items);
        Self {
            new: Document {
                fleet: document.fleet.clone(),
                vips: vips.new_items,
                pools: pools.new_items,
                services: services.new_items,
            },
            vips: vips.runs,
            pools: pools.runs,
            services: services.runs,
            filled: pool_deltas,
        }
    }

    /// Applies the delta to `base`. Returns `None` if the delta does not fit that base.
    #[must_use]
    pub fn apply_to(&self, base: &Document) -> Option<Document> {
        let mut pools = self.new.pools.clone();
        for pool_delta in &self.filled {
            let pool = pools.get_mut(pool_delta.pool)?;
            let (PoolSource::Listed(before), PoolSource::Listed(new)) =
                (&base.pools.get(pool_delta.from)?.source, &pool.source)
            else {
                return None;
            };
            pool.source = PoolSource::Listed(expand_runs(&pool_delta.real_servers, before, new)?);
        }
        Some(Document {
            fleet: self.new.fleet.clone(),
            vips: expand_runs(&self.vips, &base.vips, &self.new.vips)?,
            pools: expand_runs(&self.pools, &base.pools, &pools)?,
            services: expand_runs(&self.services, &base.services, &self.new.services)?,
        })
    }
}

struct ListDelta<T> {
    runs: Vec<Run>,
    new_items: Vec<T>,
}

/// Encodes `items` as ranges of `base` and new items. Tries the position after the previous match first, then the key.
fn diff_list<'a, T: Clone + PartialEq, K: Ord>(
    base: &'a [T],
    items: &'a [T],
    key: impl Fn(&'a T) -> K,
) -> ListDelta<T> {
    let index_by_key: BTreeMap<K, usize> =
        (0..).zip(base).map(|(index, item)| (key(item), index)).collect();
    let (mut runs, mut new_items): (Vec<Run>, Vec<T>) = (Vec::new(), Vec::new());
    let mut next = 0;
    for item in items {
        let is_unchanged = |index: &usize| base.get(*index) == Some(item);
        let from = Some(next)
            .filter(is_unchanged)
            .or_else(|| index_by_key.get(&key(item)).copied().filter(is_unchanged));
        match from {
            Some(index) => next = index + 1,
            None => new_items.push(item.clone()),
        }
        match runs.last_mut() {
            Some(run) if run.from.map(|first| first + run.count) == from => run.count += 1,
            Some(_) | None => runs.push(Run { from, count: 1 }),
        }
    }
    ListDelta { runs, new_items }
}

/// Removes from each new pool the real servers that are unchanged from the base's pool of the same name.
fn extract_pool_deltas(base: &[Pool], new: &mut [Pool]) -> Vec<PoolDelta> {
    if new.is_empty() {
        return Vec::new();
    }
    let index_by_name: BTreeMap<&str, usize> =
        (0..).zip(base).map(|(index, pool)| (pool.name.as_str(), index)).collect();
    let mut pool_deltas = Vec::new();
    for (pool, changed) in new.iter_mut().enumerate() {
        let Some(&from) = index_by_name.get(changed.name.as_str()) else { continue };
        let (Some(PoolSource::Listed(before)), PoolSource::Listed(after)) =
            (base.get(from).map(|pool| &pool.source), &changed.source)
        else {
            continue;
        };
        let delta = diff_list(before, after, RealServer::socket_addr);
        changed.source = PoolSource::Listed(delta.new_items);
        pool_deltas.push(PoolDelta { pool, from, real_servers: delta.runs });
    }
    pool_deltas
}

/// Concatenates the items of all runs. Returns `None` if a run is out of bounds or a new item is unused.
fn expand_runs<T: Clone>(runs: &[Run], base: &[T], mut new: &[T]) -> Option<Vec<T>> {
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

    fn server(last_octet: u8, weight: u32) -> RealServer {
        RealServer::new(IpAddr::from([10, 0, 0, last_octet]), 80, weight)
    }

    /// A thousand services, each with ten real servers.
    fn large_document() -> Document {
        let names: Vec<String> = (0..1000).map(|number| format!("s{number}")).collect();
        let servers = || (1..=10).map(|last| server(last, 1)).collect();
        Document {
            pools: names.iter().map(|name| Pool::new(name, servers())).collect(),
            services: names.iter().map(|name| Service::new(name, "web", 80, name)).collect(),
            ..Document::default()
        }
    }

    #[test]
    fn weight_change_delta_contains_only_that_real_server() {
        let base = large_document();
        let mut document = base.clone();
        let weighted = |last| server(last, if last == 4 { 2 } else { 1 });
        document.pools[700].source = PoolSource::Listed((1..=10).map(weighted).collect());
        let delta = DocumentDelta::between(&base, &document);
        assert_eq!(delta.apply_to(&base), Some(document));
        assert_eq!(delta.new.pools, [Pool::new("s700", vec![server(4, 2)])]);
        assert!(delta.new.services.is_empty() && delta.new.vips.is_empty());
        let run = |from, count| Run { from, count };
        assert_eq!(delta.pools, [run(Some(0), 700), run(None, 1), run(Some(701), 299)]);
        let real_servers = vec![run(Some(0), 3), run(None, 1), run(Some(4), 6)];
        assert_eq!(delta.filled, [PoolDelta { pool: 0, from: 700, real_servers }]);
    }

    #[test]
    fn mismatched_base_or_corrupt_delta_is_rejected() {
        let base = large_document();
        let mut document = base.clone();
        document.pools[3].source = PoolSource::Listed(vec![server(1, 1), server(9, 5)]);
        let delta = DocumentDelta::between(&base, &document);
        let mut truncated = base.clone();
        truncated.pools.truncate(10);
        assert_eq!(delta.apply_to(&truncated), None);
        let mut emptied = base.clone();
        emptied.pools[3].source = PoolSource::Listed(vec![]);
        assert_eq!(delta.apply_to(&emptied), None);

        let damages: [fn(&mut DocumentDelta); 5] = [
            |a| a.new.pools.clear(),
            |a| a.new.vips.push(Vip::new("more", "eth0", 1, vec![])),
            |a| a.filled[0].pool = 9,
            |a| a.services[0] = Run { from: Some(usize::MAX), count: usize::MAX },
            |a| a.services.push(Run { from: None, count: 1 }),
        ];
        for (number, damage) in damages.into_iter().enumerate() {
            let mut damaged = delta.clone();
            damage(&mut damaged);
            assert_eq!(damaged.apply_to(&base), None, "damage {number}");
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
        /// Includes duplicate names, which a valid document never has.
        #[test]
        fn delta_round_trips_between_any_two_documents(base in documents(), document in documents()) {
            let delta = DocumentDelta::between(&base, &document);
            prop_assert_eq!(delta.apply_to(&base), Some(document));
        }
    }
}
