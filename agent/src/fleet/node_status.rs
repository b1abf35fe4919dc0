//! The status that each node reports of itself: this node's own, and the answers of the others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::kernel_planner::ListenAddress;
use lvsmesh_core::model::{Member, NodeId, Role};
use lvsmesh_core::peer_identity::Mismatch;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_proto::convert::{Entry, decode_entry};
use lvsmesh_proto::internal::v1::{SelfRequest, SelfResponse};
use lvsmesh_proto::v1;
use tokio::task::JoinSet;

use super::handle::FleetHandle;
use crate::raft::RaftStatus;
use crate::transport::channels::one_line;

/// Why a node's status is not available.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// The call failed.
    #[error("{0}")]
    Failed(String),
    /// There was no response in time.
    #[error("no response within {} ms", .0.as_millis())]
    Timeout(Duration),
}

/// Each member's status, or why it did not answer.
pub type Answers = BTreeMap<NodeId, Result<SelfResponse, NodeError>>;

/// The members that answered.
pub(crate) fn heard(answers: &Answers) -> impl Iterator<Item = (NodeId, &SelfResponse)> {
    answers.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?)))
}

/// The node that says that it holds. Should there be several, one with a lease comes before others, and the newest tenure before older ones.
pub(crate) fn holder(answers: &Answers) -> Option<(NodeId, &SelfResponse)> {
    heard(answers)
        .filter(|(_, answer)| answer.holding)
        .max_by_key(|(_, answer)| (answer.unleased.is_empty(), answer.epoch))
}

/// The changes that the holder serves by and the log lacks.
pub(crate) fn uncommitted(answers: &Answers) -> impl Iterator<Item = Entry> {
    let holders = heard(answers).filter(|(_, answer)| answer.holding);
    holders.flat_map(|(_, answer)| &answer.uncommitted).filter_map(|it| decode_entry(it).ok())
}

impl FleetHandle {
    /// Asks every member for its status, all at once.
    pub async fn answers(&self) -> Answers {
        let members = self.raft.state.borrow().state.members().cloned().collect::<Vec<_>>();
        self.answers_of(members).await
    }

    /// The same for the directors only.
    pub(crate) async fn directors_answers(&self) -> Answers {
        let state = self.applied();
        let directors: Vec<Member> =
            state.members().filter(|it| it.is_director()).cloned().collect();
        self.answers_of(directors).await
    }

    /// Asks these members for their status, all at once.
    pub(crate) async fn answers_of(&self, members: impl IntoIterator<Item = Member>) -> Answers {
        let mut tasks = JoinSet::new();
        let mut answers = Answers::new();
        for member in members {
            if member.id == self.identity.id {
                answers.insert(member.id, Ok(self.local.status()));
                continue;
            }
            let fleet = self.clone();
            tasks.spawn(async move { (member.id, fleet.ask(&member).await) });
        }
        while let Some(answer) = tasks.join_next().await {
            match answer {
                Ok((id, answer)) => {
                    answers.insert(id, answer);
                }
                Err(error) => tracing::error!(%error, "a node status request panicked"),
            }
        }
        // Standbys compare their health checks with the log, which may be behind the holder.
        let local = uncommitted(&answers).map(|entry| entry.command).collect::<Vec<_>>();
        for wire in answers.values_mut().flatten().filter_map(|answer| answer.opinion.as_mut()) {
            let mut opinion = HealthView::from(wire.clone());
            opinion.discount(&local);
            *wire = (&opinion).into();
        }
        answers
    }

    /// The node that says that it holds the VIPs.
    pub(crate) async fn holder(&self) -> Option<NodeId> {
        let answers = self.directors_answers().await;
        answers
            .into_iter()
            .find_map(|(id, answer)| answer.is_ok_and(|said| said.holding).then_some(id))
    }

    /// Asks one member for its status.
    ///
    /// # Errors
    ///
    /// If it does not answer in time, in one line.
    pub async fn ask(&self, member: &Member) -> Result<SelfResponse, NodeError> {
        if member.id == self.identity.id {
            return Ok(self.local.status());
        }
        let mut peer = self.channels.peer_client(member);
        match tokio::time::timeout(self.timeouts.answer, peer.self_(SelfRequest {})).await {
            Ok(Ok(response)) => check_responder(member, response.into_inner()),
            Ok(Err(status)) => Err(NodeError::Failed(one_line(&status))),
            Err(_) => Err(NodeError::Timeout(self.timeouts.answer)),
        }
    }
}

/// Without TLS, an agent before 0.3.0 identifies itself only in its status.
pub(super) fn check_responder(
    member: &Member,
    response: SelfResponse,
) -> Result<SelfResponse, NodeError> {
    let (expected, found) =
        (member.id, NodeId(response.status.as_ref().map_or(0, |status| status.id)));
    if found == expected {
        Ok(response)
    } else {
        Err(NodeError::Failed(Mismatch::OtherNode { expected, found }.to_string()))
    }
}

/// What is known of a member without asking it.
pub(crate) fn node_status(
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
    let raft = match member {
        Some(member) if status.voters.contains(&id) && member.is_director() => "voter",
        Some(_) if status.voters.contains(&id) => "witness",
        Some(_) | None => "learner",
    };
    v1::NodeStatus {
        id: id.0,
        name: name.to_owned(),
        roles: roles.into_iter().flatten().collect(),
        raft: raft.to_owned(),
        addresses: member
            .iter()
            .flat_map(|member| &member.addresses)
            .map(ToString::to_string)
            .collect(),
        ..v1::NodeStatus::default()
    }
}

/// `tcp 192.0.2.9:25`, as an operator would name a service.
pub(crate) fn listing(key: &ServiceKey) -> String {
    match key {
        ServiceKey::Address { protocol, address, port } => {
            let protocol = format!("{protocol:?}").to_lowercase();
            format!("{protocol} {}", SocketAddr::new(*address, *port))
        }
        ServiceKey::Mark { ipv6: false, mark } => format!("fwmark {mark}"),
        ServiceKey::Mark { ipv6: true, mark } => format!("fwmark {mark} ipv6"),
    }
}

/// The same of an address and port where clients' packets arrive.
pub(crate) fn door(door: &ListenAddress) -> String {
    let ListenAddress { protocol, at } = *door;
    listing(&ServiceKey::Address { protocol, address: at.ip(), port: at.port() })
}
