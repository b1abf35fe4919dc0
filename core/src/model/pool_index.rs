//! Lookup of pools by name, for loops over all services. [`Document::pool`] searches the whole list each time.

use std::collections::BTreeMap;

use super::{Document, Pool, Service, tiers};

/// A document's pools by name.
#[derive(Debug)]
pub struct PoolIndex<'a>(BTreeMap<&'a str, &'a Pool>);

impl<'a> PoolIndex<'a> {
    #[must_use]
    pub fn new(document: &'a Document) -> Self {
        Self(document.pools.iter().rev().map(|pool| (pool.name.as_str(), pool)).collect())
    }

    /// Like [`Document::pool`].
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a Pool> {
        self.0.get(name).copied()
    }

    /// Like [`Document::tiers`].
    pub fn tiers(&self, service: &Service) -> impl Iterator<Item = &'a Pool> {
        self.get(&service.pool).into_iter().flat_map(|first| tiers(first, |name| self.get(name)))
    }
}
