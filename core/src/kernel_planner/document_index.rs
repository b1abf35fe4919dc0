//! VIP groups, pools and services of a document by name.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use crate::model::{Document, Pool, Service, Vip, tiers};

/// What has a name that is unique in its list.
pub(super) trait Named {
    fn name(&self) -> &str;
}

impl Named for Vip {
    fn name(&self) -> &str {
        &self.name
    }
}

impl Named for Pool {
    fn name(&self) -> &str {
        &self.name
    }
}

impl Named for Service {
    fn name(&self) -> &str {
        &self.name
    }
}

/// A list by name. The index is made when it is first needed: whoever knows where a name probably stands may never need it.
pub(super) struct ByName<'a, T> {
    list: &'a [T],
    index: OnceCell<BTreeMap<&'a str, &'a T>>,
}

impl<'a, T: Named> ByName<'a, T> {
    pub(super) const fn new(list: &'a [T]) -> Self {
        Self { list, index: OnceCell::new() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a T> {
        let index =
            self.index.get_or_init(|| self.list.iter().map(|item| (item.name(), item)).collect());
        index.get(name).copied()
    }

    /// As [`Self::get`]; at once if it stands at `place`.
    pub(super) fn near(&self, place: usize, name: &str) -> Option<&'a T> {
        self.list.get(place).filter(|item| item.name() == name).or_else(|| self.get(name))
    }
}

/// A document's VIP groups and pools by name.
pub(super) struct Names<'a> {
    vips: ByName<'a, Vip>,
    pools: ByName<'a, Pool>,
}

impl<'a> Names<'a> {
    pub(super) fn of(document: &'a Document) -> Self {
        Self { vips: ByName::new(&document.vips), pools: ByName::new(&document.pools) }
    }

    /// The VIP group and the pool of the document's service at `place`: documents often list a service and its pool at the same place.
    pub(super) fn parts(&self, place: usize, service: &Service) -> Option<(&'a Vip, &'a Pool)> {
        Some((self.vips.near(0, &service.vip)?, self.pools.near(place, &service.pool)?))
    }

    /// The VIP group of a service.
    pub(super) fn group(&self, service: &Service) -> Option<&'a Vip> {
        self.vips.near(0, &service.vip)
    }

    /// That pool, and those that stand in for it, in their order.
    pub(super) fn tiers(&self, pool: &'a Pool) -> impl Iterator<Item = &'a Pool> {
        tiers(pool, |name| self.pools.get(name))
    }
}
