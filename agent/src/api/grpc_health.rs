//! Whether this agent serves, as gRPC's own health service (`grpc.health.v1`) tells it.
//!
//! *In*: the name of a service, or none for the agent as a whole. *Out*: `SERVING` or not; on a stream again whenever that changes.

use std::pin::Pin;

use futures_util::{Stream, StreamExt, stream};
use lvsmesh_proto::v1::control_server::ControlServer;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::server::NamedService;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::control_service::ControlService;
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::removal_detection::NonMember;
use crate::raft::RaftStatus;
use crate::status::watch::withdrawn;

/// The only service that is asked for by name.
const CONTROL: &str = <ControlServer<ControlService> as NamedService>::NAME;

/// The service.
#[derive(Clone, Debug)]
pub(super) struct HealthService {
    fleet: FleetHandle,
    shutdown: CancellationToken,
}

impl HealthService {
    /// Answers for this node.
    pub(super) fn new(fleet: FleetHandle, shutdown: CancellationToken) -> Self {
        Self { fleet, shutdown }
    }
}

/// `None`: there is no such service.
fn serves(service: &str, status: &RaftStatus, non_member: Option<&NonMember>) -> Option<bool> {
    // Otherwise its answers are of a fleet that goes on without it.
    let takes_part = non_member.is_none() && status.fault.is_none();
    match service {
        "" => Some(takes_part),
        CONTROL => Some(takes_part && status.has_working_leader()),
        _ => None,
    }
}

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.into_inner().service;
        let non_member = self.fleet.membership.non_member();
        let serves = serves(&service, &self.fleet.raft.status.borrow(), non_member.as_ref());
        let Some(serves) = serves else {
            return Err(CallError::NotThere {
                what: format!("unknown gRPC service `{service}`"),
                hint: format!("use {CONTROL}, or an empty name for the whole agent"),
            }
            .into());
        };
        Ok(Response::new(answer(Some(serves))))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let withdrawn = withdrawn(&self.fleet, &request);
        let watcher = Watcher {
            service: request.into_inner().service,
            status: self.fleet.raft.status.clone(),
            non_member: self.fleet.membership.watch(),
            told: None,
        };
        let answers = stream::unfold(watcher, Watcher::next)
            .take_until(self.shutdown.clone().cancelled_owned())
            .take_until(withdrawn);
        Ok(Response::new(Box::pin(answers)))
    }
}

/// A client that is told of changes.
struct Watcher {
    service: String,
    status: watch::Receiver<RaftStatus>,
    non_member: watch::Receiver<Option<NonMember>>,
    told: Option<HealthCheckResponse>,
}

impl Watcher {
    async fn next(mut self) -> Option<(Result<HealthCheckResponse, Status>, Self)> {
        loop {
            let serves = serves(
                &self.service,
                &self.status.borrow_and_update(),
                self.non_member.borrow_and_update().as_ref(),
            );
            let answer = answer(serves);
            if self.told.as_ref() != Some(&answer) {
                self.told = Some(answer);
                return Some((Ok(answer), self));
            }
            tokio::select! {
                changed = self.status.changed() => changed.ok()?,
                changed = self.non_member.changed() => changed.ok()?,
            }
        }
    }
}

/// On a stream an unknown service is an answer, for one day it may be there.
fn answer(serves: Option<bool>) -> HealthCheckResponse {
    let status = match serves {
        Some(true) => ServingStatus::Serving,
        Some(false) => ServingStatus::NotServing,
        None => ServingStatus::ServiceUnknown,
    };
    HealthCheckResponse { status: status.into() }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use lvsmesh_core::model::NodeId;

    use super::*;

    fn follower() -> RaftStatus {
        RaftStatus { leader: Some(NodeId(1)), ..RaftStatus::default() }
    }

    #[test]
    fn an_agent_without_a_quorum_still_answers_and_one_that_takes_no_part_does_not_serve() {
        let alone = RaftStatus::default();
        let cut_off = RaftStatus { leading: true, ..follower() };
        let broken = RaftStatus { fault: Some("no space".into()), ..follower() };
        let removed = NonMember::removed(NodeId(3), "blue");
        #[rustfmt::skip]
        let cases = [
            // status     outcast           the agent  Control
            (&follower(), None,             true,      true),
            (&alone,      None,             true,      false),
            (&cut_off,    None,             true,      false),
            (&broken,     None,             false,     false),
            (&follower(), Some(&removed),   false,     false),
        ];
        for (status, non_member, agent, control) in cases {
            assert_eq!(serves("", status, non_member), Some(agent), "{status:?}");
            assert_eq!(
                serves("lvsmesh.v1.Control", status, non_member),
                Some(control),
                "{status:?}"
            );
            assert_eq!(serves("lvsmesh.internal.v1.Peer", status, non_member), None);
        }
    }

    #[tokio::test]
    async fn who_watches_is_told_of_changes_alone() {
        let (raft, status) = watch::channel(follower());
        let (_outcast, non_member) = watch::channel(None);
        let watcher = Watcher { service: CONTROL.into(), status, non_member, told: None };
        let (first, watcher) = watcher.next().await.unwrap();
        assert_eq!(first.unwrap(), answer(Some(true)));
        raft.send_modify(|status| status.commit += 1);
        let mut next = Box::pin(watcher.next());
        assert!(next.as_mut().now_or_never().is_none());
        raft.send_modify(|status| status.leader = None);
        assert_eq!(next.await.unwrap().0.unwrap(), answer(Some(false)));
    }
}
