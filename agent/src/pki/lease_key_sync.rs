//! Has the lease thread go by the keys that the fleet has agreed on, and fetches one that this node lacks.

use std::time::Duration;

use lvsmesh_core::model::Member;
use lvsmesh_core::pki::lease_keys::KeyName;
use lvsmesh_kernel::chain;
use lvsmesh_proto::internal::v1::FetchLeaseKeyRequest;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Request;

use super::handle::Pki;
use super::lease_keyring::digest;
use crate::lease::LeaseCommand;
use crate::transport::channels::one_line;
use crate::transport::lease_hmac::LeaseKey;

/// Between two attempts to get a key.
const RETRY: Duration = Duration::from_millis(500);

/// Runs until `shutdown` is cancelled.
pub async fn run(pki: Pki, shutdown: CancellationToken) {
    shutdown.run_until_cancelled(follow(&pki)).await;
}

async fn follow(pki: &Pki) {
    let ring = &pki.lease_keyring;
    let mut applied = pki.fleet.raft.state.clone();
    let mut said = None;
    loop {
        let agreed = *applied.borrow_and_update().state.lease_keys();
        // First: what was sealed with a retired key counts nothing from here on.
        let keys = ring.arranged(&agreed);
        if ring.told(&keys) {
            tracing::info!(?keys, "active lease keys changed");
            pki.fleet.lease.inputs.send_command(LeaseCommand::Keys(keys));
        }
        // Ids rise: a node does not need an older key than those that it has.
        let newest = ring.ids().into_iter().max().unwrap_or(0);
        let lacks = agreed.required_keys().find(|key| key.id > newest);
        let done = match lacks {
            Some(key) => match fetch(pki, key).await {
                Ok(()) => continue,
                Err(error) => Err(error),
            },
            None => ring.forget_retired(&agreed).map_err(|error| chain(&error)),
        };
        let trouble = done.err();
        if trouble != said {
            if let Some(trouble) = &trouble {
                tracing::warn!("cannot fetch a lease key: {trouble}; retrying");
            }
            said.clone_from(&trouble);
        }
        tokio::select! {
            changed = applied.wait_for(|applied| *applied.state.lease_keys() != agreed) => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep(RETRY), if trouble.is_some() => {}
        }
    }
}

/// Asks the leader, then the others.
async fn fetch(pki: &Pki, wanted: KeyName) -> Result<(), String> {
    let state = pki.fleet.applied_state();
    let leader = pki.fleet.raft.status.borrow().leader;
    let mut others: Vec<&Member> =
        state.members().filter(|member| member.id != pki.fleet.identity.id).collect();
    others.sort_by_key(|member| Some(member.id) != leader);
    let mut failure = "there is no other member to fetch it from".to_owned();
    for member in others {
        let mut peer = pki.fleet.channels.peer_client(member);
        let request = Request::new(FetchLeaseKeyRequest { id: wanted.id });
        let answer = match timeout(pki.fleet.timeouts.answer, peer.fetch_lease_key(request)).await {
            Ok(Ok(answer)) => answer.into_inner().key,
            Ok(Err(status)) => {
                failure = format!("{}: {}", member.name, one_line(&status));
                continue;
            }
            Err(_) => {
                failure = format!("{}: no response", member.name);
                continue;
            }
        };
        let secret = answer.and_then(|key| <[u8; 32]>::try_from(key.key).ok());
        match secret.filter(|secret| digest(secret) == wanted.digest) {
            Some(secret) => {
                let key = LeaseKey { id: wanted.id, secret };
                return pki.lease_keyring.add(key).map_err(|error| chain(&error));
            }
            None => failure = format!("{}: it did not return the expected lease key", member.name),
        }
    }
    Err(failure)
}
