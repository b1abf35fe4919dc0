//! Counts the objects that a change removes, and enforces `--max-delete`.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Document, Pool, PoolIndex, PoolSource};

use crate::error::Failure;
use crate::render::counted;

/// Removing more objects at once usually indicates a wrong file.
pub(super) const MAX_UNASKED_REMOVALS: usize = 10;

/// The number of removed objects of each kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RemovalCounts([(&'static str, usize); 4]);

impl RemovalCounts {
    pub(super) fn between(before: &Document, after: &Document) -> Self {
        Self([
            ("VIP group", count_removed(&before.vips, &after.vips, |vip| &vip.name)),
            ("service", count_removed(&before.services, &after.services, |service| &service.name)),
            ("pool", count_removed(&before.pools, &after.pools, |pool| &pool.name)),
            ("real server", count_removed_real_servers(before, after)),
        ])
    }

    pub(super) fn total(&self) -> usize {
        self.0.iter().map(|(_, count)| count).sum()
    }

    /// Fails if more than `limit` objects are removed.
    pub(super) fn check_limit(&self, limit: usize) -> Result<(), Failure> {
        let count = self.total();
        if count <= limit {
            return Ok(());
        }
        let message = format!(
            "this removes {}, more than the limit of {limit} objects; nothing was changed",
            self.describe()
        );
        Err(Failure::failed(message)
            .with_hint(format!("if that is intended, use --max-delete {count}")))
    }

    /// Describes the removals, such as `2 services, 1 pool and 3 real servers`.
    pub(super) fn describe(&self) -> String {
        let nonzero = self.0.iter().filter(|(_, count)| *count > 0);
        let parts: Vec<String> = nonzero.map(|(noun, count)| counted(*count, noun)).collect();
        match parts.as_slice() {
            [] => "nothing".to_owned(),
            [one] => one.clone(),
            [others @ .., last] => format!("{} and {last}", others.join(", ")),
        }
    }
}

/// Counts the objects in `before` whose names are missing from `after`.
fn count_removed<T>(before: &[T], after: &[T], name: fn(&T) -> &String) -> usize {
    let kept: BTreeSet<&String> = after.iter().map(name).collect();
    before.iter().filter(|object| !kept.contains(name(object))).count()
}

/// Counts the real servers removed from pools that are in both documents.
fn count_removed_real_servers(before: &Document, after: &Document) -> usize {
    let listed = |pool: &Pool| match &pool.source {
        PoolSource::Listed(all) => all.iter().map(|one| (one.address, one.port)).collect(),
        PoolSource::Discovery(_) => BTreeSet::new(),
    };
    let kept = PoolIndex::new(after);
    let pools = before.pools.iter().filter_map(|pool| Some((pool, kept.get(&pool.name)?)));
    pools.map(|(old, new)| listed(old).difference(&listed(new)).count()).sum()
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{RealServer, Service};

    use super::*;

    #[test]
    fn removed_objects_are_counted_and_rejected_above_the_limit() {
        let real = |last| RealServer::new([192, 0, 2, last].into(), 80, 1);
        let document = |services: &[&str], real_servers: &[u8]| Document {
            pools: vec![Pool::new("web", real_servers.iter().copied().map(real).collect())],
            services: services.iter().map(|name| Service::new(name, "web", 80, "web")).collect(),
            ..Document::default()
        };
        let before = document(&["a", "b", "c"], &[1, 2]);
        let removals = |after: &Document| RemovalCounts::between(&before, after);
        assert_eq!(removals(&document(&["a", "b", "c", "d"], &[1, 2, 3])).total(), 0);
        let partial = removals(&document(&["a"], &[2]));
        assert_eq!(partial.describe(), "2 services and 1 real server");
        assert!(partial.check_limit(3).is_ok());
        let failure = partial.check_limit(2).unwrap_err();
        assert_eq!(
            failure.message,
            "this removes 2 services and 1 real server, more than the limit of 2 objects; nothing was changed"
        );
        assert_eq!(failure.hint.unwrap(), "if that is intended, use --max-delete 3");
        let all =
            RemovalCounts([("VIP group", 1), ("service", 2), ("pool", 1), ("real server", 0)]);
        assert_eq!(all.describe(), "1 VIP group, 2 services and 1 pool");
    }
}
