//! The identity file, which `init` and `join` create in the data directory: it makes this machine a node.
//!
//! *In*: the data directory. *Out*: id, name, fleet and the fleet's lease key, or a refusal that names `init` and `join`.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use lvsmesh_core::model::{NodeId, NodeName};
use serde::{Deserialize, Serialize};

use super::private_file;
use crate::transport::lease_hmac::LeaseKey;

const FILE: &str = "identity.toml";
const HEADER: &str = "# Written by `lvs-agent init` or `lvs-agent join`. Contains the fleet's lease key. Do not edit it or copy it to another machine.\n";

/// Who this node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Given by the leader, never used again once the node is removed.
    pub id: NodeId,
    /// The name it was admitted under.
    pub name: NodeName,
    /// The fleet's name.
    pub fleet: String,
    /// Authenticates lease datagrams.
    pub lease_key: LeaseKey,
    /// Others that do so while one replaces another; none at other times.
    pub more_lease_keys: Vec<LeaseKey>,
    /// How often the fleet was started anew from a survivor; nodes of another epoch are not believed.
    pub epoch: u64,
}

/// A lease key from the kernel's random number generator.
///
/// # Errors
///
/// If the kernel gives no random numbers.
pub fn random_key() -> io::Result<LeaseKey> {
    let mut secret = [0; 32];
    getrandom::fill(&mut secret).map_err(io::Error::other)?;
    Ok(LeaseKey { id: 1, secret })
}

/// The bits for a fleet ID.
pub(crate) fn random_bits() -> io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(u128::from_be_bytes(bytes))
}

/// Why a node has no identity, or cannot be given one.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The machine was never made a node.
    #[error("no node identity in {}: this machine has not joined a fleet", dir.display())]
    Absent { dir: PathBuf },
    /// The machine is a node already.
    #[error("{} already has the identity of node `{name}` of fleet `{fleet}`", dir.display())]
    Present {
        dir: PathBuf,
        name: NodeName,
        /// Its fleet.
        fleet: String,
    },
    /// The file is incomplete or was changed.
    #[error("{} is corrupt: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// Others may read the lease key.
    #[error("{} contains the fleet's lease key and is readable by other users (mode {mode:04o}, expected 0600)", path.display())]
    Exposed {
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// `agent.toml` has another name.
    #[error("agent.toml names this node `{configured}`, but it joined as `{admitted}`")]
    Renamed {
        /// `name` in `agent.toml`.
        configured: NodeName,
        /// The identity's.
        admitted: NodeName,
    },
    /// The disk.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// What was tried.
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl IdentityError {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Absent { .. } => Some(
                "`lvs-agent init --fleet NAME` creates a fleet; `lvs-agent join ADDRESS` joins an existing one".to_owned(),
            ),
            Self::Present { .. } | Self::Damaged { .. } => Some(
                "stop the agent; run `lvs-agent join --replace` to join again, or `lvs-agent leave` to start over".to_owned(),
            ),
            Self::Exposed { path, .. } => Some(format!("chmod 0600 {}", path.display())),
            Self::Renamed { admitted, .. } => Some(format!(
                "set name = \"{admitted}\", or run `lvs-agent leave` and join under the other name"
            )),
            Self::Io { .. } => None,
        }
    }
}

