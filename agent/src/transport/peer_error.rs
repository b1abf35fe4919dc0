//! Why a call to another member failed although its machine answers.

use std::error::Error;
use std::io;

use lvsmesh_core::fleet::peer_identity::Mismatch;
use lvsmesh_core::model::NodeId;
use tonic::{Code, Status};

use super::channels::{one_line, reason};
use super::trailers::{NO_MEMBER, WRONG_NODE};

/// What a [`PeerError`] shows about the machine at a member's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerErrorKind {
    /// Nothing listens on the port.
    NoAgent,
    /// The node is in another fleet, or its fleet has rotated the CA without the caller.
    UnknownCa,
    /// The certificate of the called node has expired.
    ExpiredCertificate,
    OtherFleet,
    OtherNode,
    /// One node does not accept the other as a member.
    Rejected,
}

/// A failed call to a member whose machine answers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct PeerError {
    pub kind: PeerErrorKind,
    pub message: String,
}

impl PeerError {
    /// Returns the error of a call that node `caller` made, or `None` if `status` says nothing about the peer.
    pub(crate) fn from_status(status: &Status, caller: NodeId) -> Option<Self> {
        let mut sources = std::iter::successors(status.source(), |error| (*error).source());
        let kind = sources.find_map(local_kind).or_else(|| remote_kind(status, caller))?;
        Some(Self { kind, message: one_line(status) })
    }
}

impl From<Mismatch> for PeerError {
    fn from(mismatch: Mismatch) -> Self {
        let kind = match mismatch {
            Mismatch::OtherFleet => PeerErrorKind::OtherFleet,
            Mismatch::OtherNode { .. } | Mismatch::Certificate(_) => PeerErrorKind::OtherNode,
            Mismatch::Removed(_)
            | Mismatch::Unassigned
            | Mismatch::Superseded(_)
            | Mismatch::LaterEpoch(_) => PeerErrorKind::Rejected,
        };
        Self { kind, message: mismatch.to_string() }
    }
}

/// Classifies a failure that this node has detected.
fn local_kind(error: &(dyn Error + 'static)) -> Option<PeerErrorKind> {
    match error.downcast_ref::<io::Error>() {
        Some(io) if io.kind() == io::ErrorKind::ConnectionRefused => Some(PeerErrorKind::NoAgent),
        // The `source` of an I/O error skips the error that it wraps.
        Some(io) => local_kind(io.get_ref()?),
        None => error.downcast_ref::<PeerError>().map(|error| error.kind),
    }
}

/// Classifies the peer's refusal. Each reason trailer covers two kinds, which differ only in the message.
fn remote_kind(status: &Status, caller: NodeId) -> Option<PeerErrorKind> {
    let says = |mismatch: Mismatch| status.message() == mismatch.to_string();
    match reason(status).filter(|_| status.code() == Code::PermissionDenied)? {
        WRONG_NODE if says(Mismatch::OtherFleet) => Some(PeerErrorKind::OtherFleet),
        WRONG_NODE => Some(PeerErrorKind::OtherNode),
        NO_MEMBER if says(Mismatch::Certificate(caller)) => Some(PeerErrorKind::OtherNode),
        NO_MEMBER => Some(PeerErrorKind::Rejected),
        _ => None,
    }
}
