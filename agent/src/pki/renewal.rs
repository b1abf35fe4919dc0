//! Background task for the built-in CA: renews this node's certificate, updates its trusted CAs from the replicated
//! state, and on a director fetches the CA keys.
//!
//! New connections use the updated files. Open connections are not affected.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::pki::ca_rotation::Rotation;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{self as wire, EntrustRequest, RenewRequest};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Request;

use super::anonymous_client;
use super::handle::Pki;
use super::issuer::{self, Issuer, Subject};
use super::key_store::{CertificateBundle, KeyStore};
use crate::fleet::handle::FleetHandle;
use crate::tls::credentials::Credentials;
use crate::tls::fingerprint::Pin;
use crate::transport::channels::{Channels, one_line};
use crate::transport::dial::{Connector, HANDSHAKE_TIMEOUT, connect_tls, is_untrusted_ca_error};

/// Interval for rechecking the wall clock, which may jump or advance while the machine is suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Retry interval for urgent work, such as fetching a missing CA key.
const FAST_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(pki: Pki, shutdown: CancellationToken) {
    let work = async {
        let (Some(keys), Some(credentials)) = (&pki.keys, &pki.credentials) else {
            return std::future::pending().await;
        };
        tokio::join!(
            maintain_certificate(&pki, keys, credentials),
            sync_member_key_fingerprints(&pki.fleet, credentials)
        );
    };
    shutdown.run_until_cancelled(work).await;
}

async fn sync_member_key_fingerprints(fleet: &FleetHandle, credentials: &Credentials) {
    let mut applied = fleet.raft.state.clone();
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        credentials.set_member_keys(state.join_tokens());
        let changed =
            applied.wait_for(|next| next.state.join_tokens().keys().ne(state.join_tokens().keys()));
        if changed.await.is_err() {
            return;
        }
    }
}

async fn maintain_certificate(pki: &Pki, keys: &KeyStore, credentials: &Credentials) {
    let mut last_error = None;
    let mut expiry = credentials.expiry();
    let mut renew_at = expiry.renewal(random_jitter());
    let mut applied = pki.fleet.raft.state.clone();
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        let sync_result = sync_trusted_cas(&state, keys, credentials);
        let is_outdated = sync_result.as_ref().is_ok_and(|is_outdated| *is_outdated);
        let mut failure = sync_result.err();
        let missing_key = missing_ca_key(&state, pki.fleet.identity.id, keys);
        if let Some(missing) = missing_key {
            failure = fetch_ca_key(&pki.fleet, keys, credentials, missing).await.err();
        }
        if credentials.expiry() != expiry {
            expiry = credentials.expiry();
            renew_at = expiry.renewal(random_jitter());
        }
        if failure.is_none() && pki.fleet.raft.status.borrow().leader.is_none() {
            failure = detect_missed_rotation(&pki.fleet, keys).await;
        }
        let mut delay = POLL_INTERVAL;
        let now = SystemTime::now();
        if is_outdated || now >= renew_at || expiry.is_premature(now) {
            match renew_certificate(pki, keys, credentials).await {
                Ok(()) => {
                    tracing::info!(
                        "renewed this node's certificate; open connections are not affected"
                    );
                    let (new, now) = (credentials.expiry(), SystemTime::now());
                    if new.is_premature(now) || now >= new.renewal(0) {
                        // This clock and the issuer's disagree, so the next certificate would be no better.
                        let rotation = applied
                            .wait_for(|next| next.state.authorities() != state.authorities());
                        if timeout(new.retry_delay(), rotation).await.is_ok_and(|it| it.is_err()) {
                            return;
                        }
                    }
                    continue;
                }
                Err(error) => {
                    // An earlier error is more specific and includes the fix, so keep it.
                    failure.get_or_insert_with(|| {
                        format!("cannot renew this node's certificate: {error}")
                    });
                    delay = if is_outdated { FAST_RETRY_INTERVAL } else { expiry.retry_delay() };
                }
            }
        }
        if failure != last_error {
            if let Some(failure) = &failure {
                tracing::warn!("{failure}; retrying");
            }
            last_error = failure;
        }
        if missing_key.is_some() || own_member(&pki.fleet).is_none() {
            delay = delay.min(FAST_RETRY_INTERVAL);
        } else if pki.fleet.raft.status.borrow().leader.is_none() {
            // The fleet may have rotated its CA without this node.
            delay = delay.min(POLL_INTERVAL);
        }
        let until_renewal = renew_at.duration_since(SystemTime::now()).unwrap_or(delay);
        let authorities = state.authorities();
        tokio::select! {
            changed = applied.wait_for(|applied| applied.state.authorities() != authorities) => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep(delay.min(until_renewal.max(Duration::from_millis(100)))) => {}
        }
    }
}

