//! Queries the status that each node reports about itself.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::command::{Command, Discovered};
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::ListenAddress;
use lvsmesh_core::model::{Member, NodeId, Role, SetName};
use lvsmesh_proto::convert::{Entry, decode_entry};
use lvsmesh_proto::internal::status::RaftRole;
use lvsmesh_proto::internal::v1::SelfRequest;
use lvsmesh_proto::v1;
use tokio::task::JoinSet;

use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::removal_detection::query_incarnation;
use crate::fleet::reports::member_report::MemberReport;
use crate::raft::RaftStatus;
use crate::transport::channels::one_line;
use crate::transport::peer_error::{PeerError, PeerErrorKind};

/// Why a node's status is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Peer(PeerError),
    #[error("{0}")]
    Failed(String),
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
}

impl NodeError {
    /// Returns what the failure shows about the machine at the node's address, if anything.
    pub(crate) const fn kind(&self) -> Option<PeerErrorKind> {
        match self {
            Self::Peer(error) => Some(error.kind),
            Self::Failed(_) | Self::Timeout(_) => None,
        }
    }
}

/// Each queried member's status response, or why the query failed.
pub type NodeResponses = BTreeMap<NodeId, Result<MemberReport, NodeError>>;

/// Iterates over the members that responded, with their status.
pub(crate) fn successful_responses(
    responses: &NodeResponses,
) -> impl Iterator<Item = (NodeId, &MemberReport)> {
    responses.iter().filter_map(|(id, response)| Some((*id, response.as_ref().ok()?)))
}

/// Returns the node that reports itself as the holder. If there are several, prefers one with a lease, then the newest
/// tenure.
pub(crate) fn reported_holder(responses: &NodeResponses) -> Option<(NodeId, &MemberReport)> {
    successful_responses(responses)
        .filter(|(_, response)| response.holds_default_set())
        .max_by_key(|(_, response)| (response.unleased.is_none(), response.epoch))
}

/// Returns the node that reports itself as the holder of `set`.
pub(crate) fn reported_set_holder<'a>(
    responses: &'a NodeResponses,
    set: &SetName,
) -> Option<(NodeId, &'a MemberReport)> {
    if set.is_default() {
        return reported_holder(responses);
    }
    successful_responses(responses).find(|(_, response)| response.holds(set))
}

/// Returns the changes that the holders have applied locally but not yet committed to the Raft log.
pub(crate) fn uncommitted_entries(responses: &NodeResponses) -> impl Iterator<Item = Entry> {
    let holders = successful_responses(responses).filter(|(_, response)| response.holds_any_set());
    holders.flat_map(|(_, response)| &response.uncommitted).filter_map(|it| decode_entry(it).ok())
}

/// Returns the discovery results that the node serves, and that the Raft log lacks.
pub(crate) fn uncommitted_discovery(response: &MemberReport) -> impl Iterator<Item = Discovered> {
    response.uncommitted.iter().filter_map(|entry| {
        let Command::Discovered(result) = decode_entry(entry).ok()?.command else { return None };
        Some(result)
    })
}

impl FleetHandle {
    /// Queries the status of every member concurrently.
    pub(crate) async fn query_members(&self) -> NodeResponses {
        let members = self.raft.state.borrow().state.members().cloned().collect::<Vec<_>>();
        self.query_nodes(members).await
    }

    /// Queries the status of every director concurrently.
    pub(crate) async fn query_directors(&self) -> NodeResponses {
        let state = self.applied_state();
        let directors: Vec<Member> =
            state.members().filter(|it| it.is_director()).cloned().collect();
        self.query_nodes(directors).await
    }

    /// Queries the status of the given members concurrently.
    pub(crate) async fn query_nodes(
        &self,
        members: impl IntoIterator<Item = Member>,
    ) -> NodeResponses {
        let mut tasks = JoinSet::new();
        let mut responses = NodeResponses::new();
        for member in members {
            if member.id == self.identity.id {
                responses.insert(member.id, Ok(self.local.status()));
                continue;
            }
            let fleet = self.clone();
            tasks.spawn(async move { (member.id, fleet.query_status(&member).await) });
        }
        while let Some(response) = tasks.join_next().await {
            match response {
                Ok((id, response)) => {
                    responses.insert(id, response);
                }
                Err(error) => tracing::error!(%error, "a node status request panicked"),
            }
        }
        // Standbys compare their health checks with the log, which may be behind the holder.
        let local_commands =
            uncommitted_entries(&responses).map(|entry| entry.command).collect::<Vec<_>>();
        for report in responses.values_mut().flatten() {
            let of_sets = report.sets.values_mut().map(|set| &mut set.state.real_servers);
            for results in report.health.iter_mut().chain(of_sets) {
                results.subtract_uncommitted_changes(&local_commands);
            }
        }
        responses
    }

