//! Leader task that drives CA rotation (on an operator's request) and lease key rotation (after a node leaves).
//!
//! Polls the members and proposes one step at a time. Progress is kept in the replicated state, so that a new leader
//! can continue.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::pki::ca_rotation::{Next, RotationStep};
use lvsmesh_core::pki::lease_keys::{KeyName, KeyStep, NextStep};
use lvsmesh_core::state::State;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::ca_replacement::{begin, rotation_progress_by_member};
use super::handle::Pki;
use super::lease_keyring::digest;
use crate::fleet::changes::leader_task;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::NodeResponses;
use crate::node::identity::random_key;
use crate::raft::Applied;
use crate::tls::fingerprint::Pin;
use crate::transport::lease_hmac::LeaseKey;

/// Interval between polls of the members. It doubles up to the maximum while nothing changes.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long each lease key rotation step waits for unreachable members. They fetch the key when they return.
const UNREACHABLE_MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(pki: Pki, shutdown: CancellationToken) {
    leader_task::run_while_leader(pki.fleet.raft.clone(), shutdown, |_, applied| {
        drive_rotations(pki.clone(), applied)
    })
    .await;
}

async fn drive_rotations(pki: Pki, mut applied: watch::Receiver<Applied>) {
    let mut last_step = None;
    let (mut step_started_at, mut poll_interval) = (Instant::now(), MIN_POLL_INTERVAL);
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        if !is_rotation_pending(&state) {
            if applied.changed().await.is_err() {
                return;
            }
            continue;
        }
        let step = (state.authorities().clone(), *state.lease_keys(), state.last_to_leave());
        if last_step.as_ref() != Some(&step) {
            (last_step, step_started_at, poll_interval) =
                (Some(step), Instant::now(), MIN_POLL_INTERVAL);
        }
        let responses = pki.fleet.query_members().await;
        let advance = async {
            advance_ca_rotation(&pki, &state, &responses).await?;
            let wait_for_unreachable = step_started_at.elapsed() < UNREACHABLE_MEMBER_TIMEOUT;
            advance_lease_key_rotation(&pki, &state, &responses, wait_for_unreachable).await
        };
        if let Err(error) = advance.await {
            tracing::warn!(error, "a key rotation step failed, retrying");
        }
        sleep(poll_interval).await;
        poll_interval = MAX_POLL_INTERVAL.min(poll_interval * 2);
    }
}

/// Whether a rotation is in progress or needed.
fn is_rotation_pending(state: &State) -> bool {
    let key_step = state.lease_keys().next(state.last_to_leave(), std::iter::empty(), true);
    state.authorities().rotation.is_some() || key_step != NextStep::Nothing
}

async fn advance_ca_rotation(
    pki: &Pki,
    state: &State,
    responses: &NodeResponses,
) -> Result<(), String> {
    match state.authorities().next(rotation_progress_by_member(state, responses)) {
        Next::Nothing | Next::Wait(_) => Ok(()),
        Next::Take(step) => {
            match &step {
                RotationStep::Sign(pin) => {
                    let authority = Pin::from(*pin);
                    tracing::info!(%authority, "CA rotation: all members trust the new CA, which now issues certificates");
                }
                RotationStep::Finish(pin) => {
                    let authority = Pin::from(*pin);
                    tracing::info!(%authority, "CA rotation complete: the old CA is no longer trusted");
                }
                RotationStep::Begin { .. } | RotationStep::Without(_) => {}
            }
            propose(&pki.fleet, Command::Authority(step)).await
        }
        Next::Again => {
            tracing::warn!("CA rotation: no director has the new CA key; creating another CA");
            let author = state.authorities().rotation.as_ref().map(|rotation| &rotation.author);
            let result = begin(pki, author.cloned().unwrap_or_default()).await;
            result.map(drop).map_err(|error| chain(&error))
        }
    }
}

async fn advance_lease_key_rotation(
    pki: &Pki,
    state: &State,
    responses: &NodeResponses,
    wait_for_unreachable: bool,
) -> Result<(), String> {
    let ids = state.members().map(|member| {
        let response = responses.get(&member.id).and_then(|response| response.as_ref().ok());
        response.map(|status| status.lease_keys.as_slice())
    });
    let step = match state.lease_keys().next(state.last_to_leave(), ids, wait_for_unreachable) {
        NextStep::Nothing | NextStep::Wait => return Ok(()),
        NextStep::Take(step) => step,
        NextStep::Make => KeyStep::Offer(generate_lease_key(pki, state)?),
    };
    match step {
        KeyStep::Offer(KeyName { id, .. }) => {
            tracing::info!(id, "rotating the lease key because a node that knows it has left");
        }
        KeyStep::Use(id) => tracing::info!(id, "lease key rotation: the new key is now in use"),
        KeyStep::Retire(id) => {
            tracing::info!(id, "lease key rotation complete: old keys are no longer accepted");
        }
    }
    propose(&pki.fleet, Command::LeaseKey(step)).await
}

/// Generates a lease key and stores it locally, for the other members to fetch.
fn generate_lease_key(pki: &Pki, state: &State) -> Result<KeyName, String> {
    let required_ids = state.lease_keys().required_keys().map(|key| key.id);
    let newest = pki.lease_keyring.ids().into_iter().chain(required_ids).max().unwrap_or(0);
    let LeaseKey { secret, .. } = random_key().map_err(|error| error.to_string())?;
    let key = LeaseKey { id: newest + 1, secret };
    let name = KeyName { id: key.id, digest: digest(&key.secret) };
    pki.lease_keyring.add(key).map_err(|error| chain(&error))?;
    Ok(name)
}

async fn propose(fleet: &FleetHandle, command: Command) -> Result<(), String> {
    fleet.leader.propose(command).await.map(drop).map_err(|error| chain(&error))
}