/// Updates the trusted CAs and CA keys from the replicated state. Returns whether this node's certificate must be
/// renewed because a new CA now signs. Changes no file while the state lags and does not yet list the CA that issued
/// the certificate.
fn sync_trusted_cas(
    state: &State,
    keys: &KeyStore,
    credentials: &Credentials,
) -> Result<bool, String> {
    let authorities = state.authorities();
    let Some(current) = &authorities.current else { return Ok(false) };
    let info = credentials.certificate_info();
    let issued_by_current = info.authority == Some(current.pin.into());
    if let Some(signer) = authorities.signer() {
        keys.set_signer(signer.pin.into());
    }
    let new_bundle = match &authorities.rotation {
        Some(Rotation { next, .. }) if issued_by_current && !info.trusts(next.pin.into()) => {
            let old_bundle =
                std::fs::read_to_string(keys.files().ca).map_err(|error| error.to_string())?;
            Some(format!("{old_bundle}{}", next.certificate))
        }
        None if issued_by_current && info.trusts.len() > 1 => Some(current.certificate.clone()),
        Some(_) | None => None,
    };
    if let Some(new_bundle) = new_bundle {
        keys.trust(&new_bundle).map_err(|error| chain(&error))?;
        credentials.renew().map_err(|error| chain(&error))?;
        let trusts = credentials.certificate_info().trusts.len();
        tracing::info!(trusts, "updated this node's trusted CAs");
    }
    if issued_by_current && authorities.rotation.is_none() {
        keys.keep_only(current.pin.into()).map_err(|error| chain(&error))?;
    }
    Ok(issued_by_current && authorities.rotation.as_ref().is_some_and(|rotation| rotation.signs))
}

/// Returns an error message with the fix if the fleet rotated its CA without waiting for this node while it was down.
/// The node and the directors then no longer trust each other.
async fn detect_missed_rotation(fleet: &FleetHandle, keys: &KeyStore) -> Option<String> {
    let tls_config =
        anonymous_client::with_authority(&std::fs::read(keys.files().ca).ok()?).ok()?;
    for director in other_directors(fleet) {
        let handshake =
            connect_tls(Arc::clone(&tls_config), director.grpc, HANDSHAKE_TIMEOUT).await;
        if handshake.is_err_and(|error| is_untrusted_ca_error(&error)) {
            return Some(format!(
                "director {} has a certificate from an unknown CA: the fleet rotated its CA without this node, which \
                 may have been removed; stop the agent, run `lvs-agent leave`, and join again with a token from \
                 `lvsctl token create`",
                director.name
            ));
        }
    }
    None
}

#[derive(Clone, Copy, Debug)]
enum MissingCaKey {
    Signer,
    /// The new CA's key during a rotation.
    Next(Pin),
}

/// Returns the CA key that this director lacks, or `None` if no key is missing or this node is not a director.
fn missing_ca_key(state: &State, own_id: NodeId, keys: &KeyStore) -> Option<MissingCaKey> {
    state.member(own_id).filter(|own_id| own_id.is_director())?;
    let held = keys.issuers();
    if held.is_empty() {
        return Some(MissingCaKey::Signer);
    }
    let next = Pin::from(state.authorities().rotation.as_ref()?.next.pin);
    held.iter().all(|issuer| issuer.pin() != next).then_some(MissingCaKey::Next(next))
}

/// Returns a random byte, so that nodes do not all send requests at once.
fn random_jitter() -> u8 {
    getrandom::u32().map_or(0, |random| random.to_le_bytes()[0])
}

/// Returns this node's member record, once its admission has been applied.
fn own_member(fleet: &FleetHandle) -> Option<Member> {
    fleet.applied_state().member(fleet.identity.id).cloned()
}

/// Returns the other directors, starting with a random one.
fn other_directors(fleet: &FleetHandle) -> Vec<Member> {
    let state = fleet.applied_state();
    let others = state.members().filter(|member| member.id != fleet.identity.id);
    let mut directors: Vec<Member> =
        others.filter(|member| member.is_director()).cloned().collect();
    if !directors.is_empty() {
        let first = usize::from(random_jitter()) % directors.len();
        directors.rotate_left(first);
    }
    directors
}

