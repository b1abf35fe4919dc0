//! Keeps this node's certificate alive in a fleet that makes its own, trusts the authorities that the fleet has agreed on, and gets a director their keys.
//!
//! *In*: the certificate's end, the applied state, and directors to ask. *Out*: new files, which connections made from then on show; those that are open go on.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::pki::ca_rotation::Rotation;
use lvsmesh_core::state::State;
use lvsmesh_kernel::chain;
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
use crate::transport::dial::{Connector, HANDSHAKE_TIMEOUT, is_by_another_authority, shake_hands};

/// Wall time may jump, and a machine may sleep: the clock is looked at again after this.
const LOOK: Duration = Duration::from_secs(5);
/// A director that has no key asks for it this often.
const HURRY: Duration = Duration::from_secs(1);

/// Runs until `shutdown` is cancelled.
pub async fn run(pki: Pki, shutdown: CancellationToken) {
    let work = async {
        let (Some(keys), Some(credentials)) = (&pki.keys, &pki.credentials) else {
            return std::future::pending().await;
        };
        tokio::join!(tend(&pki, keys, credentials), follow_members(&pki.fleet, credentials));
    };
    shutdown.run_until_cancelled(work).await;
}

async fn follow_members(fleet: &FleetHandle, credentials: &Credentials) {
    let mut applied = fleet.raft.state.clone();
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        credentials.know_members(state.join_tokens());
        if applied
            .wait_for(|next| next.state.join_tokens().keys().ne(state.join_tokens().keys()))
            .await
            .is_err()
        {
            return;
        }
    }
}

async fn tend(pki: &Pki, keys: &KeyStore, credentials: &Credentials) {
    let mut said = None;
    let mut ending = credentials.ending();
    let mut due = ending.renewal(part());
    let mut applied = pki.fleet.raft.state.clone();
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        let followed = follow(&state, keys, credentials);
        let outdated = followed.as_ref().is_ok_and(|outdated| *outdated);
        let mut trouble = followed.err();
        let lacks = lacking(&state, pki.fleet.identity.id, keys);
        if let Some(authority) = lacks {
            trouble = entrusted(&pki.fleet, keys, credentials, authority).await.err();
        }
        if credentials.ending() != ending {
            ending = credentials.ending();
            due = ending.renewal(part());
        }
        if trouble.is_none() && pki.fleet.raft.status.borrow().leader.is_none() {
            trouble = left_behind(&pki.fleet, keys).await;
        }
        let mut pause = LOOK;
        let now = SystemTime::now();
        if outdated || now >= due || ending.is_premature(now) {
            match renew(pki, keys, credentials).await {
                Ok(()) => {
                    tracing::info!(
                        "renewed this node's certificate; open connections are not affected"
                    );
                    let (new, now) = (credentials.ending(), SystemTime::now());
                    if new.is_premature(now) || now >= new.renewal(0) {
                        // This clock and the issuer's disagree, so the next certificate would be no better.
                        sleep(new.pause()).await;
                    }
                    continue;
                }
                Err(error) => {
                    // What is known of the reason already says more, and what to do.
                    trouble.get_or_insert_with(|| {
                        format!("cannot renew this node's certificate: {error}")
                    });
                    pause = if outdated { HURRY } else { ending.pause() };
                }
            }
        }
        if trouble != said {
            if let Some(trouble) = &trouble {
                tracing::warn!("{trouble}; retrying");
            }
            said = trouble;
        }
        if lacks.is_some() || own(&pki.fleet).is_none() {
            pause = pause.min(HURRY);
        } else if pki.fleet.raft.status.borrow().leader.is_none() {
            // The fleet may have replaced its authority without this node.
            pause = pause.min(LOOK);
        }
        let left = due.duration_since(SystemTime::now()).unwrap_or(pause);
        let agreed = state.authorities();
        tokio::select! {
            changed = applied.wait_for(|applied| applied.state.authorities() != agreed) => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep(pause.min(left.max(Duration::from_millis(100)))) => {}
        }
    }
}

/// Trusts whom the fleet has agreed to trust, and says whether another authority than the one of this node's certificate signs by now. Where the certificate is
/// by none that the state knows, the state is behind the fleet's, and nothing is done.
fn follow(state: &State, keys: &KeyStore, credentials: &Credentials) -> Result<bool, String> {
    let agreed = state.authorities();
    let Some(current) = &agreed.current else { return Ok(false) };
    let shown = credentials.shown();
    let by_current = shown.authority == Some(current.pin.into());
    if let Some(signer) = agreed.signer() {
        keys.prefer(signer.pin.into());
    }
    let trust = match &agreed.rotation {
        Some(Rotation { next, .. }) if by_current && !shown.trusts(next.pin.into()) => {
            let known =
                std::fs::read_to_string(keys.files().ca).map_err(|error| error.to_string())?;
            Some(format!("{known}{}", next.certificate))
        }
        None if by_current && shown.trusts.len() > 1 => Some(current.certificate.clone()),
        Some(_) | None => None,
    };
    if let Some(trust) = trust {
        keys.trust(&trust).map_err(|error| chain(&error))?;
        credentials.renew().map_err(|error| chain(&error))?;
        let trusts = credentials.shown().trusts.len();
        tracing::info!(trusts, "updated this node's trusted CAs");
    }
    if by_current && agreed.rotation.is_none() {
        keys.keep_only(current.pin.into()).map_err(|error| chain(&error))?;
    }
    Ok(by_current && agreed.rotation.as_ref().is_some_and(|rotation| rotation.signs))
}

