//! `lvsctl operator` manages certificates for remote operators, and `lvsctl auth` reports the caller's identity.

use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::text;
use lvsmesh_core::pki::ca_rotation;
use lvsmesh_core::pki::operators::{Operator, OperatorRole};
use lvsmesh_core::pki::pool_scope::PoolScope;
use lvsmesh_core::state::State;
use lvsmesh_core::time::millis;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::Request;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::authorization::permissions;
use crate::api::reads::read_desired_state;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::cluster_version::require_feature;
use crate::pki::handle::Pki;
use crate::pki::issuer::{self, Issuer, Subject};
use crate::pki::key_store::KeyStore;
use crate::tls::peer_identity::{Caller, PeerKind};

const MAX_CERTIFICATE_LIFETIME: Duration = Duration::from_hours(366 * 24);

/// A validated request for an operator's certificate.
struct CertificateRequest {
    name: String,
    role: OperatorRole,
    pools: Option<PoolScope>,
    lifetime: Duration,
    signing_request: issuer::Request,
}

impl CertificateRequest {
    fn parse(message: &v1::CreateOperatorRequest) -> Result<Self, CallError> {
        let invalid = |field, reason: String| CallError::Field { field, reason };
        let v1::CreateOperatorRequest { name, role, lifetime_ms, request, pools } = message;
        if !text::is_name(name) {
            let reason =
                format!("invalid name `{name}`: expected 1 to 63 characters of a-z, 0-9 and `-`");
            return Err(invalid("name", reason));
        }
        let role = OperatorRole::named(role).ok_or_else(|| {
            let roles = OperatorRole::ALL.map(OperatorRole::name).join(", ");
            invalid("role", format!("invalid role `{role}`: expected one of {roles}"))
        })?;
        let pools = (!pools.is_empty()).then(|| pools.parse::<PoolScope>()).transpose();
        let pools = pools.map_err(|error| invalid("pools", error.to_string()))?;
        if pools.is_some() && role != OperatorRole::Operator {
            let reason = format!("only the role `operator` can be limited to pools, not `{role}`");
            return Err(invalid("pools", reason));
        }
        let lifetime = Duration::from_millis(*lifetime_ms);
        if lifetime.is_zero() || lifetime > MAX_CERTIFICATE_LIFETIME {
            let reason = "a certificate lives for up to 366 days".to_owned();
            return Err(invalid("lifetime_ms", reason));
        }
        let signing_request =
            issuer::Request::read(request).map_err(|error| invalid("request", chain(&error)))?;
        Ok(Self { name: name.clone(), role, pools, lifetime, signing_request })
    }
}

pub(crate) async fn create_operator_certificate(
    pki: &Pki,
    request: Request<v1::CreateOperatorRequest>,
) -> Result<v1::CreateOperatorResponse, CallError> {
    let keys = pki.keys.as_ref().ok_or(CallError::NoOperators)?;
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    let certificate_request = CertificateRequest::parse(&message)?;
    // Before forwarding, because an older leader would ignore the limit.
    if certificate_request.pools.is_some() {
        require_feature(&pki.fleet.applied_state(), Feature::SHARED_FLEET, "pools")?;
    }
    let on_leader = || async {
        let issuer = pki.issuer(keys).await?;
        issue_operator_certificate(&pki.fleet, &issuer, None, &certificate_request, &context).await
    };
    pki.fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.create_operator(request).await
        })
        .await
}

