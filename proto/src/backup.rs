//! The snapshot file format that `lvsctl snapshot` writes and reads.
//!
//! ```text
//!  0  16  "lvsmesh snapshot"
//! 16   4  layout, 1
//! 20   4  length of the header
//! 24   8  length of the state
//! 32   .  header: lvsmesh.internal.v1.SnapshotHeader
//!  .   .  state: lvsmesh.internal.v1.Snapshot
//!  .  32  SHA-256 over everything before it
//! ```
//!
//! Integers are big-endian. A file whose size differs from the stored lengths is rejected before the checksum is
//! verified, because "truncated" is a more useful error than "checksum mismatch".

use lvsmesh_core::state::State;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::convert::stored::snapshot_file;
use crate::convert::{self, DecodeError};
use crate::internal::v1::SnapshotHeader;

const MAGIC: &[u8; 16] = b"lvsmesh snapshot";
const FORMAT_VERSION: u32 = 1;
const PREAMBLE_LEN: usize = 32;
const CHECKSUM_LEN: usize = 32;

/// A decoded snapshot file.
#[derive(Clone, Debug, PartialEq)]
pub struct Backup {
    pub header: SnapshotHeader,
    pub state: State,
}

/// Error from decoding a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The file does not start with the magic bytes.
    #[error("not an lvsmesh snapshot: it does not begin with `lvsmesh snapshot`")]
    Foreign,
    /// The file has an unsupported format version.
    #[error("unsupported snapshot format {found}: expected {FORMAT_VERSION}")]
    Layout { found: u32 },
    /// The file is truncated or has trailing data.
    #[error("it is {} bytes long instead of {expected}: {}", found, if found < expected { "it is truncated" } else { "it has trailing data" })]
    Length {
        /// Size in bytes implied by the stored lengths; at least the preamble and the checksum.
        expected: u64,
        found: u64,
    },
    #[error("checksum mismatch: it was modified or corrupted")]
    Checksum,
    /// The checksum is valid, but this version cannot decode the contents.
    #[error("this version cannot read its content")]
    Content(#[from] DecodeError),
    /// The header contradicts the state. No version writes such a file.
    #[error(
        "the snapshot is inconsistent: its header says {field} {header}, but its data says {state}"
    )]
    Contradiction {
        /// `fleet`, `revision` or `index`.
        field: &'static str,
        header: String,
        state: String,
    },
}

impl BackupError {
    /// Returns a suggested remedy for the operator.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::Foreign => "`lvsctl snapshot save FILE` writes snapshots",
            Self::Length { .. } | Self::Checksum => {
                "use another copy of the file, or save a new snapshot"
            }
            Self::Layout { .. } | Self::Content(_) | Self::Contradiction { .. } => {
                "use the lvsctl of the version that saved it, or a newer one"
            }
        }
    }
}

/// Encodes a snapshot file. The header's `fleet`, `index` and `revision` are overwritten with the values from `state`.
#[must_use]
pub fn encode(header: SnapshotHeader, state: &State) -> Vec<u8> {
    let header = SnapshotHeader {
        fleet: state.fleet().to_owned(),
        index: state.applied(),
        revision: state.revision(),
        ..header
    };
    let (header, state) = (header.encode_to_vec(), convert::encode_snapshot(state));
    let header_length = u32::try_from(header.len()).unwrap_or(u32::MAX);
    let mut file = Vec::with_capacity(PREAMBLE_LEN + header.len() + state.len() + CHECKSUM_LEN);
    file.extend_from_slice(MAGIC);
    file.extend_from_slice(&FORMAT_VERSION.to_be_bytes());
    file.extend_from_slice(&header_length.to_be_bytes());
    file.extend_from_slice(&(state.len() as u64).to_be_bytes());
    file.extend_from_slice(&header);
    file.extend_from_slice(&state);
    let checksum = Sha256::digest(&file);
    file.extend_from_slice(&checksum);
    file
}

/// Decodes and validates a snapshot file.
///
/// # Errors
///
/// Returns the first failed check, in this order: magic, format version, length, checksum, contents, consistency.
pub fn decode(file: &[u8]) -> Result<Backup, BackupError> {
    let found = file.len() as u64;
    let prefix_len = MAGIC.len().min(file.len());
    if file[..prefix_len] != MAGIC[..prefix_len] {
        return Err(BackupError::Foreign);
    }
    let Some(preamble) = file.first_chunk::<PREAMBLE_LEN>() else {
        return Err(BackupError::Length { expected: (PREAMBLE_LEN + CHECKSUM_LEN) as u64, found });
    };
    let (layout, header_length, state_length) = parse_preamble(preamble);
    if layout != FORMAT_VERSION {
        return Err(BackupError::Layout { found: layout });
    }
    let expected = u64::from(header_length)
        .saturating_add(state_length)
        .saturating_add((PREAMBLE_LEN + CHECKSUM_LEN) as u64);
    if expected != found {
        return Err(BackupError::Length { expected, found });
    }
    let (checksummed, checksum) = file.split_at(file.len() - CHECKSUM_LEN);
    if Sha256::digest(checksummed).as_slice() != checksum {
        return Err(BackupError::Checksum);
    }
    // The cast cannot truncate, because the length was checked against the file's size.
    let (header, state) = checksummed[PREAMBLE_LEN..].split_at(header_length as usize);
    let mut header = SnapshotHeader::decode(header).map_err(DecodeError::from)?;
    let complete = snapshot_file::take_complete_state(&mut header);
    let state = convert::decode_snapshot(complete.as_deref().unwrap_or(state))?;
    let pairs = [
        ("fleet", header.fleet.clone(), state.fleet().to_owned()),
        ("revision", header.revision.to_string(), state.revision().to_string()),
        ("index", header.index.to_string(), state.applied().to_string()),
    ];
    for (field, header, state) in pairs {
        if header != state {
            return Err(BackupError::Contradiction { field, header, state });
        }
    }
    Ok(Backup { header, state })
}

