//! Tests whether a member's gRPC port can be reached.

use lvsmesh_core::model::Member;
use lvsmesh_proto::internal::v1::PingRequest;
use tokio::time::timeout;
use tonic::Code;

use crate::fleet::handle::FleetHandle;

/// Whether `member` answers within `timeouts.answer`. A refusal of this caller also shows that the port is open.
pub(crate) async fn responds_to_ping(fleet: &FleetHandle, member: &Member) -> bool {
    let mut peer = fleet.channels.peer_client(member);
    match timeout(fleet.timeouts.answer, peer.ping(PingRequest::default())).await {
        Ok(Ok(_)) => true,
        Ok(Err(status)) => status.code() == Code::PermissionDenied,
        Err(_) => false,
    }
}
