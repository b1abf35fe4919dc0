//! The identity file, which `init` and `join` create in the data directory. It makes this machine a node, and contains
//! the node's ID and name, and the fleet's name and lease key.

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use lvsmesh_core::model::{NodeId, NodeName};
use serde::{Deserialize, Serialize};

use super::{private_file, removal_record};
use crate::transport::lease_hmac::LeaseKey;

const FILE_NAME: &str = "identity.toml";
const FILE_HEADER: &str = "# Written by `lvs-agent init` or `lvs-agent join`. Contains the fleet's lease key. Do not edit it or copy it to another machine.\n";

/// This node's persistent identity in its fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Assigned by the leader, and never reused after the node is removed.
    pub id: NodeId,
    /// The name under which the node joined.
    pub name: NodeName,
    /// The fleet's name.
    pub fleet: String,
    /// HMAC key for lease datagrams.
    pub lease_key: LeaseKey,
    /// Additional lease keys that are valid during a key rotation. Empty at other times.
    pub more_lease_keys: Vec<LeaseKey>,
    /// Number of times that the fleet was recovered from a surviving node. Nodes of another epoch are rejected.
    pub epoch: u64,
}

/// Generates a lease key with the kernel's random number generator.
///
/// # Errors
///
/// If the random number generator fails.
pub(crate) fn random_key() -> io::Result<LeaseKey> {
    let mut secret = [0; 32];
    getrandom::fill(&mut secret).map_err(io::Error::other)?;
    Ok(LeaseKey { id: 1, secret })
}

/// Generates the random bits of a fleet ID.
pub(crate) fn random_bits() -> io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(u128::from_be_bytes(bytes))
}

/// Why a node's identity cannot be loaded or created.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The machine has not joined a fleet.
    #[error("no node identity in {}: this machine has not joined a fleet", dir.display())]
    Absent { dir: PathBuf },
    /// The machine already has an identity.
    #[error("{} already has the identity of node `{name}` of fleet `{fleet}`", dir.display())]
    Present { dir: PathBuf, name: NodeName, fleet: String },
    /// The identity file is incomplete or invalid.
    #[error("{} is corrupt: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// Other users can read the lease key.
    #[error("{} contains the fleet's lease key and is readable by other users (mode {mode:04o}, expected 0600)", path.display())]
    Exposed { path: PathBuf, mode: u32 },
    /// The name in `agent.toml` differs from the name in the identity file.
    #[error("agent.toml names this node `{configured}`, but it joined as `{admitted}`")]
    Renamed {
        /// `name` in `agent.toml`.
        configured: NodeName,
        /// The name in the identity file.
        admitted: NodeName,
    },
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation that failed, as a verb.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