/// Reissues the calling operator's certificate from the CA `to`, with the same name, role and expiry. Returns `None`
/// for root on a node, who has no certificate.
pub(crate) async fn renew_operator_certificate(
    pki: &Pki,
    context: &CallContext,
    request: &[u8],
    to: ca_rotation::Pin,
) -> Result<Option<v1::CreateOperatorResponse>, CallError> {
    let state = pki.fleet.applied_state();
    let name = context.author.strip_prefix("operator/").filter(|_| !request.is_empty());
    let current = state
        .operators()
        .all()
        .filter(|it| Some(it.name.as_str()) == name && it.role == OperatorRole::Admin);
    let issuer =
        pki.keys.iter().flat_map(KeyStore::issuers).find(|issuer| issuer.pin() == to.into());
    let Some((current, issuer)) = current.max_by_key(|it| it.end_ms).zip(issuer) else {
        return Ok(None);
    };
    let certificate_request = CertificateRequest::parse(&v1::CreateOperatorRequest {
        name: current.name.clone(),
        role: current.role.to_string(),
        lifetime_ms: current.end_ms.saturating_sub(unix_ms()),
        request: request.to_vec(),
        pools: String::new(),
    })?;
    let renewal = Some((to, current));
    let issued =
        issue_operator_certificate(&pki.fleet, &issuer, renewal, &certificate_request, context)
            .await?;
    Ok(Some(issued))
}

/// Signs an operator certificate and records it in the log. Runs on the leader. In a rotation, `renewal` has the new
/// CA and the replaced certificate, whose start is kept so that the operator is still warned of the expiry.
async fn issue_operator_certificate(
    fleet: &FleetHandle,
    issuer: &Issuer,
    renewal: Option<(ca_rotation::Pin, &Operator)>,
    certificate_request: &CertificateRequest,
    context: &CallContext,
) -> Result<v1::CreateOperatorResponse, CallError> {
    let fleet_name = fleet.identity.fleet.clone();
    let CertificateRequest { name, role, pools, lifetime, signing_request } = certificate_request;
    // Only the record grants more, so that whatever reads just the certificate errs on the safe side.
    let certified_role = if pools.is_some() { OperatorRole::Viewer } else { *role };
    let subject = Subject { fleet: &fleet_name, name };
    let certificate = issuer
        .sign_operator(signing_request, subject, certified_role, *lifetime)
        .map_err(|error| CallError::Internal { doing: "sign", reason: chain(&error) })?;
    let unix_ms = unix_ms();
    let lifetime = millis(*lifetime);
    let start_ms = renewal.and_then(|(_, replaced)| replaced.start_ms).unwrap_or(unix_ms);
    let operator = Operator {
        name: name.clone(),
        role: *role,
        key: signing_request.fingerprint(),
        start_ms: Some(start_ms),
        end_ms: unix_ms.saturating_add(lifetime),
        author: context.author.clone(),
        outgoing: false,
        ahead_by: renewal.map(|(ca, _)| ca),
        pools: pools.clone(),
    };
    let description = operator.audited_command();
    let command = Command::AddOperator { operator: operator.clone(), unix_ms };
    fleet.propose_audited(context, description, command).await?;
    tracing::info!(name, %role, author = context.author, "operator certificate issued");
    Ok(v1::CreateOperatorResponse {
        operator: Some((&operator).into()),
        fleet: fleet_name,
        endpoints: director_endpoints(&fleet.applied_state()),
        certificate,
        authority: issuer.trust_bundle(fleet.applied_state().authorities()),
    })
}

/// Returns the gRPC endpoints for operators. These are only the directors, because requests that real servers forward
/// are not trusted.
fn director_endpoints(state: &State) -> Vec<String> {
    let directors = state.members().filter(|member| member.is_director());
    directors.map(|member| member.grpc.to_string()).collect()
}

pub(crate) async fn list_operators(
    pki: &Pki,
    request: Request<v1::ListOperatorsRequest>,
) -> Result<v1::ListOperatorsResponse, CallError> {
    if pki.keys.is_none() {
        return Err(CallError::NoOperators);
    }
    let (response, stale) = read_desired_state::read_from_leader_or_local(
        &pki.fleet,
        CallContext::for_idempotent_call(&request),
        request.get_ref(),
        |state| {
            let now = unix_ms();
            let valid = state.operators().all().filter(|operator| now < operator.end_ms);
            let operators = valid.map(Into::into).collect();
            Ok(v1::ListOperatorsResponse { operators, stale: false })
        },
        async |mut leader, request| leader.list_operators(request).await,
    )
    .await?;
    Ok(v1::ListOperatorsResponse { stale: stale || response.stale, ..response })
}

