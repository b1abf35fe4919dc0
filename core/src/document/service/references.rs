//! Finds the VIP groups and pools that services name, without a search through the document for each service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::model::{Document, Pool, Service, Vip, tiers};

/// A VIP group and its position in `vips`.
pub(super) struct Group<'a> {
    pub(super) index: usize,
    pub(super) vip: &'a Vip,
    pub(super) addresses: BTreeSet<IpAddr>,
}

/// The document's VIP groups and pools by name. Of two with the same name, the first counts.
pub(super) struct References<'a> {
    pub(super) document: &'a Document,
    groups: BTreeMap<&'a str, Group<'a>>,
    pool_indices: BTreeMap<&'a str, usize>,
    /// The first group that has each address.
    pub(super) groups_by_address: BTreeMap<IpAddr, &'a str>,
}

impl<'a> References<'a> {
    pub(super) fn new(document: &'a Document) -> Self {
        let mut groups = BTreeMap::new();
        for (index, vip) in document.vips.iter().enumerate() {
            let addresses = vip.addresses.iter().copied().collect();
            groups.entry(vip.name.as_str()).or_insert(Group { index, vip, addresses });
        }
        let mut pool_indices = BTreeMap::new();
        for (index, pool) in document.pools.iter().enumerate() {
            pool_indices.entry(pool.name.as_str()).or_insert(index);
        }
        let groups_by_address = crate::document::vip::groups_by_address(&document.vips);
        Self { document, groups, pool_indices, groups_by_address }
    }

    pub(super) fn group(&self, name: &str) -> Option<&Group<'a>> {
        self.groups.get(name)
    }

    pub(super) fn vip(&self, name: &str) -> Option<&'a Vip> {
        self.group(name).map(|group| group.vip)
    }

    /// Returns a service's pool and its sorry pools, by their positions in `pools`. Empty if the pool does not exist.
    pub(super) fn pools_of(&self, service: &Service) -> BTreeMap<usize, &'a Pool> {
        let pool = |name: &str| self.document.pools.get(*self.pool_indices.get(name)?);
        let chain = pool(&service.pool).into_iter().flat_map(|first| tiers(first, pool));
        chain.map(|pool| (self.pool_indices[pool.name.as_str()], pool)).collect()
    }
}
