//! Keeps an agent out of a fleet that still runs a release before the previous one (ADR 0020).
//!
//! As the leader, this agent would raise the cluster version, and every such member would exit.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::membership;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_core::version::{OLDEST, OLDEST_RELEASE};
use lvsmesh_proto::convert;
use lvsmesh_proto::internal::v1::SelfRequest;
use tokio::time::{sleep, timeout};

use super::AppError;
use crate::raft::node::into_store_error;
use crate::raft::storage::LogStore;
use crate::raft::{RaftError, RaftHandle, RaftStatus, stored_state};
use crate::transport::authenticator::Authenticator;
use crate::transport::channels::Channels;
use crate::transport::dial::Connector;

/// A member that does not respond within this time counts as stopped.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a voter looks for an old voter that has been started since.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Queries the other members if the stored cluster version is below [`OLDEST`], and warns about those that are too old.
///
/// # Errors
///
/// If a voter is too old, or the log cannot be read.
pub(super) async fn check(
    store: &impl LogStore,
    (own_id, epoch): (NodeId, u64),
    connector: &Connector,
) -> Result<(), AppError> {
    // A node takes a snapshot after the raise, so later starts do not replay the log twice.
    let snapshot = store.stored_snapshot().map_err(RaftError::from)?;
    if snapshot.is_none_or(|it| convert::snapshot_cluster_version(&it.data) >= OLDEST) {
        return Ok(());
    }
    let state = stored_state(store, store.applied())?;
    if !needs_raise(&state) {
        return Ok(());
    }
    let raft_state = store.initial_state().map_err(into_store_error).map_err(RaftError::from)?;
    let voters = possible_voters(&state, raft_state.conf_state.voters.into_iter().map(NodeId));
    let authenticator = Authenticator::offline(own_id, epoch, state.clone());
    let channels = Channels::new(connector.clone().with_authenticator(authenticator));
    let others = state.members().filter(|member| member.id != own_id);
    check_members(&channels, others, &voters).await
}