/// What to do if the fleet has replaced its authority while this node was off, and did not wait for it: then it trusts no director, and none trusts it.
async fn left_behind(fleet: &FleetHandle, keys: &KeyStore) -> Option<String> {
    let trust = anonymous_client::with_authority(&std::fs::read(keys.files().ca).ok()?).ok()?;
    for director in directors(fleet) {
        let met = shake_hands(Arc::clone(&trust), director.grpc, HANDSHAKE_TIMEOUT).await;
        if met.is_err_and(|error| is_by_another_authority(&error)) {
            return Some(format!(
                "director {} has a certificate from an unknown CA: the fleet rotated its CA without this node; stop the agent, run `lvs-agent leave`, and join again with a token from `lvsctl token create`",
                director.name
            ));
        }
    }
    None
}

/// Which authority's key this node lacks, if it is a director: that of the one that signs, or of the one that takes its place.
fn lacking(state: &State, own: NodeId, keys: &KeyStore) -> Option<Option<Pin>> {
    state.member(own).filter(|own| own.is_director())?;
    let held = keys.issuers();
    if held.is_empty() {
        return Some(None);
    }
    let next = Pin::from(state.authorities().rotation.as_ref()?.next.pin);
    held.iter().all(|issuer| issuer.pin() != next).then_some(Some(next))
}

/// Random, so that not all nodes ask at once.
fn part() -> u8 {
    getrandom::u32().map_or(0, |random| random.to_le_bytes()[0])
}

/// This node, once it knows itself as a member.
fn own(fleet: &FleetHandle) -> Option<Member> {
    fleet.applied_state().member(fleet.identity.id).cloned()
}

/// Directors other than this node, in another order each time.
fn directors(fleet: &FleetHandle) -> Vec<Member> {
    let state = fleet.applied_state();
    let others = state.members().filter(|member| member.id != fleet.identity.id);
    let mut directors: Vec<Member> =
        others.filter(|member| member.is_director()).cloned().collect();
    if !directors.is_empty() {
        let first = usize::from(part()) % directors.len();
        directors.rotate_left(first);
    }
    directors
}

async fn renew(pki: &Pki, keys: &KeyStore, credentials: &Credentials) -> Result<(), String> {
    let request = keys.request().map_err(|error| chain(&error))?;
    let mut bundle = match keys.issuer() {
        Some(issuer) => signed_here(pki, &issuer, &request)?,
        None => ask(&pki.fleet, keys, request).await?,
    };
    // The director that has signed may not have heard of it yet.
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

fn signed_here(pki: &Pki, issuer: &Issuer, request: &[u8]) -> Result<CertificateBundle, String> {
    let identity = &pki.fleet.identity;
    let subject = Subject { fleet: &identity.fleet, name: &identity.name };
    let request = issuer::Request::read(request).map_err(|error| chain(&error))?;
    let certificate =
        issuer.sign_node(&request, subject, Some(identity.id), pki.certificate_lifetime);
    let certificate = certificate.map_err(|error| chain(&error))?;
    Ok(CertificateBundle {
        certificate,
        authority: issuer.trusted(pki.fleet.applied_state().authorities()),
    })
}

/// Asks one director after the other, without showing the certificate, which may have ended: the request is signed by the key on record.
async fn ask(
    fleet: &FleetHandle,
    keys: &KeyStore,
    request: Vec<u8>,
) -> Result<CertificateBundle, String> {
    let authority = std::fs::read(keys.files().ca).map_err(|error| error.to_string())?;
    let trust = anonymous_client::with_authority(&authority).map_err(|error| error.to_string())?;
    let channels = Channels::new(Connector::stranger(trust));
    let mut failures = Vec::new();
    for director in directors(fleet) {
        let message = RenewRequest { id: fleet.identity.id.0, request: request.clone() };
        let mut peer = channels.peer(director.grpc);
        let answer = timeout(fleet.timeouts.answer, peer.renew(Request::new(message))).await;
        match answer.map(|answer| answer.map(|answer| answer.into_inner().papers)) {
            Ok(Ok(Some(wire::Papers { certificate, authority }))) => {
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

/// Gets an authority's key from another director; `None`: of the one that signs.
async fn entrusted(
    fleet: &FleetHandle,
    keys: &KeyStore,
    credentials: &Credentials,
    wanted: Option<Pin>,
) -> Result<(), String> {
    let authority = wanted.map_or_else(Vec::new, |pin| pin.bytes().to_vec());
    let fits = |pin| credentials.shown().trusts(pin) && wanted.is_none_or(|wanted| wanted == pin);
    let mut failures = Vec::new();
    for director in directors(fleet) {
        let mut peer = fleet.channels.peer_client(&director);
        let answer = timeout(
            fleet.timeouts.answer,
            peer.entrust(EntrustRequest { authority: authority.clone() }),
        )
        .await;
        let failure = match answer.map(|answer| answer.map(tonic::Response::into_inner)) {
            Ok(Ok(wire::EntrustResponse { certificate, key })) => {
                let issuer = Issuer::from_pem(&certificate, &key).map_err(|error| chain(&error));
                match issuer {
                    Ok(issuer) if fits(issuer.pin()) => {
                        keys.entrust(issuer).map_err(|error| chain(&error))?;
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
