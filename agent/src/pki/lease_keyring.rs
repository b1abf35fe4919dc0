//! The keys of lease datagrams that this node has: on its disk, and for those who seal with them or hand them on.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use lvsmesh_core::pki::lease_keys::LeaseKeys;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::node::identity::{Identity, IdentityError};
use crate::transport::lease_hmac::LeaseKey;

/// What a key is known by where its secret must not be.
#[must_use]
pub fn digest(secret: &[u8; 32]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Clones share the keys.
#[derive(Clone, Debug)]
pub struct LeaseKeyring {
    dir: PathBuf,
    identity: Arc<Identity>,
    held: watch::Sender<Vec<LeaseKey>>,
    /// Ids of those that the lease thread goes by, the one first that seals.
    in_force: watch::Sender<Vec<u32>>,
}

impl LeaseKeyring {
    /// Those of the identity in that data directory.
    #[must_use]
    pub fn of(identity: Arc<Identity>, dir: &Path) -> Self {
        let more = identity.more_lease_keys.iter();
        let held = std::iter::once(&identity.lease_key).chain(more).cloned().collect();
        let in_force = watch::Sender::default();
        Self { dir: dir.to_owned(), identity, held: watch::Sender::new(held), in_force }
    }

    /// Ids of the keys that the lease thread goes by, the one first that seals.
    #[must_use]
    pub fn in_force(&self) -> Vec<u32> {
        self.in_force.borrow().clone()
    }

    /// Says that the lease thread was told to go by these. Returns whether it went by others.
    pub fn told(&self, keys: &[LeaseKey]) -> bool {
        let ids: Vec<u32> = keys.iter().map(|key| key.id).collect();
        self.in_force.send_if_modified(|told| {
            let changed = *told != ids;
            *told = ids;
            changed
        })
    }

    /// The key with that id.
    #[must_use]
    pub fn key(&self, id: u32) -> Option<LeaseKey> {
        self.held.borrow().iter().find(|key| key.id == id).cloned()
    }

    /// Ids of all keys that are here.
    #[must_use]
    pub fn ids(&self) -> Vec<u32> {
        self.held.borrow().iter().map(|key| key.id).collect()
    }

    /// The keys that count by what the fleet has agreed on, the one first that seals.
    #[must_use]
    pub fn arranged(&self, agreed: &LeaseKeys) -> Vec<LeaseKey> {
        agreed.active_ids(self.ids()).into_iter().filter_map(|id| self.key(id)).collect()
    }

    /// Keeps one more key. It is on the disk when this returns.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn add(&self, key: LeaseKey) -> Result<(), IdentityError> {
        let others =
            self.held.borrow().iter().filter(|known| known.id != key.id).cloned().collect();
        self.keep([others, vec![key]].concat())
    }

    /// Forgets the keys that no longer count, unless none would be left: then this node has yet to fetch one.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn forget_retired(&self, agreed: &LeaseKeys) -> Result<(), IdentityError> {
        let left = self.arranged(agreed);
        match left.is_empty() || left.len() == self.held.borrow().len() {
            true => Ok(()),
            false => self.keep(left),
        }
    }

    fn keep(&self, keys: Vec<LeaseKey>) -> Result<(), IdentityError> {
        let Some((first, more)) = keys.split_first() else { return Ok(()) };
        let mut identity = Identity::clone(&self.identity);
        (identity.lease_key, identity.more_lease_keys) = (first.clone(), more.to_vec());
        identity.store(&self.dir)?;
        self.held.send_replace(keys);
        Ok(())
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use LeaseKeyring as LeaseRing;

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::NodeId;
    use lvsmesh_core::pki::lease_keys::KeyName;

    use super::*;

    #[test]
    fn a_key_is_kept_across_restarts_until_it_is_retired() {
        let dir = tempfile::tempdir().unwrap();
        let key = |id| LeaseKey { id, secret: [7; 32] };
        let identity = Identity {
            id: NodeId(3),
            name: "lvs-1".into(),
            fleet: "web".into(),
            lease_key: key(1),
            more_lease_keys: vec![],
            epoch: 0,
        };
        let ring = LeaseKeyring::of(Arc::new(identity), dir.path());
        ring.add(key(2)).unwrap();
        let again = || {
            let identity = Identity::load(dir.path(), "lvs-1").unwrap();
            LeaseKeyring::of(Arc::new(identity), dir.path())
        };
        assert_eq!(again().ids(), [1, 2]);
        let retired = |id| {
            let current = Some(KeyName { id, digest: digest(&[7; 32]) });
            LeaseKeys { current, ..LeaseKeys::default() }
        };
        ring.forget_retired(&retired(2)).unwrap();
        assert_eq!(again().ids(), [2]);
        // The next one is still to be fetched.
        ring.forget_retired(&retired(3)).unwrap();
        assert_eq!(again().ids(), [2]);
        assert_eq!(
            ring.arranged(&retired(3)),
            [],
            "what is retired counts nothing, on the disk or not"
        );
    }
}