async fn renew_certificate(
    pki: &Pki,
    keys: &KeyStore,
    credentials: &Credentials,
) -> Result<(), String> {
    let request = keys.request().map_err(|error| chain(&error))?;
    let mut bundle = match keys.issuer() {
        Some(issuer) => sign_locally(pki, &issuer, &request)?,
        None => request_certificate(&pki.fleet, keys, request).await?,
    };
    // The issuing director may not have applied the rotation yet.
    if let Some(Rotation { next, .. }) = &pki.fleet.applied_state().authorities().rotation
        && !bundle.authority.contains(&next.certificate)
    {
        bundle.authority.push_str(&next.certificate);
    }
    let (keys, credentials) = (keys.clone(), credentials.clone());
    let written = tokio::task::spawn_blocking(move || {
        keys.renew(&bundle).map_err(|error| chain(&error))?;
        credentials.renew().map(drop).map_err(|error| chain(&error))
    });
    written.await.unwrap_or_else(|error| Err(error.to_string()))
}

fn sign_locally(pki: &Pki, issuer: &Issuer, request: &[u8]) -> Result<CertificateBundle, String> {
    let identity = &pki.fleet.identity;
    let subject = Subject { fleet: &identity.fleet, name: &identity.name };
    let request = issuer::Request::read(request).map_err(|error| chain(&error))?;
    let certificate =
        issuer.sign_node(&request, subject, Some(identity.id), pki.certificate_lifetime);
    let certificate = certificate.map_err(|error| chain(&error))?;
    let authority = issuer.trust_bundle(pki.fleet.applied_state().authorities());
    Ok(CertificateBundle { certificate, authority })
}

/// Requests a certificate from each director in turn. No client certificate is sent, because it may have expired. The
/// CSR authenticates the node, because it is signed by the recorded key.
async fn request_certificate(
    fleet: &FleetHandle,
    keys: &KeyStore,
    request: Vec<u8>,
) -> Result<CertificateBundle, String> {
    let authority = std::fs::read(keys.files().ca).map_err(|error| error.to_string())?;
    let tls_config =
        anonymous_client::with_authority(&authority).map_err(|error| error.to_string())?;
    let channels = Channels::new(Connector::anonymous(tls_config));
    let mut failures = Vec::new();
    for director in other_directors(fleet) {
        let message = RenewRequest { id: fleet.identity.id.0, request: request.clone() };
        let mut peer = channels.peer(director.grpc);
        let response = timeout(fleet.timeouts.answer, peer.renew(Request::new(message))).await;
        match response.map(|response| response.map(|response| response.into_inner().papers)) {
            Ok(Ok(Some(wire::NodeCertificates { certificate, authority }))) => {
                return Ok(CertificateBundle { certificate, authority });
            }
            Ok(Ok(None)) => failures.push(format!("{}: empty response", director.name)),
            Ok(Err(status)) => failures.push(format!("{}: {}", director.name, one_line(&status))),
            Err(_) => failures.push(format!("{}: no response", director.name)),
        }
    }
    match failures.is_empty() {
        true => Err("this node knows of no other director".to_owned()),
        false => Err(failures.join("; ")),
    }
}

/// Fetches and stores a CA key from another director.
async fn fetch_ca_key(
    fleet: &FleetHandle,
    keys: &KeyStore,
    credentials: &Credentials,
    missing: MissingCaKey,
) -> Result<(), String> {
    let wanted = match missing {
        MissingCaKey::Signer => None,
        MissingCaKey::Next(pin) => Some(pin),
    };
    let authority = wanted.map_or_default(|pin| pin.bytes().to_vec());
    let is_acceptable = |pin| {
        credentials.certificate_info().trusts(pin) && wanted.is_none_or(|wanted| wanted == pin)
    };
    let mut failures = Vec::new();
    for director in other_directors(fleet) {
        let mut peer = fleet.channels.peer_client(&director);
        let request = EntrustRequest { authority: authority.clone() };
        let response = timeout(fleet.timeouts.answer, peer.entrust(request)).await;
        let failure = match response.map(|response| response.map(tonic::Response::into_inner)) {
            Ok(Ok(wire::EntrustResponse { certificate, key })) => {
                let issuer = Issuer::from_pem(&certificate, &key).map_err(|error| chain(&error));
                match issuer {
                    Ok(issuer) if is_acceptable(issuer.pin()) => {
                        keys.add_issuer(issuer).map_err(|error| chain(&error))?;
                        tracing::info!(from = director.name, "this director received the CA key");
                        return Ok(());
                    }
                    Ok(_) => "the key that it sent belongs to another CA".to_owned(),
                    Err(error) => error,
                }
            }
            Ok(Err(status)) => one_line(&status),
            Err(_) => "no response".to_owned(),
        };
        failures.push(format!("{}: {failure}", director.name));
    }
    Err(format!("cannot get the CA key from any director: {}", failures.join("; ")))
}