/// The file's layout.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    id: u64,
    name: String,
    fleet: String,
    lease_key_id: u32,
    lease_key: String,
    /// Left out while it is 0, which every release reads.
    #[serde(default, skip_serializing_if = "is_zero")]
    epoch: u64,
    /// As the one above: id and secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    more_lease_keys: Vec<(u32, String)>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Identity {
    /// Reads the identity that a node of this name was given.
    ///
    /// # Errors
    ///
    /// If there is none, it is damaged, others may read it, or it is another name's.
    pub fn load(dir: &Path, name: &str) -> Result<Self, IdentityError> {
        let identity = Self::read(dir)?.ok_or(IdentityError::Absent { dir: dir.to_owned() })?;
        if identity.name != name {
            return Err(IdentityError::Renamed {
                configured: name.to_owned(),
                admitted: identity.name,
            });
        }
        Ok(identity)
    }

    /// Refuses if there is an identity already, and makes the data directory, which only its owner may enter.
    ///
    /// # Errors
    ///
    /// If there is one, or the directory cannot be made.
    pub fn make_room(dir: &Path) -> Result<(), IdentityError> {
        if let Some(Self { name, fleet, .. }) = Self::read(dir)? {
            return Err(IdentityError::Present { dir: dir.to_owned(), name, fleet });
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|source| IdentityError::Io { doing: "make", path: dir.to_owned(), source })
    }

    /// Writes the file, whole or not at all; it is on the disk when this returns. This is the last step of `init` and `join`, so that after a power cut
    /// the machine is either a node or not.
    ///
    /// # Errors
    ///
    /// If the disk does not take it.
    pub fn store(&self, dir: &Path) -> Result<(), IdentityError> {
        let stored = Stored {
            id: self.id.0,
            name: self.name.clone(),
            fleet: self.fleet.clone(),
            lease_key_id: self.lease_key.id,
            lease_key: hex(&self.lease_key.secret),
            epoch: self.epoch,
            more_lease_keys: self
                .more_lease_keys
                .iter()
                .map(|key| (key.id, hex(&key.secret)))
                .collect(),
        };
        let path = dir.join(FILE);
        toml::to_string(&stored)
            .map_err(io::Error::other)
            .and_then(|text| private_file::write(&path, &format!("{HEADER}{text}")))
            .map_err(|source| IdentityError::Io { doing: "write", path, source })
    }

    /// Removes the file; nothing happens if there is none.
    ///
    /// # Errors
    ///
    /// If it is there and stays.
    pub fn remove(dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(FILE);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(IdentityError::Io { doing: "remove", path, source })
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn read(dir: &Path) -> Result<Option<Self>, IdentityError> {
        let path = dir.join(FILE);
        let failed = |source| IdentityError::Io { doing: "read", path: path.clone(), source };
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error)),
        };
        let mode = fs::metadata(&path).map_err(failed)?.permissions().mode() & 0o7777;
        if mode & 0o077 != 0 {
            return Err(IdentityError::Exposed { path, mode });
        }
        let damaged = |reason: String| IdentityError::Damaged { path: path.clone(), reason };
        let stored =
            toml::from_str::<Stored>(&text).map_err(|error| damaged(error.message().to_owned()))?;
        if stored.id == 0 {
            return Err(damaged("invalid node ID 0".to_owned()));
        }
        let key = |id, secret: &str| {
            let secret = unhex(secret)
                .ok_or_else(|| damaged("lease_key is not 64 hexadecimal digits".to_owned()))?;
            Ok(LeaseKey { id, secret })
        };
        let more = stored.more_lease_keys.iter().map(|(id, secret)| key(*id, secret));
        Ok(Some(Self {
            id: NodeId(stored.id),
            name: stored.name,
            fleet: stored.fleet,
            lease_key: key(stored.lease_key_id, &stored.lease_key)?,
            more_lease_keys: more.collect::<Result<_, _>>()?,
            epoch: stored.epoch,
        }))
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    if text.len() != 64 || !text.is_ascii() {
        return None;
    }
    for (byte, digits) in bytes.iter_mut().zip(text.as_bytes().chunks_exact(2)) {
        *byte = u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            id: NodeId(3),
            name: "lvs-1".into(),
            fleet: "web".into(),
            lease_key: random_key().unwrap(),
            more_lease_keys: vec![LeaseKey { id: 2, secret: [9; 32] }],
            epoch: 2,
        }
    }

    #[test]
    fn what_was_stored_is_read_back_and_nobody_else_may_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let identity = identity();
        identity.store(dir.path()).unwrap();

        assert_eq!(Identity::load(dir.path(), "lvs-1").unwrap(), identity);
        let mode = fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a leftover stays behind");
    }

    #[test]
    fn a_machine_without_identity_is_told_of_init_and_join() {
        let dir = tempfile::tempdir().unwrap();
        let error = Identity::load(dir.path(), "lvs-1").unwrap_err();
        assert!(matches!(error, IdentityError::Absent { .. }));
        let hint = error.hint().unwrap();
        assert!(hint.contains("init --fleet") && hint.contains("join ADDRESS"), "{hint}");
    }

    #[test]
    fn an_identity_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        Identity::make_room(&dir.path().join("a/b")).unwrap();
        identity().store(dir.path()).unwrap();
        let error = Identity::make_room(dir.path()).unwrap_err();
        assert!(matches!(error, IdentityError::Present { .. }), "{error}");
    }

    #[test]
    fn what_cannot_be_trusted_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        identity().store(dir.path()).unwrap();

        let error = Identity::load(dir.path(), "lvs-2").unwrap_err();
        assert!(matches!(error, IdentityError::Renamed { .. }), "{error}");

        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let error = Identity::load(dir.path(), "lvs-1").unwrap_err();
        assert!(matches!(error, IdentityError::Exposed { mode: 0o640, .. }), "{error}");

        for text in ["id = 1", "id = 0\nname='a'\nfleet='f'\nlease_key_id=1\nlease_key='00'"] {
            private_file::write(&path, text).unwrap();
            let error = Identity::load(dir.path(), "lvs-1").unwrap_err();
            assert!(matches!(error, IdentityError::Damaged { .. }), "{error}");
        }
    }
}
