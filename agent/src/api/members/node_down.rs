//! `lvsctl node down`: lets the survivor of a pair accept changes until its partner returns (ADR 0019).

use std::time::Duration;

use lvsmesh_core::fleet::node_down::Obstacle;
use lvsmesh_core::model::Member;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Request;

use super::vote_swap::swap_vote;
use crate::controllers::sole_voter_consent::request_consent_of_others;
use crate::fleet::calls::call_error::{CallError, require_member};
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

/// Time for which the call waits until the last adverts and datagrams of a stopped partner no longer count.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
const MIN_LISTENING_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn declare_node_down(
    fleet: &FleetHandle,
    request: Request<v1::DeclareNodeDownRequest>,
) -> Result<v1::DeclareNodeDownResponse, CallError> {
    let context = CallContext::for_idempotent_call(&request);
    let name = request.into_inner().name;
    let state = fleet.applied_state();
    let partner = require_member(&state, &name)?;
    let refuse = |reason: String| CallError::NotDeclaredDown { name: name.clone(), reason };
    let survivor = fleet.identity.name.clone();
    if let Some(non_member) = fleet.membership.non_member() {
        return Err(refuse(non_member.reason));
    }
    // Only a swap is ever forwarded.
    if context.forwarded || fleet.raft.status.borrow().voters.len() > 2 {
        return swap_vote(fleet, &context, partner).await;
    }
    let obstacle = fleet.raft.status.borrow().survivor().obstacle(partner.id);
    match obstacle {
        Some(Obstacle::Unnecessary) => {
            return Ok(v1::DeclareNodeDownResponse {
                survivor,
                unchanged: true,
                voters: Vec::new(),
            });
        }
        Some(obstacle) => return Err(refuse(obstacle.to_string())),
        None => {}
    }
    demote_when_silent(fleet, partner, context.deadline).await.map_err(refuse)?;
    tracing::warn!(
        node = name,
        author = context.author,
        "declared down; this node is now the only voter"
    );

    let mut status = fleet.raft.status.clone();
    let settled = status.wait_for(|it| it.settled);
    if !timeout_at(context.deadline, settled).await.is_ok_and(|it| it.is_ok()) {
        return Err(CallError::Unconfirmed { quorum: false });
    }
    fleet.record_audit_entry(&context, format!("node down {name}")).await?;
    Ok(v1::DeclareNodeDownResponse { survivor, unchanged: false, voters: Vec::new() })
}

/// Takes the partner's vote as soon as nothing shows that it is running. The error says why that was not possible.
async fn demote_when_silent(
    fleet: &FleetHandle,
    partner: &Member,
    call_deadline: Instant,
) -> Result<(), String> {
    if fleet.is_responding(partner).await {
        return Err("its agent is running".to_owned());
    }
    let now = Instant::now();
    let deadline = now + SILENCE_TIMEOUT.min(call_deadline.saturating_duration_since(now) / 2);
    loop {
        let reason = match sign_of_life(fleet, partner) {
            Some(sign) => format!("it still {sign}, so it is running"),
            None if !has_listened_long_enough(fleet) => {
                "this agent has only just started, and may not have heard it yet; try again"
                    .to_owned()
            }
            None => {
                request_consent_of_others(fleet, partner.id).await?;
                if fleet.raft.declare_down(partner.id).await {
                    return Ok(());
                }
                fleet.raft.fault().unwrap_or_else(|| {
                    "it still sends Raft messages, or a change of the voters was under way when it stopped".to_owned()
                })
            }
        };
        if Instant::now() >= deadline {
            return Err(reason);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn sign_of_life(fleet: &FleetHandle, partner: &Member) -> Option<&'static str> {
    if fleet.local.status().reporting.contains(&partner.id.0) {
        Some("sends lease datagrams")
    } else {
        fleet
            .lease
            .status
            .borrow()
            .has_group_where(|it| it.hears_member)
            .then_some("sends VRRP adverts")
    }
}

/// Whether this agent has run for so long that it would have received an advert.
fn has_listened_long_enough(fleet: &FleetHandle) -> bool {
    let state = fleet.applied_state();
    let timeouts = state.document().held().map(|vip| 3 * vip.vrrp.advert_interval);
    let started_unix_ms = fleet.local.status().status.started_unix_ms;
    // The clock may have been set back since the start.
    let uptime = Duration::from_millis(unix_ms().abs_diff(started_unix_ms));
    uptime >= timeouts.fold(MIN_LISTENING_TIME, Duration::max)
}
