//! Enrolment with the built-in CA: a machine presents a join token, or its recorded key, and receives a certificate.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Instant;

use lvsmesh_core::command::{Candidate, Command, Enrol, Rejection};
use lvsmesh_core::document::sync_loop;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::{Document, NodeId, Role};
use lvsmesh_core::pki::join_tokens::{Bearer, TokenRefusal};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::internal::v1::{
    self as wire, EnrolRequest, EnrolResponse, EntrustRequest, EntrustResponse, NodeCertificates,
    RenewRequest, RenewResponse,
};
use tonic::{Request, Response};

use super::admission::{
    Admission, is_source_trusted, join_mode, refusal_for_lack_of_tracking, requested_candidate,
};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::membership::join_tracker::JoinTracker;
use crate::pki::handle::Pki;
use crate::pki::issuer::{self, Issuer, Subject};
use crate::pki::join_token::Secret;
use crate::pki::key_store::KeyStore;
use crate::tls::peer_identity::Caller;

/// Admits a machine that presents a join token.
pub(crate) async fn enrol_node(
    pki: &Pki,
    joins: &JoinTracker,
    request: Request<EnrolRequest>,
) -> Result<EnrolResponse, CallError> {
    let keys = key_store(pki)?;
    let caller = request.extensions().get::<Caller>().cloned();
    // Not safe to retry, because a second admission would consume another use of the token.
    let context = CallContext::for_non_idempotent_call(&request);
    let is_forwarded = context.forwarded && caller.is_some_and(|caller| caller.speaks_for_others());
    let source = source_address(&request);
    let is_source_trusted = is_source_trusted(&request);
    let mut message = request.into_inner();
    if !is_forwarded {
        message.from = source.map_or_default(|source| source.to_string());
    }
    let source = source.filter(|_| !is_forwarded);
    check_rate_limit(pki, source)?;
    let admit = || admit_on_leader(pki, joins, keys, &message, is_source_trusted);
    let response = pki
        .fleet
        .leader
        .call(&context, admit, async |channels, address| {
            let request = context.request(message.clone());
            channels.peer_client(address).enrol(request).await.map(Response::into_inner)
        })
        .await;
    if let (Ok(_), Some(source)) = (&response, source) {
        pki.rate_limit.forgive(source);
    }
    response
}

fn source_address<T>(request: &Request<T>) -> Option<IpAddr> {
    request.remote_addr().map(|address| address.ip().to_canonical())
}

/// Counts an unauthenticated attempt against the source address's rate limit.
fn check_rate_limit(pki: &Pki, source: Option<IpAddr>) -> Result<(), CallError> {
    let Some(source) = source else { return Ok(()) };
    let result = pki.rate_limit.begin(source, Instant::now());
    result.map_err(|wait| CallError::TooManyTries {
        source_address: source,
        seconds: wait.as_secs() + 1,
    })
}

fn key_store(pki: &Pki) -> Result<&KeyStore, CallError> {
    pki.keys.as_ref().ok_or(CallError::NoAuthority)
}

/// Verifies the token, admits the machine and signs its certificate. Runs on the leader.
async fn admit_on_leader(
    pki: &Pki,
    joins: &JoinTracker,
    keys: &KeyStore,
    message: &EnrolRequest,
    is_source_trusted: bool,
) -> Result<EnrolResponse, CallError> {
    if !pki.fleet.raft.status.borrow().settled {
        return Err(CallError::NotLeader);
    }
    let issuer = pki.issuer(keys).await?;
    let state = pki.fleet.applied_state();
    let token = verify_token(state.join_tokens().token(&message.token), message)?;
    if let Some(node) = message.former_id.map(NodeId).filter(|id| state.was_expelled(*id)) {
        return Err(Rejection::Token(TokenRefusal::Expelled { node }).into());
    }
    let candidate = requested_candidate(&state, message.candidate.as_ref(), message.inherits_roles);
    let candidate = parse_candidate(candidate, &token.roles)?;
    let _version_lock =
        pki.fleet.check_joiner_feature_level(&candidate.name, message.level).await?;
    ensure_document_allows(state.declared_document(), &candidate)?;
    let request = parse_signing_request(&message.request)?;
    // Sign once as a test, so that a name that is invalid in a certificate fails before the token is consumed.
    sign_node_certificate(pki, &issuer, &request, &candidate.name, None)?;
    let unix_ms = unix_ms();
    let (name, from) = (&candidate.name, message.from.parse().ok());
    // The log checks this again. Checking here keeps an unusable token from causing a warning about a duplicate name.
    token
        .admits(Bearer { name, roles: &candidate.roles, from }, unix_ms)
        .map_err(Rejection::Token)?;
    if message.lacks_tracking
        && let Some(refusal) = refusal_for_lack_of_tracking(&pki.fleet, &candidate).await
    {
        return Ok(EnrolResponse { joined: Some(refusal), papers: None });
    }
    let command = Command::Enrol(Enrol {
        token: message.token.clone(),
        candidate: candidate.clone(),
        key: request.fingerprint(),
        from,
        unix_ms,
    });
    let mode = join_mode(message.automatic, message.replace);
    let admission =
        Admission { candidate: &candidate, mode, token: Some(token), from, is_source_trusted };
    let (id, warnings) = admission.commit(&pki.fleet, joins, command).await?;
    tracing::info!(%name, %id, token = message.token, from = message.from, "node admitted");
    let bundle = sign_node_certificate(pki, &issuer, &request, name, Some(id))?;
    let mut joined = pki.build_join_response(id).await?;
    joined.warnings.extend(warnings);
    Ok(EnrolResponse { joined: Some(joined), papers: Some(bundle) })
}

