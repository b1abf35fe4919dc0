//! The way into a fleet that makes its own certificates: a machine shows a token, or the key that is on record, and gets a certificate.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lvsmesh_core::command::{Candidate, Command, Enrol, Outcome, Rejection};
use lvsmesh_core::model::{Member, NodeId, Role};
use lvsmesh_core::pki::join_tokens::TokenRefusal;
use lvsmesh_kernel::chain;
use lvsmesh_proto::internal::v1::{
    self as wire, EnrolRequest, EnrolResponse, EntrustRequest, EntrustResponse, Papers,
    RenewRequest, RenewResponse,
};
use tonic::{Request, Response};

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::removal_detection::whoever_answers;
use crate::pki::handle::Pki;
use crate::pki::issuer::{self, Issuer, Subject};
use crate::pki::join_token::Secret;
use crate::pki::key_store::KeyStore;
use crate::tls::peer_identity::Caller;

/// Admits a machine that shows a token.
pub(super) async fn enrol(
    pki: &Pki,
    request: Request<EnrolRequest>,
) -> Result<EnrolResponse, CallError> {
    let keys = own(pki)?;
    let caller = request.extensions().get::<Caller>().cloned();
    // Not repeatable: a second admission uses the token a second time.
    let context = CallContext::from_call(&request, "", false);
    let passed_on = context.forwarded && caller.is_some_and(|caller| caller.speaks_for_others());
    let source = source(&request);
    let mut message = request.into_inner();
    if !passed_on {
        message.from = source.map_or_else(String::new, |source| source.to_string());
    }
    let source = source.filter(|_| !passed_on);
    begin(pki, source)?;
    let answer = pki
        .fleet
        .leader
        .call(
            &context,
            || admit(pki, keys, &message),
            async |channels, address| {
                channels
                    .peer_client(address)
                    .enrol(context.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await;
    if let (Ok(_), Some(source)) = (&answer, source) {
        pki.rate_limit.forgive(source);
    }
    answer
}

/// Where a call comes from.
fn source<T>(request: &Request<T>) -> Option<IpAddr> {
    request.remote_addr().map(|address| address.ip().to_canonical())
}

/// Counts a try of somebody who need not be anybody.
fn begin(pki: &Pki, source: Option<IpAddr>) -> Result<(), CallError> {
    let Some(source) = source else { return Ok(()) };
    let begun = pki.rate_limit.begin(source, Instant::now());
    begun.map_err(|wait| CallError::TooManyTries {
        source_address: source,
        seconds: wait.as_secs() + 1,
    })
}

fn own(pki: &Pki) -> Result<&KeyStore, CallError> {
    pki.keys.as_ref().ok_or(CallError::NoAuthority)
}

/// What the leader does.
async fn admit(
    pki: &Pki,
    keys: &KeyStore,
    message: &EnrolRequest,
) -> Result<EnrolResponse, CallError> {
    if !pki.fleet.raft.status.borrow().settled {
        return Err(CallError::NotLeader);
    }
    let issuer = pki.issuer(keys).await?;
    let state = pki.fleet.applied();
    let token = allowed(state.join_tokens().token(&message.token), message)?;
    let candidate = candidate(message.candidate.clone().unwrap_or_default(), &token.roles)?;
    let _admission = pki.fleet.may_join(&candidate.name, message.level).await?;
    if let Some(member) = state.member_by_name(&candidate.name) {
        vacant(&pki.fleet, member).await?;
    }
    let request = signing_request(&message.request)?;
    // A name that no certificate can have must fail before the token is spent.
    sign(pki, &issuer, &request, &candidate.name, None)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let enrol = Enrol {
        token: message.token.clone(),
        candidate,
        key: request.fingerprint(),
        from: message.from.parse().ok(),
        unix_ms: millis(now),
    };
    let name = enrol.candidate.name.clone();
    let outcome = pki.fleet.leader.propose(Command::Enrol(enrol)).await?;
    let Outcome::Admitted { id } = outcome else { return Err(CallError::unexpected(&outcome)) };
    tracing::info!(%name, %id, token = message.token, from = message.from, "node admitted");
    let bundle = sign(pki, &issuer, &request, &name, Some(id))?;
    let joined = pki.welcome(id).await?;
    Ok(EnrolResponse { joined: Some(joined), papers: Some(bundle) })
}

/// The token that the machine shows, if it knows its secret.
fn allowed<'a>(
    token: Option<&'a lvsmesh_core::pki::join_tokens::Token>,
    message: &EnrolRequest,
) -> Result<&'a lvsmesh_core::pki::join_tokens::Token, CallError> {
    let id = || message.token.clone();
    let refused = |refusal| CallError::Rejected(Rejection::Token(refusal));
    let token = token.ok_or_else(|| refused(TokenRefusal::Unknown { id: id() }))?;
    let secret = Secret::from_bytes(&message.secret);
    match secret.is_some_and(|secret| secret.is_behind(&token.hash)) {
        true => Ok(token),
        false => Err(refused(TokenRefusal::Secret { id: id() })),
    }
}

/// The machine as it describes itself; what it does says the token, unless it says so itself.
fn candidate(mut wire: wire::Candidate, roles: &BTreeSet<Role>) -> Result<Candidate, CallError> {
    if !wire.director && !wire.real_server {
        wire.director = roles.contains(&Role::Director);
        wire.real_server = roles.contains(&Role::RealServer);
    }
    Candidate::try_from(&wire)
        .map_err(|error| CallError::Field { field: "candidate", reason: chain(&error) })
}

/// Refuses a name whose node runs. Two machines with one host name are commoner than one that comes back with an empty disk.
pub(super) async fn vacant(fleet: &FleetHandle, member: &Member) -> Result<(), CallError> {
    let runs = member.id == fleet.identity.id
        || whoever_answers(&fleet.channels, member, fleet.timeouts.answer).await.is_some();
    match runs {
        true => Err(CallError::NameTaken { name: member.name.clone(), address: member.grpc }),
        false => Ok(()),
    }
}

fn signing_request(der: &[u8]) -> Result<issuer::Request, CallError> {
    issuer::Request::read(der)
        .map_err(|error| CallError::Field { field: "request", reason: chain(&error) })
}

fn sign(
    pki: &Pki,
    issuer: &Issuer,
    request: &issuer::Request,
    name: &str,
    id: Option<NodeId>,
) -> Result<Papers, CallError> {
    let subject = Subject { fleet: &pki.fleet.identity.fleet, name };
    let certificate = issuer
        .sign_node(request, subject, id, pki.certificate_lifetime)
        .map_err(|error| CallError::Internal { doing: "sign", reason: chain(&error) })?;
    let authority = issuer.trusted(pki.fleet.applied().authorities());
    Ok(Papers { certificate, authority })
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// A new certificate for a member's key.
pub(super) fn renew(
    pki: &Pki,
    request: &Request<RenewRequest>,
) -> Result<RenewResponse, CallError> {
    let issuer = own(pki)?.issuer().ok_or(CallError::NoAuthorityKey)?;
    let source = source(request);
    begin(pki, source)?;
    let RenewRequest { id, request } = request.get_ref();
    let state = pki.fleet.applied();
    let unknown = || CallError::UnknownKey { id: *id };
    let member = state.member(NodeId(*id)).ok_or_else(unknown)?;
    let request = signing_request(request)?;
    if state.join_tokens().key(member.id) != Some(&request.fingerprint()) {
        return Err(unknown());
    }
    if let Some(source) = source {
        pki.rate_limit.forgive(source);
    }
    let bundle = sign(pki, &issuer, &request, &member.name, Some(member.id))?;
    tracing::info!(node = member.name, "certificate renewed");
    Ok(RenewResponse { papers: Some(bundle) })
}

/// An authority's key, for a director that has it not yet.
pub(super) fn entrust(
    pki: &Pki,
    request: &Request<EntrustRequest>,
) -> Result<EntrustResponse, CallError> {
    let wanted = &request.get_ref().authority;
    let issuer = match wanted.as_slice() {
        [] => own(pki)?.issuer(),
        pin => own(pki)?.issuers().into_iter().find(|issuer| issuer.pin().bytes() == pin),
    };
    let issuer = issuer.ok_or(CallError::NoAuthorityKey)?;
    let Some(Caller::Certified(peer)) = request.extensions().get::<Caller>() else {
        return Err(CallError::NoCertificate);
    };
    tracing::info!(node = peer.name, "sending the CA key to a director");
    Ok(EntrustResponse { certificate: issuer.certificate().to_owned(), key: issuer.key() })
}
