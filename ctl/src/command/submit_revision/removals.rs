//! What the fleet would no longer have, and how much of that is too much.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Document, Pool, PoolSource};

use crate::error::{Exit, Failure};

/// So many objects may go at once where somebody sits at a terminal and has not said otherwise. More is rather a wrong file than a wish.
pub(super) const MOST: usize = 10;

/// What goes, each kind with how many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Losses([(&'static str, usize); 4]);

impl Losses {
    pub(super) fn between(before: &Document, after: &Document) -> Self {
        Self([
            ("VIP group", gone(&before.vips, &after.vips, |vip| &vip.name)),
            ("service", gone(&before.services, &after.services, |service| &service.name)),
            ("pool", gone(&before.pools, &after.pools, |pool| &pool.name)),
            ("real server", real_servers_gone(before, after)),
        ])
    }

    fn count(&self) -> usize {
        self.0.iter().map(|(_, count)| count).sum()
    }

    pub(super) fn is_none(&self) -> bool {
        self.count() == 0
    }

    /// Refuses more than that.
    pub(super) fn within(&self, most: usize) -> Result<(), Failure> {
        let count = self.count();
        if count <= most {
            return Ok(());
        }
        let message = format!(
            "this removes {}, more than the limit of {most} objects; nothing was changed",
            self.told()
        );
        Err(Failure::new(Exit::Failed, message)
            .hint(format!("if that is intended, use --max-delete {count}")))
    }

    /// `2 services, 1 pool and 3 real servers`.
    fn told(&self) -> String {
        let some = self.0.iter().filter(|(_, count)| *count > 0);
        let lost: Vec<String> = some
            .map(|(what, count)| format!("{count} {what}{}", if *count == 1 { "" } else { "s" }))
            .collect();
        match lost.as_slice() {
            [] => "nothing".to_owned(),
            [one] => one.clone(),
            [others @ .., last] => format!("{} and {last}", others.join(", ")),
        }
    }

    /// Asks whoever sits at the terminal.
    pub(super) fn question(&self, changes: &[String]) -> String {
        let lines: String = changes.iter().map(|line| format!("  {line}\n")).collect();
        format!("{lines}This removes {}. Continue? [y/N] ", self.told())
    }
}

/// How many of these are in the one list and not in the other.
fn gone<T>(before: &[T], after: &[T], name: fn(&T) -> &String) -> usize {
    let kept: BTreeSet<&String> = after.iter().map(name).collect();
    before.iter().filter(|one| !kept.contains(name(one))).count()
}

/// Of pools that stay.
fn real_servers_gone(before: &Document, after: &Document) -> usize {
    let listed = |pool: &Pool| match &pool.source {
        PoolSource::Listed(all) => all.iter().map(|one| (one.address, one.port)).collect(),
        PoolSource::Discovery(_) => BTreeSet::new(),
    };
    let pools = before.pools.iter().filter_map(|pool| Some((pool, after.pool(&pool.name)?)));
    pools.map(|(old, new)| listed(old).difference(&listed(new)).count()).sum()
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{RealServer, Service};

    use super::*;

    #[test]
    fn what_a_document_takes_away_is_counted() {
        let real = |last| RealServer::new([192, 0, 2, last].into(), 80, 1);
        let document = |services: &[&str], real_servers: &[u8]| Document {
            pools: vec![Pool::new("web", real_servers.iter().copied().map(real).collect())],
            services: services.iter().map(|name| Service::new(name, "web", 80, "web")).collect(),
            ..Document::default()
        };
        let before = document(&["a", "b", "c"], &[1, 2]);
        let losses = |after: &Document| Losses::between(&before, after);
        assert!(losses(&document(&["a", "b", "c", "d"], &[1, 2, 3])).is_none());
        let some = losses(&document(&["a"], &[2]));
        assert_eq!(some.told(), "2 services and 1 real server");
        assert!(some.within(3).is_ok());
        let refused = some.within(2).unwrap_err();
        assert_eq!(
            refused.message,
            "this removes 2 services and 1 real server, more than the limit of 2 objects; nothing was changed"
        );
        assert_eq!(refused.hint.unwrap(), "if that is intended, use --max-delete 3");
        let all = Losses([("VIP group", 1), ("service", 2), ("pool", 1), ("real server", 0)]);
        assert_eq!(
            all.question(&["services/b: removed".to_owned()]),
            "  services/b: removed\nThis removes 1 VIP group, 2 services and 1 pool. Continue? [y/N] "
        );
    }
}
