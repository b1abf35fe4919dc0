//! The probes of both paths, and the header of a datagram's copy. All integers are big-endian.
//!
//! ```text
//! probe:  sender's node ID (8), sender's incarnation (8), path (1), whether it hears the recipient there (1)
//! copy:   "LC", recipient's incarnation (8), the datagram with its authenticator
//! ```
//!
//! The caller adds and verifies a probe's authenticator. A copy's header needs none: it keeps a clone from acting on
//! the datagram by accident, and a clone has the key.

use crate::model::NodeId;

const COPY_MAGIC: [u8; 2] = *b"LC";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// To the address with which the member joined.
    Registered,
    Spare,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub sender: NodeId,
    /// `None` if the sender uses no spares.
    pub(super) incarnation: Option<u64>,
    pub path: Path,
    /// Whether the recipient's probes on this path reach the sender.
    pub(super) hears_recipient: bool,
}

impl Probe {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes =
            [self.sender.0, self.incarnation.unwrap_or(0)].map(u64::to_be_bytes).concat();
        bytes.extend([self.path == Path::Spare, self.hears_recipient].map(u8::from));
        bytes
    }

    /// Returns `None` if the bytes are truncated or name an unknown path. Ignores what a later version appends.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (sender, rest) = bytes.split_first_chunk()?;
        let (incarnation, rest) = rest.split_first_chunk()?;
        let [path, hears_recipient] = *rest.first_chunk()?;
        Some(Self {
            sender: NodeId(u64::from_be_bytes(*sender)),
            incarnation: Some(u64::from_be_bytes(*incarnation)).filter(|it| *it != 0),
            path: *[Path::Registered, Path::Spare].get(usize::from(path))?,
            hears_recipient: hears_recipient != 0,
        })
    }
}

/// Returns the bytes that precede a datagram on a spare path.
#[must_use]
pub fn copy_header(recipient_incarnation: u64) -> [u8; 10] {
    let mut header = [0; 10];
    let (magic, incarnation) = header.split_at_mut(COPY_MAGIC.len());
    magic.copy_from_slice(&COPY_MAGIC);
    incarnation.copy_from_slice(&recipient_incarnation.to_be_bytes());
    header
}

/// Returns a datagram without the header of a copy, if it has one. Returns `None` for a copy that is meant for another
/// process. `own_incarnation` is `None` if this machine does not answer on spares.
#[must_use]
pub fn open_copy(datagram: &[u8], own_incarnation: Option<u64>) -> Option<&[u8]> {
    match datagram.starts_with(&COPY_MAGIC) {
        true => datagram.strip_prefix(&copy_header(own_incarnation?)),
        false => Some(datagram),
    }
}
