//! The record that this node was removed from its fleet, which keeps it out after a reboot.
//!
//! A data directory may still have the record of an earlier membership. It therefore counts only for the fleet ID,
//! epoch and node ID that it names. An unreadable record is ignored: it must never stop a member.

use std::io;
use std::path::{Path, PathBuf};

use lvsmesh_core::state::State;
use serde::{Deserialize, Serialize};

use super::identity::Identity;
use super::private_file;

const FILE_NAME: &str = "removed.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Subject {
    fleet_id: String,
    epoch: u64,
    node: u64,
}

#[derive(Serialize, Deserialize)]
struct Contents {
    subject: Subject,
    reason: String,
}

/// Reads and writes the record of one node.
#[derive(Clone, Debug)]
pub(crate) struct RemovalRecord {
    path: PathBuf,
    subject: Subject,
}

impl RemovalRecord {
    /// Returns `None` in a fleet without an ID, where a verdict could come from another fleet of the same name.
    pub(crate) fn new(data_dir: &Path, identity: &Identity, state: &State) -> Option<Self> {
        let fleet_id = state.fleet_id()?.to_string();
        let subject = Subject { fleet_id, epoch: identity.epoch, node: identity.id.0 };
        Some(Self { path: data_dir.join(FILE_NAME), subject })
    }

    /// Returns the stored explanation, if this node was removed.
    pub(crate) fn read(&self) -> Option<String> {
        let parse = |bytes: Vec<u8>| Ok(serde_json::from_slice::<Contents>(&bytes)?);
        match std::fs::read(&self.path).and_then(parse) {
            Ok(Contents { subject, reason }) => (subject == self.subject).then_some(reason),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "ignoring an unreadable record of a removal");
                None
            }
        }
    }

    pub(crate) fn write(self, reason: String) -> io::Result<()> {
        let text = serde_json::to_string(&Contents { subject: self.subject, reason })?;
        private_file::write(&self.path, &text)
    }
}

/// Deletes the record of an identity that has ended. A failure is harmless, because it matches no later identity.
pub(crate) fn clear(data_dir: &Path) {
    let _deleted = std::fs::remove_file(data_dir.join(FILE_NAME));
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::fleet_id::FleetId;
    use lvsmesh_core::model::NodeId;

    use super::*;
    use crate::node::identity::random_key;

    fn record(dir: &Path, fleet_id: Option<u128>, epoch: u64, node: u64) -> Option<RemovalRecord> {
        let identity = Identity {
            id: NodeId(node),
            name: "lvs-2".into(),
            fleet: "web".into(),
            lease_key: random_key().ok()?,
            more_lease_keys: Vec::new(),
            epoch,
        };
        let state = State::default().with_fleet_id(fleet_id.map(FleetId::for_new_fleet));
        RemovalRecord::new(dir, &identity, &state)
    }

    #[test]
    fn record_counts_only_for_its_fleet_epoch_and_node() {
        let dir = tempfile::tempdir().unwrap();
        let read = |fleet_id, epoch, node| record(dir.path(), fleet_id, epoch, node)?.read();
        record(dir.path(), Some(2), 0, 2).unwrap().write("why".into()).unwrap();
        assert_eq!(read(Some(2), 0, 2).as_deref(), Some("why"));
        assert_eq!(read(Some(4), 0, 2), None, "another fleet");
        assert_eq!(read(Some(2), 1, 2), None, "another epoch");
        assert_eq!(read(Some(2), 0, 3), None, "another node ID");
        assert!(record(dir.path(), None, 0, 2).is_none());
    }

    #[test]
    fn damaged_record_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE_NAME), "{").unwrap();
        assert_eq!(record(dir.path(), Some(2), 0, 2).unwrap().read(), None);
    }
}
