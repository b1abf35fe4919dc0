//! This node's HMAC keys for lease datagrams, stored on disk and shared with the tasks that use or serve them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use lvsmesh_core::pki::lease_keys::LeaseKeys;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use crate::node::identity::{Identity, IdentityError};
use crate::transport::lease_hmac::LeaseKey;

/// Returns the SHA-256 of a secret, which identifies the key where the secret must not appear.
#[must_use]
pub(crate) fn digest(secret: &[u8; 32]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// This node's lease keys. Clones share the keys.
#[derive(Clone, Debug)]
pub(crate) struct LeaseKeyring {
    dir: PathBuf,
    identity: Arc<Identity>,
    keys: watch::Sender<Vec<LeaseKey>>,
    /// IDs of the keys that the lease thread uses, the signing key first.
    active_ids: watch::Sender<Vec<u32>>,
}

impl LeaseKeyring {
    /// Creates a keyring with the keys of `identity`, which is stored in the data directory `dir`.
    #[must_use]
    pub(crate) fn new(identity: Arc<Identity>, dir: &Path) -> Self {
        let more = identity.more_lease_keys.iter();
        let held = std::iter::once(&identity.lease_key).chain(more).cloned().collect();
        let active_ids = watch::Sender::default();
        Self { dir: dir.to_owned(), identity, keys: watch::Sender::new(held), active_ids }
    }

    /// Returns the IDs of the keys that the lease thread uses, the signing key first.
    #[must_use]
    pub(crate) fn in_force(&self) -> Vec<u32> {
        self.active_ids.borrow().clone()
    }

    /// Records `keys` as the keys that the lease thread uses. Returns whether they changed.
    pub(crate) fn set_active(&self, keys: &[LeaseKey]) -> bool {
        let ids: Vec<u32> = keys.iter().map(|key| key.id).collect();
        self.active_ids.send_if_modified(|active| {
            let changed = *active != ids;
            *active = ids;
            changed
        })
    }

    #[must_use]
    pub(crate) fn key(&self, id: u32) -> Option<LeaseKey> {
        self.keys.borrow().iter().find(|key| key.id == id).cloned()
    }

    /// Returns the IDs of all stored keys.
    #[must_use]
    pub(crate) fn ids(&self) -> Vec<u32> {
        self.keys.borrow().iter().map(|key| key.id).collect()
    }

    /// Returns the stored keys that are valid under the replicated state, the signing key first.
    #[must_use]
    pub(crate) fn valid_keys(&self, desired: &LeaseKeys) -> Vec<LeaseKey> {
        desired.active_ids(self.ids()).into_iter().filter_map(|id| self.key(id)).collect()
    }

    /// Adds a key. The key is on disk when this returns.
    ///
    /// # Errors
    ///
    /// If the identity file cannot be written.
    pub(crate) fn add(&self, key: LeaseKey) -> Result<(), IdentityError> {
        let others =
            self.keys.borrow().iter().filter(|known| known.id != key.id).cloned().collect();
        self.store([others, vec![key]].concat())
    }

    /// Deletes retired keys, unless no key would remain because this node has not fetched the new key yet.
    ///
    /// # Errors
    ///
    /// If the identity file cannot be written.
    pub(crate) fn forget_retired(&self, desired: &LeaseKeys) -> Result<(), IdentityError> {
        let remaining = self.valid_keys(desired);
        match remaining.is_empty() || remaining.len() == self.keys.borrow().len() {
            true => Ok(()),
            false => self.store(remaining),
        }
    }

    fn store(&self, keys: Vec<LeaseKey>) -> Result<(), IdentityError> {
        let Some((first, more)) = keys.split_first() else { return Ok(()) };
        let mut identity = Identity::clone(&self.identity);
        (identity.lease_key, identity.more_lease_keys) = (first.clone(), more.to_vec());
        identity.store(&self.dir)?;
        self.keys.send_replace(keys);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::NodeId;
    use lvsmesh_core::pki::lease_keys::KeyName;

    use super::*;

    #[test]
    fn key_survives_restarts_until_it_is_retired() {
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
        let ring = LeaseKeyring::new(Arc::new(identity), dir.path());
        ring.add(key(2)).unwrap();
        let reload = || {
            let identity = Identity::load(dir.path(), "lvs-1").unwrap();
            LeaseKeyring::new(Arc::new(identity), dir.path())
        };
        assert_eq!(reload().ids(), [1, 2]);
        let with_current_key = |id| {
            let current = Some(KeyName { id, digest: digest(&[7; 32]) });
            LeaseKeys { current, ..LeaseKeys::default() }
        };
        ring.forget_retired(&with_current_key(2)).unwrap();
        assert_eq!(reload().ids(), [2]);
        // Key 3 has not been fetched yet.
        ring.forget_retired(&with_current_key(3)).unwrap();
        assert_eq!(reload().ids(), [2]);
        assert_eq!(
            ring.valid_keys(&with_current_key(3)),
            [],
            "what is retired counts nothing, on the disk or not"
        );
    }
}
