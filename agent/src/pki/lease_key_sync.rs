//! Keeps the lease thread's keys in sync with the replicated state, and fetches keys that this node lacks.

use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::Member;
use lvsmesh_core::pki::lease_keys::KeyName;
use lvsmesh_proto::internal::v1::FetchLeaseKeyRequest;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Request;

use super::handle::Pki;
use super::lease_keyring::digest;
use crate::lease::LeaseCommand;
use crate::transport::channels::one_line;
use crate::transport::lease_hmac::LeaseKey;

const FETCH_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(pki: Pki, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(sync_lease_keys(&pki)).await;
}

async fn sync_lease_keys(pki: &Pki) {
    let keyring = &pki.lease_keyring;
    let mut applied = pki.fleet.raft.state.clone();
    let mut last_error = None;
    loop {
        let desired = *applied.borrow_and_update().state.lease_keys();
        // Do this first, so that datagrams signed with a retired key are rejected immediately.
        let keys = keyring.valid_keys(&desired);
        if keyring.set_active(&keys) {
            tracing::info!(?keys, "active lease keys changed");
            pki.fleet.lease.inputs.send_command(LeaseCommand::Keys(keys));
        }
        // IDs increase, so a node never needs a key older than the ones it has.
        let newest = keyring.ids().into_iter().max().unwrap_or(0);
        let missing = desired.required_keys().find(|key| key.id > newest);
        let result = match missing {
            Some(key) => match fetch_key(pki, key).await {
                Ok(()) => continue,
                Err(error) => Err(error),
            },
            None => keyring.forget_retired(&desired).map_err(|error| chain(&error)),
        };
        let failure = result.err();
        if failure != last_error {
            if let Some(failure) = &failure {
                tracing::warn!("cannot fetch a lease key: {failure}; retrying");
            }
            last_error.clone_from(&failure);
        }
        tokio::select! {
            changed = applied.wait_for(|applied| *applied.state.lease_keys() != desired) => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep(FETCH_RETRY_INTERVAL), if failure.is_some() => {}
        }
    }
}

/// Fetches a lease key, trying the leader first and then the other members.
async fn fetch_key(pki: &Pki, wanted: KeyName) -> Result<(), String> {
    let state = pki.fleet.applied_state();
    let leader = pki.fleet.raft.status.borrow().leader;
    let mut others: Vec<&Member> =
        state.members().filter(|member| member.id != pki.fleet.identity.id).collect();
    others.sort_by_key(|member| Some(member.id) != leader);
    let mut failure = "there is no other member to fetch it from".to_owned();
    for member in others {
        let mut peer = pki.fleet.channels.peer_client(member);
        let request = Request::new(FetchLeaseKeyRequest { id: wanted.id });
        let reason = match timeout(pki.fleet.timeouts.answer, peer.fetch_lease_key(request)).await {
            Ok(Ok(response)) => {
                let key = response.into_inner().key;
                let secret = key.and_then(|key| <[u8; 32]>::try_from(key.key).ok());
                if let Some(secret) = secret.filter(|secret| digest(secret) == wanted.digest) {
                    let key = LeaseKey { id: wanted.id, secret };
                    return pki.lease_keyring.add(key).map_err(|error| chain(&error));
                }
                "it did not return the expected lease key".to_owned()
            }
            Ok(Err(status)) => one_line(&status),
            Err(_) => "no response".to_owned(),
        };
        failure = format!("{}: {reason}", member.name);
    }
    Err(failure)
}
