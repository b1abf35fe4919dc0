//! Requests the other directors' consent, which a sole voter needs to lead. See [`lvsmesh_core::fleet::sole_voter`].

use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::fleet::sole_voter::{LogPosition, Objection};
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_proto::internal::v1::{ConsentRequest, ConsentResponse};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::fleet::handle::FleetHandle;
use crate::fleet::local::node_faults::{lead_alone_command, restored_disk_message};
use crate::transport::channels::one_line;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Obtains the other directors' consent before this node campaigns as the only voter. Runs until Raft exits.
pub(crate) async fn run(fleet: FleetHandle, awaiting_consent: watch::Sender<Vec<String>>) {
    let mut status = fleet.raft.status.clone();
    loop {
        let awaited = status.borrow().awaited.clone();
        if awaited.is_empty() {
            awaiting_consent.send_modify(Vec::clear);
            if status.wait_for(|status| !status.awaited.is_empty()).await.is_err() {
                return;
            }
            continue;
        }
        if let Some(position) = fleet.raft.last_log_position().await {
            let state = fleet.applied_state();
            let directors = awaited.iter().filter_map(|id| state.member(*id));
            let results =
                join_all(directors.map(|director| request_consent(&fleet, director, position)))
                    .await;
            if results.len() == awaited.len() && results.iter().all(Result::is_ok) {
                tracing::info!("the other directors consent; campaigning as the only voter");
                fleet.raft.allow_leading_alone(position);
            }
            let reasons: Vec<String> = results.into_iter().filter_map(Result::err).collect();
            awaiting_consent.send_modify(|current| {
                for reason in reasons.iter().filter(|reason| !current.contains(reason)) {
                    tracing::warn!("{reason}");
                }
                *current = reasons;
            });
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Requests the consent of every awaited director except `partner`, for which an admin vouches.
pub(crate) async fn request_consent_of_others(
    fleet: &FleetHandle,
    partner: NodeId,
) -> Result<(), String> {
    let state = fleet.applied_state();
    let awaited = fleet.raft.status.borrow().awaited.clone();
    for id in awaited.into_iter().filter(|id| *id != partner) {
        let director = state.member(id).ok_or("the members are changing; try again")?;
        let position = fleet.raft.last_log_position().await.ok_or("the Raft log is unavailable")?;
        request_consent(fleet, director, position).await?;
    }
    Ok(())
}

/// Requests `director`'s consent for this node to lead as the only voter. The error explains the wait and remedy.
async fn request_consent(
    fleet: &FleetHandle,
    director: &Member,
    last_position: LogPosition,
) -> Result<(), String> {
    let (own_name, other_name) = (&fleet.identity.name, &director.name);
    let waiting = format!(
        "{own_name} is the only voter, and needs the consent of {other_name} to lead after a reboot or upgrade"
    );
    let response =
        timeout(fleet.timeouts.answer, call_consent_rpc(fleet, director, last_position)).await;
    match response.unwrap_or_else(|_| Err("no response".to_owned())) {
        Ok(ConsentResponse { objection, .. }) if objection.is_empty() => Ok(()),
        Ok(_) if fleet.raft.status.borrow().is_forked => {
            Err(format!("{own_name} leaves the leadership to {other_name}, and accepts no changes"))
        }
        Ok(ConsentResponse { ahead: true, .. }) => Err(restored_disk_message(own_name, other_name)),
        Ok(ConsentResponse { objection, .. }) => Err(format!("{waiting}: {objection}")),
        Err(error) => {
            let is_declared_down = fleet.raft.status.borrow().declared_down == Some(director.id);
            Err(format!(
                "{waiting} ({error}); start {other_name}, or make sure that it is powered off and run \
                 `{}` on {own_name}",
                lead_alone_command(&fleet.applied_state(), other_name, is_declared_down)
            ))
        }
    }
}

async fn call_consent_rpc(
    fleet: &FleetHandle,
    director: &Member,
    last_position: LogPosition,
) -> Result<ConsentResponse, String> {
    let request = ConsentRequest {
        id: fleet.identity.id.0,
        last_term: last_position.term,
        last_index: last_position.index,
    };
    let response = fleet.channels.peer_client(director).consent(request).await;
    response.map(tonic::Response::into_inner).map_err(|status| one_line(&status))
}

pub(crate) async fn handle_consent_request(
    fleet: &FleetHandle,
    request: ConsentRequest,
) -> ConsentResponse {
    let last_position = LogPosition { term: request.last_term, index: request.last_index };
    match fleet.raft.grant_sole_voter_consent(NodeId(request.id), last_position).await {
        Some(decision) => consent_response(decision.err()),
        None => {
            ConsentResponse { objection: "its Raft log is unavailable".to_owned(), ahead: false }
        }
    }
}

fn consent_response(objection: Option<Objection>) -> ConsentResponse {
    ConsentResponse {
        objection: objection.map_or_default(|it| it.to_string()),
        ahead: objection == Some(Objection::Ahead),
    }
}
