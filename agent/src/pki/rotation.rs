//! Replaces the fleet's authority when an operator wants it, and the key of lease datagrams when a node has left that knows it: on the leader, one step at a time.
//!
//! *In*: the applied state, and what each member says of itself. *Out*: log entries. How far it is stands in the state, so that the next leader goes on.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::pki::ca_rotation::{Next, RotationStep};
use lvsmesh_core::pki::lease_keys::{KeyName, KeyStep, NextStep};
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::chain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::ca_replacement::{begin, said};
use super::handle::Pki;
use super::lease_keyring::digest;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_task;
use crate::fleet::node_status::NodeResponses;
use crate::node::identity::random_key;
use crate::raft::Applied;
use crate::tls::fingerprint::Pin;
use crate::transport::lease_hmac::LeaseKey;

/// Between two looks at the members, which become rarer while nothing changes.
const SHORTEST: Duration = Duration::from_millis(100);
const LONGEST: Duration = Duration::from_secs(5);
/// A new lease key waits for silent members for so long. When they are back, they fetch it.
const PATIENCE: Duration = Duration::from_secs(10);

/// Runs until `shutdown` is cancelled.
pub async fn run(pki: Pki, shutdown: CancellationToken) {
    leader_task::run_while_leader(pki.fleet.raft.clone(), shutdown, |_, applied| {
        lead(pki.clone(), applied)
    })
    .await;
}

async fn lead(pki: Pki, mut applied: watch::Receiver<Applied>) {
    let mut known = None;
    let (mut since, mut pause) = (Instant::now(), SHORTEST);
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        if !is_due(&state) {
            if applied.changed().await.is_err() {
                return;
            }
            continue;
        }
        let step = (state.authorities().clone(), *state.lease_keys(), state.last_to_leave());
        if known.as_ref() != Some(&step) {
            (known, since, pause) = (Some(step), Instant::now(), SHORTEST);
        }
        let answers = pki.fleet.query_members().await;
        let done = async {
            replace_authority(&pki, &state, &answers).await?;
            replace_lease_key(&pki, &state, &answers, since.elapsed() < PATIENCE).await
        };
        if let Err(error) = done.await {
            tracing::warn!(error, "a key rotation step failed, retrying");
        }
        sleep(pause).await;
        pause = LONGEST.min(pause * 2);
    }
}

/// Whether anything is being replaced, or ought to be.
fn is_due(state: &State) -> bool {
    let key = state.lease_keys().next(state.last_to_leave(), std::iter::empty(), true);
    state.authorities().rotation.is_some()
        || key != NextStep::Nothing && state.allows(Feature::LeaseKeyRotation)
}

async fn replace_authority(
    pki: &Pki,
    state: &State,
    answers: &NodeResponses,
) -> Result<(), String> {
    match state.authorities().next(said(state, answers)) {
        Next::Nothing | Next::Wait(_) => Ok(()),
        Next::Take(turn) => {
            match &turn {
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
            propose(&pki.fleet, Command::Authority(turn)).await
        }
        Next::Again => {
            tracing::warn!("CA rotation: no director has the new CA key; creating another CA");
            let author = state.authorities().rotation.as_ref().map(|rotation| &rotation.author);
            let begun = begin(pki, author.cloned().unwrap_or_default()).await;
            begun.map(drop).map_err(|error| chain(&error))
        }
    }
}

async fn replace_lease_key(
    pki: &Pki,
    state: &State,
    answers: &NodeResponses,
    patient: bool,
) -> Result<(), String> {
    let ids = state.members().map(|member| {
        let answer = answers.get(&member.id).and_then(|answer| answer.as_ref().ok());
        answer.map(|said| said.lease_keys.as_slice())
    });
    let step = match state.lease_keys().next(state.last_to_leave(), ids, patient) {
        NextStep::Nothing | NextStep::Wait => return Ok(()),
        NextStep::Take(step) => step,
        NextStep::Make if !state.allows(Feature::LeaseKeyRotation) => return Ok(()),
        NextStep::Make => KeyStep::Offer(make(pki, state)?),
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

/// Makes a key, and keeps it here, from where the others fetch it.
fn make(pki: &Pki, state: &State) -> Result<KeyName, String> {
    let named = state.lease_keys().required_keys().map(|key| key.id);
    let newest = pki.lease_keyring.ids().into_iter().chain(named).max().unwrap_or(0);
    let LeaseKey { secret, .. } = random_key().map_err(|error| error.to_string())?;
    let key = LeaseKey { id: newest + 1, secret };
    let name = KeyName { id: key.id, digest: digest(&key.secret) };
    pki.lease_keyring.add(key).map_err(|error| chain(&error))?;
    Ok(name)
}

async fn propose(fleet: &FleetHandle, command: Command) -> Result<(), String> {
    fleet.leader.propose(command).await.map(drop).map_err(|error| chain(&error))
}