    /// Queries the directors, and returns the one that reports holding the default set.
    pub(crate) async fn find_holder(&self) -> Option<NodeId> {
        let responses = self.query_directors().await;
        responses.into_iter().find_map(|(id, response)| {
            response.is_ok_and(|status| status.holds_default_set()).then_some(id)
        })
    }

    /// Whether the agent of `member` answers a call.
    pub(crate) async fn is_responding(&self, member: &Member) -> bool {
        query_incarnation(self.channels.peer_client(member), member, self.timeouts.answer)
            .await
            .is_some()
    }

    /// Queries the status of one member.
    ///
    /// # Errors
    ///
    /// If the call fails or times out.
    pub(crate) async fn query_status(&self, member: &Member) -> Result<MemberReport, NodeError> {
        if member.id == self.identity.id {
            return Ok(self.local.status());
        }
        let mut peer = self.channels.peer_client(member);
        match tokio::time::timeout(self.timeouts.answer, peer.self_(SelfRequest {})).await {
            Ok(Ok(response)) => Ok(response.into_inner().into()),
            Ok(Err(status)) => Err(PeerError::from_status(&status, self.identity.id)
                .map_or_else(|| NodeError::Failed(one_line(&status)), NodeError::Peer)),
            Err(_) => Err(NodeError::Timeout(self.timeouts.answer)),
        }
    }
}

/// Builds the part of a member's status that is known without querying the member.
pub(crate) fn base_node_status(
    id: NodeId,
    name: &str,
    member: Option<&Member>,
    status: &RaftStatus,
) -> v1::NodeStatus {
    let roles = member.map(|member| {
        member.roles.iter().map(|role| match role {
            Role::Director => "director".to_owned(),
            Role::RealServer => "realserver".to_owned(),
        })
    });
    let raft_role = match member {
        Some(member) if status.voters.contains(&id) && member.is_director() => RaftRole::Voter,
        Some(_) if status.voters.contains(&id) => RaftRole::Witness,
        Some(_) | None => RaftRole::Learner,
    };
    let addresses = member.iter().flat_map(|member| &member.addresses);
    v1::NodeStatus {
        id: id.0,
        name: name.to_owned(),
        roles: roles.into_iter().flatten().collect(),
        raft: raft_role.name().to_owned(),
        addresses: addresses.map(ToString::to_string).collect(),
        ..v1::NodeStatus::default()
    }
}

/// Formats a service key for operators, such as `tcp 192.0.2.9:25`.
pub(crate) fn format_service_key(key: &ServiceKey) -> String {
    match key {
        ServiceKey::Address { protocol, address, port } => {
            let protocol = format!("{protocol:?}").to_lowercase();
            format!("{protocol} {}", SocketAddr::new(*address, *port))
        }
        ServiceKey::Mark { ipv6: false, mark } => format!("fwmark {mark}"),
        ServiceKey::Mark { ipv6: true, mark } => format!("fwmark {mark} ipv6"),
    }
}

/// Formats the address on which a real server receives client traffic, in the form of [`format_service_key`].
pub(crate) fn format_listen_address(address: &ListenAddress) -> String {
    let ListenAddress { protocol, at } = *address;
    format_service_key(&ServiceKey::Address { protocol, address: at.ip(), port: at.port() })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;
    use tonic::Status;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2};
    use crate::fleet::calls::call_error::CallError;
    use crate::transport::channels::Channels;
    use crate::transport::dial::Connector;
    use lvsmesh_core::fleet::peer_identity::Mismatch;

    #[test]
    fn mismatch_is_the_same_error_whichever_node_detects_it() {
        for mismatch in [
            Mismatch::OtherFleet,
            Mismatch::OtherNode { expected: LVS_2, found: NodeId(9) },
            Mismatch::Certificate(LVS_1),
            Mismatch::Removed(LVS_1),
            Mismatch::Unassigned,
            Mismatch::Superseded(0),
            Mismatch::LaterEpoch(2),
        ] {
            let local = Status::from_error(Box::new(PeerError::from(mismatch)));
            for status in [local, CallError::from(mismatch).into()] {
                assert_eq!(PeerError::from_status(&status, LVS_1), Some(mismatch.into()));
            }
        }
    }

    #[test]
    fn other_errors_are_not_classified_by_their_text() {
        let quoting = Status::permission_denied(Mismatch::OtherFleet.to_string());
        for status in [quoting, Status::internal("connection refused"), CallError::Stopping.into()]
        {
            assert_eq!(PeerError::from_status(&status, LVS_1), None);
        }
    }

    #[tokio::test]
    async fn closed_port_means_that_no_agent_runs() {
        let not_listening = TcpSocket::new_v4().unwrap();
        not_listening.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let mut peer =
            Channels::new(Connector::new(None)).peer(not_listening.local_addr().unwrap());
        let status = peer.self_(SelfRequest {}).await.unwrap_err();
        let kind = PeerError::from_status(&status, LVS_1).map(|error| error.kind);
        assert_eq!(kind, Some(PeerErrorKind::NoAgent), "{status:?}");
    }
}