/// Raises the cluster version to [`OLDEST`] once this node leads. Until then, a voter keeps checking the other voters,
/// because an old one may have been stopped during [`check`].
///
/// # Errors
///
/// If a voter is too old.
pub(super) async fn raise_or_leave(raft: &RaftHandle, channels: &Channels) -> Result<(), AppError> {
    let can_commit = |status: &RaftStatus| status.settled && status.backed;
    let mut statuses = raft.status.clone();
    loop {
        let state = raft.state.borrow().state.clone();
        if state.cluster_version() >= OLDEST {
            return Ok(());
        }
        let status = statuses.borrow().clone();
        let voters = possible_voters(&state, status.voters.iter().copied());
        if voters.contains(&status.id) && needs_raise(&state) {
            let others = state.members().filter(|it| it.id != status.id && voters.contains(&it.id));
            check_members(channels, others, &voters).await?;
        }
        if !can_commit(&status) {
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                Ok(_) = statuses.wait_for(can_commit) => {}
            }
        } else if let Err(error) = raft.raise_to_oldest_version().await {
            tracing::warn!(error = chain(&error), "cannot raise the cluster version, retrying");
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// A node that has just joined has applied nothing, and does not know the cluster version yet.
fn needs_raise(state: &State) -> bool {
    state.applied() > 0 && state.cluster_version() < OLDEST
}

/// Returns the current voters and those that should vote. One of a pair has no vote while it is stopped.
fn possible_voters(state: &State, current: impl Iterator<Item = NodeId>) -> BTreeSet<NodeId> {
    membership::voters(state.members()).into_iter().chain(current).collect()
}

/// Fails if one of `members` is too old and votes, and warns about any other that is too old.
async fn check_members(
    channels: &Channels,
    members: impl Iterator<Item = &Member>,
    voters: &BTreeSet<NodeId>,
) -> Result<(), AppError> {
    let versions =
        members.map(async |member| Some((member, outdated_version(channels, member).await?)));
    for (member, version) in join_all(versions).await.into_iter().flatten() {
        let node = member.name.clone();
        if voters.contains(&member.id) {
            return Err(AppError::OlderVoter { node, version });
        }
        tracing::warn!(
            node,
            version,
            "this member is older than {OLDEST_RELEASE}; its agent will exit when an upgraded node leads: upgrade it"
        );
    }
    Ok(())
}

/// Returns the version of the member's agent, if that is running and has a feature level below [`OLDEST`].
async fn outdated_version(channels: &Channels, member: &Member) -> Option<String> {
    let mut peer = channels.peer_client(member);
    let report =
        timeout(RESPONSE_TIMEOUT, peer.self_(SelfRequest {})).await.ok()?.ok()?.into_inner();
    (report.level < OLDEST).then(|| report.status.unwrap_or_default().version)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use lvsmesh_core::command::{Candidate, Command};
    use lvsmesh_core::model::Role;
    use lvsmesh_core::state::Parts;
    use lvsmesh_proto::internal::v1::SelfResponse;
    use lvsmesh_proto::v1::NodeStatus;
    use raft::eraftpb::{ConfState, Snapshot};
    use tempfile::TempDir;
    use tokio::net::TcpListener;
    use tonic::server::Grpc;
    use tonic::{Response, Status};

    use super::*;
    use crate::fixtures::ReservedPort;
    use crate::raft::applied_index::AppliedIndex;
    use crate::raft::spawn;
    use crate::raft::storage::RedbStore;
    use crate::raft::transport::{Origin, transport};

    /// Serves `Peer/Self` as the agent of node `id` with this feature level.
    async fn start_peer(id: u64, level: u32) -> SocketAddr {
        let report = tower::service_fn(move |_: tonic::Request<SelfRequest>| async move {
            let status = Some(NodeStatus { id, version: "0.8.0".into(), ..NodeStatus::default() });
            let mut response = Response::new(SelfResponse { status, level, ..Default::default() });
            response.metadata_mut().insert("lvsmesh-node", id.into());
            Ok::<_, Status>(response)
        });
        let router = axum::Router::new().fallback(async move |request: axum::extract::Request| {
            Grpc::new(tonic_prost::ProstCodec::default()).unary(report, request).await
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async { axum::serve(listener, router).await });
        address
    }

    /// Returns node 1's log in a fleet in which nodes 2 and 3 vote, and node 4 does not. `None` is a stopped agent.
    async fn store_beside(version: u32, levels: [Option<u32>; 3]) -> (TempDir, RedbStore) {
        let closed = ReservedPort::new();
        let node = |id: u64, grpc: SocketAddr| Candidate {
            name: format!("n{id}"),
            roles: [if id <= 2 { Role::Director } else { Role::RealServer }].into(),
            addresses: vec![grpc.ip()],
            grpc,
            lease: grpc,
        };
        let mut state = State::init("blue", node(1, closed.address()));
        for (id, level) in (2..).zip(levels) {
            let address = match level {
                Some(level) => start_peer(id, level).await,
                None => closed.address(),
            };
            state.apply(id, Command::Admit(node(id, address)));
        }
        let state = State::from_parts(Parts { version, ..state.parts() }).unwrap();
        let mut snapshot =
            Snapshot { data: convert::encode_snapshot(&state), ..Default::default() };
        (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (state.applied(), 1);
        snapshot.mut_metadata().conf_state =
            Some(ConfState { voters: vec![1, 2, 3], ..Default::default() });
        let directory = tempfile::tempdir().unwrap();
        let mut store = RedbStore::open(&directory.path().join("raft.redb")).unwrap();
        store.install(NodeId(1), Some(&snapshot)).unwrap();
        (directory, store)
    }

    async fn check_beside(version: u32, levels: [Option<u32>; 3]) -> Result<(), String> {
        let (_directory, store) = store_beside(version, levels).await;
        check(&store, (NodeId(1), 0), &Connector::new(None)).await.map_err(|it| it.to_string())
    }

    #[tokio::test]
    async fn only_a_running_voter_below_the_previous_release_prevents_the_start() {
        let (old, current) = (Some(OLDEST - 1), Some(OLDEST));
        let refusal = check_beside(OLDEST - 1, [current, old, current]).await.unwrap_err();
        assert!(refusal.contains("voter `n3`: its version 0.8.0 is older than"), "{refusal}");
        assert_eq!(check_beside(OLDEST - 1, [current, current, old]).await, Ok(()));
        assert_eq!(check_beside(OLDEST - 1, [None, None, None]).await, Ok(()));
        assert_eq!(check_beside(OLDEST, [old, old, old]).await, Ok(()), "nobody is queried");
    }

    #[tokio::test]
    async fn running_agent_leaves_when_an_old_voter_appears() {
        let (directory, store) = store_beside(OLDEST - 1, [None, Some(OLDEST - 1), None]).await;
        let (own, address) = (NodeId(1), ReservedPort::new().address());
        let origin = Origin { own, fleet: "blue".into(), incarnation: 1, epoch: 0, address };
        let (outbox, _transport) = transport(origin, Connector::new(None));
        let applied_index = AppliedIndex::open(directory.path(), "blue", own).unwrap();
        let (raft, _thread) = spawn(store, applied_index, Box::new(|_| ()), outbox).unwrap();
        let channels =
            Channels::new(Connector::new(None).with_authenticator(raft.authenticator(0)));

        let result = timeout(Duration::from_secs(30), raise_or_leave(&raft, &channels)).await;

        let refusal = result.expect("the agent kept running").unwrap_err().to_string();
        assert!(refusal.contains("voter `n3`: its version 0.8.0 is older than"), "{refusal}");
    }
}
