//! Looks up a document's VIP groups, pools and services by name.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use crate::model::{Document, Pool, Service, Vip, tiers};

/// An item whose name is unique in its list.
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

/// A list with lookup by name. The name index is built lazily, because a lookup by position often suffices.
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

    /// Looks up an item by name, checking the position `hint` before the index.
    pub(super) fn get_with_hint(&self, hint: usize, name: &str) -> Option<&'a T> {
        self.list.get(hint).filter(|item| item.name() == name).or_else(|| self.get(name))
    }
}

/// Index of a document's VIP groups and pools by name.
pub(super) struct DocumentIndex<'a> {
    vips: ByName<'a, Vip>,
    pools: ByName<'a, Pool>,
}

impl<'a> DocumentIndex<'a> {
    pub(super) fn new(document: &'a Document) -> Self {
        Self { vips: ByName::new(&document.vips), pools: ByName::new(&document.pools) }
    }

    /// Returns the VIP group and pool of a service. `service_index` is a lookup hint, because documents often list a
    /// service and its pool at the same position.
    pub(super) fn vip_and_pool(
        &self,
        service_index: usize,
        service: &Service,
    ) -> Option<(&'a Vip, &'a Pool)> {
        Some((
            self.vips.get_with_hint(0, &service.vip)?,
            self.pools.get_with_hint(service_index, &service.pool)?,
        ))
    }

    pub(super) fn vip_group(&self, service: &Service) -> Option<&'a Vip> {
        self.vips.get_with_hint(0, &service.vip)
    }

    pub(super) fn pool_and_sorry_pools(&self, pool: &'a Pool) -> impl Iterator<Item = &'a Pool> {
        tiers(pool, |name| self.pools.get(name))
    }
}