impl IdentityError {
    /// Returns a suggested remedy for the operator, if there is one.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Absent { .. } => Some(
                "`lvs-agent init --fleet NAME` creates a fleet; `lvs-agent join ADDRESS` joins an existing one".to_owned(),
            ),
            Self::Present { .. } => Some(
                "nothing was changed, and `lvsctl status` shows that fleet. Otherwise stop the agent, and run `lvs-agent join --replace` to join again, or `lvs-agent leave` to start over".to_owned(),
            ),
            Self::Damaged { .. } => Some(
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

/// On-disk format of the identity file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    id: u64,
    name: String,
    fleet: String,
    lease_key_id: u32,
    lease_key: String,
    /// Omitted while 0, so that every release can read the file.
    #[serde(default, skip_serializing_if = "is_zero")]
    epoch: u64,
    /// The ID and hex-encoded secret of each additional lease key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    more_lease_keys: Vec<(u32, String)>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Identity {
    /// Loads the identity from `dir`, and checks that it belongs to the node `name`.
    ///
    /// # Errors
    ///
    /// If the file is missing, corrupt or readable by other users, or contains another name.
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

    /// Whether `dir` has an identity file, valid or not.
    pub(crate) fn exists(dir: &Path) -> bool {
        dir.join(FILE_NAME).exists()
    }

    /// Checks that `dir` has no identity yet, and creates it with access for the owner only.
    ///
    /// # Errors
    ///
    /// If an identity exists, or the directory cannot be created.
    pub(crate) fn prepare_data_dir(dir: &Path) -> Result<(), IdentityError> {
        if let Some(Self { name, fleet, .. }) = Self::read(dir)? {
            return Err(IdentityError::Present { dir: dir.to_owned(), name, fleet });
        }
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .map_err(|source| IdentityError::Io { doing: "make", path: dir.to_owned(), source })
    }

    /// Writes the identity file atomically and durably. This is the last step of `init` and `join`, so that a power
    /// failure never leaves a partly initialized node.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn store(&self, dir: &Path) -> Result<(), IdentityError> {
        let more_keys = self.more_lease_keys.iter().map(|key| (key.id, HEX.encode(&key.secret)));
        let stored = IdentityFile {
            id: self.id.0,
            name: self.name.clone(),
            fleet: self.fleet.clone(),
            lease_key_id: self.lease_key.id,
            lease_key: HEX.encode(&self.lease_key.secret),
            epoch: self.epoch,
            more_lease_keys: more_keys.collect(),
        };
        let path = dir.join(FILE_NAME);
        toml::to_string(&stored)
            .map_err(io::Error::other)
            .and_then(|text| private_file::write(&path, &format!("{FILE_HEADER}{text}")))
            .map_err(|source| IdentityError::Io { doing: "write", path, source })
    }

    /// Removes the identity file if it exists, and then the record of its removal from the fleet.
    ///
    /// # Errors
    ///
    /// If the file exists and cannot be removed.
    pub fn remove(dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(FILE_NAME);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(IdentityError::Io { doing: "remove", path, source })
            }
            Ok(()) | Err(_) => {
                removal_record::clear(dir);
                Ok(())
            }
        }
    }

    fn read(dir: &Path) -> Result<Option<Self>, IdentityError> {
        let path = dir.join(FILE_NAME);
        let read_error = |source| IdentityError::Io { doing: "read", path: path.clone(), source };
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(read_error(error)),
        };
        let mode = fs::metadata(&path).map_err(read_error)?.permissions().mode() & 0o7777;
        if mode & 0o077 != 0 {
            return Err(IdentityError::Exposed { path, mode });
        }
        let damaged = |reason: String| IdentityError::Damaged { path: path.clone(), reason };
        let stored = toml::from_str::<IdentityFile>(&text)
            .map_err(|error| damaged(error.message().to_owned()))?;
        if stored.id == 0 {
            return Err(damaged("invalid node ID 0".to_owned()));
        }
        let parse_key = |id, secret: &str| {
            let secret = decode_hex_key(secret)
                .ok_or_else(|| damaged("lease_key is not 64 hexadecimal digits".to_owned()))?;
            Ok(LeaseKey { id, secret })
        };
        let more_keys = stored.more_lease_keys.iter().map(|(id, secret)| parse_key(*id, secret));
        Ok(Some(Self {
            id: NodeId(stored.id),
            name: stored.name,
            fleet: stored.fleet,
            lease_key: parse_key(stored.lease_key_id, &stored.lease_key)?,
            more_lease_keys: more_keys.collect::<Result<_, _>>()?,
            epoch: stored.epoch,
        }))
    }
}

fn decode_hex_key(text: &str) -> Option<[u8; 32]> {
    HEX.decode(text.as_bytes()).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn sample_identity() -> Identity {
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
    fn stored_identity_round_trips_and_has_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let identity = sample_identity();
        identity.store(dir.path()).unwrap();

        assert_eq!(Identity::load(dir.path(), "lvs-1").unwrap(), identity);
        let mode = fs::metadata(dir.path().join(FILE_NAME)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a leftover stays behind");
    }

    #[test]
    fn missing_identity_hint_mentions_init_and_join() {
        let dir = tempfile::tempdir().unwrap();
        let error = Identity::load(dir.path(), "lvs-1").unwrap_err();
        assert_matches!(error, IdentityError::Absent { .. });
        let hint = error.hint().unwrap();
        assert!(hint.contains("init --fleet") && hint.contains("join ADDRESS"), "{hint}");
    }

    #[test]
    fn an_identity_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        Identity::prepare_data_dir(&dir.path().join("a/b")).unwrap();
        sample_identity().store(dir.path()).unwrap();
        let error = Identity::prepare_data_dir(dir.path()).unwrap_err();
        assert_matches!(error, IdentityError::Present { .. }, "{error}");
    }

    #[test]
    fn identity_load_fails_on_wrong_name_loose_permissions_or_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        sample_identity().store(dir.path()).unwrap();

        let error = Identity::load(dir.path(), "lvs-2").unwrap_err();
        assert_matches!(error, IdentityError::Renamed { .. }, "{error}");

        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let error = Identity::load(dir.path(), "lvs-1").unwrap_err();
        assert_matches!(error, IdentityError::Exposed { mode: 0o640, .. }, "{error}");

        for text in ["id = 1", "id = 0\nname='a'\nfleet='f'\nlease_key_id=1\nlease_key='00'"] {
            private_file::write(&path, text).unwrap();
            let error = Identity::load(dir.path(), "lvs-1").unwrap_err();
            assert_matches!(error, IdentityError::Damaged { .. }, "{error}");
        }
    }
}
