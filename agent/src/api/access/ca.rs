//! `lvsctl ca`: lists the nodes' certificates and rotates the CA.

use std::collections::BTreeSet;

use lvsmesh_core::command::Command;
use lvsmesh_core::pki::ca_rotation::RotationStep;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::internal::status::CertificateSource;
use lvsmesh_proto::internal::v1::{FetchLeaseKeyRequest, FetchLeaseKeyResponse, LeaseKey};
use lvsmesh_proto::v1;
use tonic::Request;

use crate::api::access::operator_certificates::renew_operator_certificate;
use crate::fleet::calls::call_error::{CallError, require_member};
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::pki::ca_replacement::{begin, rotation_status};
use crate::pki::handle::Pki;
use crate::tls::fingerprint::Pin;

pub(crate) async fn list_certificates(pki: &Pki) -> v1::ListCertificatesResponse {
    let reports = pki.fleet.query_members().await;
    let state = pki.fleet.applied_state();
    let made_by = match (&pki.keys, &pki.credentials) {
        (Some(_), _) => CertificateSource::BuiltInCa,
        (None, Some(_)) => CertificateSource::Files,
        (None, None) => CertificateSource::Disabled,
    };
    let node = |member: &lvsmesh_core::model::Member| {
        let unavailable = |reason: &str| v1::NodeCertificate {
            silent: reason.to_owned(),
            ..v1::NodeCertificate::default()
        };
        let certificate = match reports.get(&member.id) {
            Some(Ok(report)) => {
                let too_old = || unavailable("its version does not report certificates");
                report.certificate.clone().unwrap_or_else(too_old)
            }
            Some(Err(reason)) => unavailable(&reason.to_string()),
            None => unavailable("it was not queried"),
        };
        v1::NodeCertificate { node: member.name.clone(), ..certificate }
    };
    v1::ListCertificatesResponse {
        made_by: made_by.name().to_owned(),
        nodes: state.members().map(node).collect(),
        rotation: rotation_status(&state, &reports),
    }
}

pub(crate) async fn rotate_ca(
    pki: &Pki,
    request: Request<v1::RotateAuthorityRequest>,
) -> Result<v1::RotateAuthorityResponse, CallError> {
    if pki.keys.is_none() {
        return Err(CallError::NoBuiltInCa);
    }
    // Safe to retry, because a repeated request finds the rotation in progress.
    let context = CallContext::for_idempotent_call(&request);
    let message = request.into_inner();
    let on_leader = || rotate_ca_on_leader(pki, &context, &message);
    pki.fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.rotate_authority(request).await
        })
        .await
}

async fn rotate_ca_on_leader(
    pki: &Pki,
    context: &CallContext,
    message: &v1::RotateAuthorityRequest,
) -> Result<v1::RotateAuthorityResponse, CallError> {
    if !pki.fleet.raft.status.borrow().settled {
        return Err(CallError::NotLeader);
    }
    let state = pki.fleet.applied_state();
    let id = |name: &String| require_member(&state, name).map(|member| member.id);
    let without = message.without.iter().map(id).collect::<Result<BTreeSet<_>, _>>()?;
    let tokens = || u32::try_from(state.join_tokens().tokens().len()).unwrap_or(u32::MAX);
    let (to, tokens, in_progress) = match &state.authorities().rotation {
        Some(rotation) if rotation.signs => (rotation.next.pin, 0, true),
        Some(rotation) => (rotation.next.pin, tokens(), true),
        None => (begin(pki, context.author.clone()).await?.pin, tokens(), false),
    };
    if !without.is_empty() {
        let command = Command::Authority(RotationStep::Without(without));
        pki.fleet.leader.propose(command).await.map_err(CallError::after_commit)?;
    }
    let expiring =
        state.operators().all().filter(|it| it.end_ms > unix_ms() && it.ahead_by != Some(to));
    let next_ca_signs =
        state.authorities().rotation.as_ref().is_some_and(|rotation| rotation.signs);
    let expiring = expiring.filter(|it| it.outgoing || !next_ca_signs).map(Into::into).collect();
    let renewed = renew_operator_certificate(pki, context, &message.renewal, to)
        .await
        .map_err(CallError::after_commit)?;
    let to = Pin::from(to).to_string();
    if !in_progress {
        let recorded = pki.fleet.record_audit_entry(context, "ca rotate".to_owned()).await;
        recorded.map_err(CallError::after_commit)?;
    }
    tracing::info!(to, under_way = in_progress, author = context.author, "CA rotation requested");
    Ok(v1::RotateAuthorityResponse {
        to,
        under_way: in_progress,
        tokens,
        ending: expiring,
        renewed,
    })
}

/// Returns a lease HMAC key to a member that lacks it.
pub(crate) fn fetch_lease_key(
    pki: &Pki,
    request: &FetchLeaseKeyRequest,
) -> Result<FetchLeaseKeyResponse, CallError> {
    let key = pki.lease_keyring.key(request.id).ok_or(CallError::NoLeaseKey { id: request.id })?;
    let key = LeaseKey { id: key.id, key: key.secret.to_vec() };
    Ok(FetchLeaseKeyResponse { key: Some(key) })
}
