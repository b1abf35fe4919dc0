//! The standard gRPC health service (`grpc.health.v1`) of this agent.
//!
//! *In*: a service name, or an empty name for the whole agent. *Out*: the serving status, which a stream sends again on
//! each change.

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
use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::removal_detection::NonMember;
use crate::raft::RaftStatus;
use crate::status::watch::wait_for_access_loss;
use crate::status::watch_limit::WatchLimit;

/// The only service that can be checked by name.
const CONTROL_SERVICE_NAME: &str = <ControlServer<ControlService> as NamedService>::NAME;

#[derive(Clone, Debug)]
pub(crate) struct HealthService {
    pub(crate) fleet: FleetHandle,
    pub(crate) watch_limit: WatchLimit,
    pub(crate) shutdown: CancellationToken,
}

/// Whether the named gRPC service is serving, or `None` if it is unknown.
fn is_serving(service: &str, status: &RaftStatus, non_member: Option<&NonMember>) -> Option<bool> {
    // A removed or faulty node would respond with the state of a fleet that has moved on without it.
    let is_participating = non_member.is_none() && status.fault.is_none();
    match service {
        "" => Some(is_participating),
        CONTROL_SERVICE_NAME => Some(is_participating && status.has_working_leader()),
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
        let serving = is_serving(&service, &self.fleet.raft.status.borrow(), non_member.as_ref());
        let Some(serving) = serving else {
            return Err(CallError::NotThere {
                what: format!("unknown gRPC service `{service}`"),
                hint: format!("use {CONTROL_SERVICE_NAME}, or an empty name for the whole agent"),
            }
            .into());
        };
        Ok(Response::new(health_response(Some(serving))))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let revoked = wait_for_access_loss(&self.fleet, &request);
        let watcher = Watcher {
            service: request.get_ref().service.clone(),
            status: self.fleet.raft.status.clone(),
            non_member: self.fleet.membership.subscribe(),
            last_sent: None,
        };
        let responses = stream::unfold(watcher, Watcher::next_status_change)
            .take_until(self.shutdown.clone().cancelled_owned())
            .take_until(revoked);
        Ok(Response::new(Box::pin(self.watch_limit.admit_call(&request, responses)?)))
    }
}

/// The state of one `Watch` stream.
struct Watcher {
    service: String,
    status: watch::Receiver<RaftStatus>,
    non_member: watch::Receiver<Option<NonMember>>,
    last_sent: Option<HealthCheckResponse>,
}

impl Watcher {
    async fn next_status_change(mut self) -> Option<(Result<HealthCheckResponse, Status>, Self)> {
        loop {
            let serving = is_serving(
                &self.service,
                &self.status.borrow_and_update(),
                self.non_member.borrow_and_update().as_ref(),
            );
            let response = health_response(serving);
            if self.last_sent.as_ref() != Some(&response) {
                self.last_sent = Some(response);
                return Some((Ok(response), self));
            }
            tokio::select! {
                changed = self.status.changed() => changed.ok()?,
                changed = self.non_member.changed() => changed.ok()?,
            }
        }
    }
}

/// Builds a health response. An unknown service is not an error on a stream, because the service may appear later.
fn health_response(serving: Option<bool>) -> HealthCheckResponse {
    let status = match serving {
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
    fn grpc_health_is_serving_without_quorum_but_not_when_removed_or_faulty() {
        let leaderless = RaftStatus::default();
        let cut_off = RaftStatus { leading: true, ..follower() };
        let broken = RaftStatus { fault: Some("no space".into()), ..follower() };
        let removed = NonMember::removed(NodeId(3), "blue");
        #[rustfmt::skip]
        let cases = [
            // status     non-member        agent      Control
            (&follower(), None,             true,      true),
            (&leaderless,      None,             true,      false),
            (&cut_off,    None,             true,      false),
            (&broken,     None,             false,     false),
            (&follower(), Some(&removed),   false,     false),
        ];
        for (status, non_member, agent, control) in cases {
            assert_eq!(is_serving("", status, non_member), Some(agent), "{status:?}");
            assert_eq!(
                is_serving("lvsmesh.v1.Control", status, non_member),
                Some(control),
                "{status:?}"
            );
            assert_eq!(is_serving("lvsmesh.internal.v1.Peer", status, non_member), None);
        }
    }

    #[tokio::test]
    async fn watch_sends_only_status_changes() {
        let (raft, status) = watch::channel(follower());
        let (_non_member_sender, non_member) = watch::channel(None);
        let watcher =
            Watcher { service: CONTROL_SERVICE_NAME.into(), status, non_member, last_sent: None };
        let (first, watcher) = watcher.next_status_change().await.unwrap();
        assert_eq!(first.unwrap(), health_response(Some(true)));
        raft.send_modify(|status| status.commit += 1);
        let mut next = Box::pin(watcher.next_status_change());
        assert!(next.as_mut().now_or_never().is_none());
        raft.send_modify(|status| status.leader = None);
        assert_eq!(next.await.unwrap().0.unwrap(), health_response(Some(false)));
    }
}
