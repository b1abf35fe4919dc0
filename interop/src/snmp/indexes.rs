//! Assigns the indexes of rows, so that a change of the document does not give one row's history to another.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::kernel_diff::ServiceKey;

/// The indexes of all tables.
#[derive(Debug, Default)]
pub struct Indexes {
    /// By group name.
    pub(super) instances: Numbering<String, GroupHistory>,
    /// With the indexes of the real servers, by pool name and address.
    pub(super) virtual_servers: Numbering<ServiceKey, Numbering<(String, SocketAddr)>>,
}

/// What the earlier samples have shown of a VIP group.
#[derive(Debug, Default)]
pub(super) struct GroupHistory {
    pub(super) addresses: Numbering<IpAddr>,
    /// The number of consecutive samples, up to the latest, in which nobody had the group.
    pub(super) unheld_samples: u32,
}

/// Numbers keys from 1 in the order in which they first appear, as keepalived does. A number is never reused.
#[derive(Debug)]
pub(super) struct Numbering<Key, Children = ()> {
    last: u32,
    current: BTreeMap<Key, (u32, Children)>,
    /// The keys of the previous sample that have not appeared in the current one yet.
    previous: BTreeMap<Key, (u32, Children)>,
}

impl<Key, Children> Default for Numbering<Key, Children> {
    fn default() -> Self {
        Self { last: 0, current: BTreeMap::new(), previous: BTreeMap::new() }
    }
}

impl<Key: Ord, Children: Default> Numbering<Key, Children> {
    /// Starts a sample, and forgets the keys that the previous one lacked.
    pub(super) fn begin_sample(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    pub(super) fn index_of(&mut self, key: Key) -> (u32, &mut Children) {
        let (index, children) = self.current.entry(key).or_insert_with_key(|key| {
            self.previous.remove(key).unwrap_or_else(|| {
                self.last += 1;
                (self.last, Children::default())
            })
        });
        (*index, children)
    }
}