/// Returns the format version, the header length and the state length.
fn parse_preamble(preamble: &[u8; PREAMBLE_LEN]) -> (u32, u32, u64) {
    let read_be = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
    let read_u32 =
        |offset: usize| u32::try_from(read_be(&preamble[offset..offset + 4])).unwrap_or(u32::MAX);
    (read_u32(16), read_u32(20), read_be(&preamble[24..32]))
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::{Apply, Candidate, Command};
    use lvsmesh_core::model::{Document, Fleet, Role};
    use lvsmesh_core::state::Parts;

    use super::*;

    fn sample_state() -> State {
        let first = Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director].into(),
            addresses: vec![[192, 0, 2, 1].into()],
            grpc: ([192, 0, 2, 1], 7400).into(),
            lease: ([192, 0, 2, 1], 7401).into(),
        };
        let mut state = State::init("web", first);
        state.apply(
            7,
            Command::Apply(Apply {
                document: Document {
                    fleet: Fleet { name: "web".into(), ..Fleet::default() },
                    ..Document::default()
                },
                expected_revision: None,
                author: "operator/ada".into(),
                message: "the first".into(),
                unix_ms: 1,
            }),
        );
        state
    }

    fn sample_file() -> Vec<u8> {
        let header = SnapshotHeader {
            term: 3,
            epoch: 1,
            voters: vec![1],
            taken_by: "lvs-1".into(),
            ..SnapshotHeader::default()
        };
        encode(header, &sample_state())
    }

    #[test]
    fn file_round_trips_and_header_matches_state() {
        let backup = decode(&sample_file()).unwrap();
        assert_eq!(backup.state, sample_state());
        let SnapshotHeader { fleet, epoch, index, term, revision, .. } = backup.header;
        assert_eq!((fleet.as_str(), epoch, index, term, revision), ("web", 1, 7, 3, 1));
    }

    #[test]
    fn complete_state_in_the_header_replaces_the_excerpt_for_an_older_client() {
        let complete = convert::encode_snapshot(&sample_state());
        let excerpt = State::from_parts(Parts { version: 3, ..sample_state().parts() }).unwrap();
        for header in [
            SnapshotHeader { state: complete.clone(), ..SnapshotHeader::default() },
            SnapshotHeader { newer_state: complete.clone(), ..SnapshotHeader::default() },
        ] {
            assert_eq!(decode(&encode(header, &excerpt)).unwrap().state, sample_state());
        }
    }

    #[test]
    fn truncation_at_any_byte_and_trailing_data_are_reported() {
        let intact = sample_file();
        for length in 0..intact.len() {
            let error = decode(&intact[..length]).unwrap_err();
            let BackupError::Length { expected, found } = error else {
                panic!("cut at {length}: {error}")
            };
            assert!(found < expected, "cut at {length}");
            assert!(error.to_string().ends_with("it is truncated"), "{error}");
        }
        let error = decode(&[intact.as_slice(), b"x"].concat()).unwrap_err();
        assert!(error.to_string().ends_with("it has trailing data"), "{error}");
    }

    #[test]
    fn any_flipped_bit_is_detected() {
        let intact = sample_file();
        for bit in 0..intact.len() * 8 {
            let mut changed = intact.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&changed).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn wrong_magic_and_unknown_format_version_give_distinct_errors() {
        assert_eq!(decode(b"{\"fleet\": 1}"), Err(BackupError::Foreign));
        let mut newer = sample_file();
        newer[19] = 2;
        assert_eq!(decode(&newer), Err(BackupError::Layout { found: 2 }));
    }

    #[test]
    fn header_that_contradicts_state_is_rejected_despite_valid_checksum() {
        let mut file = sample_file();
        // Change the first occurrence of the fleet's name, which is in the header, and recompute the checksum.
        let offset = file.windows(3).position(|bytes| bytes == b"web").unwrap();
        file[offset] = b'W';
        let end = file.len() - CHECKSUM_LEN;
        let checksum = Sha256::digest(&file[..end]);
        file[end..].copy_from_slice(&checksum);
        let error = decode(&file).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the snapshot is inconsistent: its header says fleet Web, but its data says web"
        );
    }
}
