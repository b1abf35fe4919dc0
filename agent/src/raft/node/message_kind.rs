//! Classification of Raft message types.

use prost::Message as _;
use raft::eraftpb::{Message, MessageType};

/// Returns whether peers may send this message type. The other types are local, and a forged one could start an
/// election or a proposal.
pub(super) fn is_peer_message(kind: MessageType) -> bool {
    match kind {
        MessageType::MsgAppend
        | MessageType::MsgAppendResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgSnapshot
        | MessageType::MsgHeartbeat
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgTimeoutNow
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse => true,
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader
        | MessageType::MsgReadIndex
        | MessageType::MsgReadIndexResp => false,
    }
}

pub(super) fn is_vote_request(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
}

pub(super) fn is_from_leader(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot)
}

/// Returns whether `batch` contains a message that only a leader sends.
pub(crate) fn has_leader_message(batch: &[Vec<u8>]) -> bool {
    let mut kinds = batch
        .iter()
        .filter_map(|bytes| Message::decode(bytes.as_slice()).ok())
        .map(|it| it.msg_type());
    kinds.any(|kind| is_from_leader(kind) || kind == MessageType::MsgTimeoutNow)
}