pub(crate) async fn revoke_operator(
    pki: &Pki,
    request: Request<v1::RevokeOperatorRequest>,
) -> Result<v1::RevokeOperatorResponse, CallError> {
    if pki.keys.is_none() {
        return Err(CallError::NoOperators);
    }
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    let on_leader = || async {
        let which = message.which.clone();
        let state = pki.fleet.applied_state();
        let operators = state.operators().find_by_name_or_id(&which).map(Into::into).collect();
        let description = format!("operator revoke {which}");
        pki.fleet.propose_audited(&context, description, Command::RevokeOperator { which }).await?;
        tracing::info!(which = message.which, author = context.author, "operator revoked");
        Ok(v1::RevokeOperatorResponse { operators })
    };
    pki.fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.revoke_operator(request).await
        })
        .await
}

/// Returns the caller's identity and permissions as this agent sees them.
pub(crate) fn who_am_i(
    fleet: &FleetHandle,
    request: &Request<v1::WhoAmIRequest>,
) -> v1::WhoAmIResponse {
    let context =
        CallContext::for_idempotent_call_by(request, &request.get_ref().unverified_author);
    // A machine may perform some operations on itself that its role does not allow.
    let own_node = match request.extensions().get::<Caller>() {
        Some(Caller::Local(node)) => Some(node.as_str()),
        Some(Caller::Certified(peer)) if peer.kind == PeerKind::Node => Some(peer.name.as_str()),
        Some(Caller::Certified(_) | Caller::Stranger | Caller::Unverified) | None => None,
    };
    let certificates = request.peer_certs();
    let expiry_secs = certificates.as_ref().and_then(|chain| {
        let (_, certificate) = X509Certificate::from_der(chain.first()?).ok()?;
        u64::try_from(certificate.validity().not_after.timestamp()).ok()
    });
    // With the built-in CA, the leader rejects an operator's change that a real server forwards.
    let state = fleet.applied_state();
    let can_forward = state.join_tokens().are_unused()
        || state.member(fleet.identity.id).is_none_or(|own_node| own_node.is_director());
    let effective_role = if can_forward { context.role } else { OperatorRole::Viewer };
    v1::WhoAmIResponse {
        name: context.author,
        role: context.pools.as_ref().map_or(context.role, |_| OperatorRole::Operator).to_string(),
        pools: context.pools.as_ref().map_or_default(ToString::to_string),
        fleet: fleet.identity.fleet.clone(),
        from: context.from.map_or_default(|address| address.to_string()),
        end_unix_ms: expiry_secs.map_or(0, |seconds| seconds.saturating_mul(1000)),
        node: fleet.identity.name.clone(),
        permissions: permissions(
            effective_role,
            own_node,
            context.pools.as_ref().filter(|_| can_forward),
        ),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::KeyPair;

    use super::*;

    #[test]
    fn invalid_certificate_request_error_names_the_field() {
        let valid = || v1::CreateOperatorRequest {
            name: "ada".into(),
            role: "editor".into(),
            pools: String::new(),
            lifetime_ms: 1000,
            request: issuer::Request::write(&KeyPair::generate().unwrap()).unwrap(),
        };
        assert!(CertificateRequest::parse(&valid()).is_ok());
        #[rustfmt::skip]
        let cases = [
            ("name",        v1::CreateOperatorRequest { name: "Ada Lovelace".into(), ..valid() }),
            ("name",        v1::CreateOperatorRequest { name: String::new(), ..valid() }),
            ("role",        v1::CreateOperatorRequest { role: "boss".into(), ..valid() }),
            ("lifetime_ms", v1::CreateOperatorRequest { lifetime_ms: 0, ..valid() }),
            ("lifetime_ms", v1::CreateOperatorRequest { lifetime_ms: u64::MAX, ..valid() }),
            ("request",     v1::CreateOperatorRequest { request: vec![1], ..valid() }),
        ];
        for (expected, message) in cases {
            let Err(CallError::Field { field, .. }) = CertificateRequest::parse(&message) else {
                panic!("{message:?} was taken")
            };
            assert_eq!(field, expected);
        }
    }
}