/// Returns the token if it exists and the request has its secret.
fn verify_token<'a>(
    token: Option<&'a lvsmesh_core::pki::join_tokens::Token>,
    message: &EnrolRequest,
) -> Result<&'a lvsmesh_core::pki::join_tokens::Token, CallError> {
    let id = || message.token.clone();
    let refused = |refusal| CallError::Rejected(Rejection::Token(refusal));
    let token = token.ok_or_else(|| refused(TokenRefusal::Unknown { id: id() }))?;
    let secret = Secret::from_bytes(&message.secret);
    match secret.is_some_and(|secret| secret.matches_hash(&token.hash)) {
        true => Ok(token),
        false => Err(refused(TokenRefusal::Secret { id: id() })),
    }
}

/// Parses the joining node's name, roles and addresses. If it lists no roles, the token's roles are used.
fn parse_candidate(
    mut wire: wire::Candidate,
    roles: &BTreeSet<Role>,
) -> Result<Candidate, CallError> {
    if !wire.director && !wire.real_server {
        wire.director = roles.contains(&Role::Director);
        wire.real_server = roles.contains(&Role::RealServer);
    }
    Candidate::try_from(&wire)
        .map_err(|error| CallError::Field { field: "candidate", reason: chain(&error) })
}

/// Rejects a director with which `lvsctl apply` would reject the current document.
pub(crate) fn ensure_document_allows(
    document: &Document,
    candidate: &Candidate,
) -> Result<(), CallError> {
    let fault = sync_loop(document, &candidate.name, &candidate.addresses);
    match fault.filter(|_| candidate.roles.contains(&Role::Director)) {
        Some(fault) => {
            Err(CallError::Field { field: "candidate.roles", reason: fault.to_string() })
        }
        None => Ok(()),
    }
}

fn parse_signing_request(der: &[u8]) -> Result<issuer::Request, CallError> {
    issuer::Request::read(der)
        .map_err(|error| CallError::Field { field: "request", reason: chain(&error) })
}

fn sign_node_certificate(
    pki: &Pki,
    issuer: &Issuer,
    request: &issuer::Request,
    name: &str,
    id: Option<NodeId>,
) -> Result<NodeCertificates, CallError> {
    let subject = Subject { fleet: &pki.fleet.identity.fleet, name };
    let certificate = issuer
        .sign_node(request, subject, id, pki.certificate_lifetime)
        .map_err(|error| CallError::Internal { doing: "sign", reason: chain(&error) })?;
    let authority = issuer.trust_bundle(pki.fleet.applied_state().authorities());
    Ok(NodeCertificates { certificate, authority })
}

/// Issues a new certificate for the key that the fleet has on record for a member.
pub(crate) fn renew_node_certificate(
    pki: &Pki,
    request: &Request<RenewRequest>,
) -> Result<RenewResponse, CallError> {
    let issuer = key_store(pki)?.issuer().ok_or(CallError::NoAuthorityKey)?;
    let source = source_address(request);
    check_rate_limit(pki, source)?;
    let RenewRequest { id, request } = request.get_ref();
    let state = pki.fleet.applied_state();
    let unknown = || CallError::UnknownKey { id: *id };
    let member = state.member(NodeId(*id)).ok_or_else(unknown)?;
    let request = parse_signing_request(request)?;
    if state.join_tokens().key(member.id) != Some(&request.fingerprint()) {
        return Err(unknown());
    }
    if let Some(source) = source {
        pki.rate_limit.forgive(source);
    }
    let bundle = sign_node_certificate(pki, &issuer, &request, &member.name, Some(member.id))?;
    tracing::info!(node = member.name, "certificate renewed");
    Ok(RenewResponse { papers: Some(bundle) })
}

/// Returns a CA's private key to a director that does not have it yet.
pub(crate) fn share_ca_key(
    pki: &Pki,
    request: &Request<EntrustRequest>,
) -> Result<EntrustResponse, CallError> {
    let requested_pin = &request.get_ref().authority;
    let issuer = match requested_pin.as_slice() {
        [] => key_store(pki)?.issuer(),
        pin => key_store(pki)?.issuers().into_iter().find(|issuer| issuer.pin().bytes() == pin),
    };
    let issuer = issuer.ok_or(CallError::NoAuthorityKey)?;
    let Some(Caller::Certified(peer)) = request.extensions().get::<Caller>() else {
        return Err(CallError::NoCertificate);
    };
    tracing::info!(node = peer.name, "sending the CA key to a director");
    Ok(EntrustResponse { certificate: issuer.certificate().to_owned(), key: issuer.key() })
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use lvsmesh_core::model::{SetName, Sync};

    use super::*;
    use crate::fixtures::{ip, reference_document};

    #[test]
    fn real_server_cannot_join_as_a_director_with_named_sets_and_sync() {
        let mut document = reference_document();
        document.vips[0].failover_set = SetName::new("web");
        let (group, port) = (Sync::GROUP, Sync::PORT);
        document.fleet.ipvs.sync =
            Some(Sync { interface: "eth0".into(), id: 0, group, port, ttl: 1, maxlen: None });
        let may_join = |last, role: Role| {
            let candidate = Candidate {
                name: "new".into(),
                roles: [role].into(),
                addresses: vec![ip(last)],
                grpc: SocketAddr::new(ip(last), 7400),
                lease: SocketAddr::new(ip(last), 7401),
            };
            ensure_document_allows(&document, &candidate).is_ok()
        };
        assert!(!may_join(3, Role::Director));
        assert!(may_join(3, Role::RealServer) && may_join(4, Role::Director));
    }
}
