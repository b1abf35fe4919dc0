//! Handles `lvsctl open`: creates a single-use login link for a node's web UI.

use std::time::{Duration, Instant};

use lvsmesh_core::time::millis;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::Request;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::access_control::WebUi;
use super::certificate::UiCertificate;
use super::sessions::{LOGIN_TOKEN_LIFETIME, Session};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::tls::fingerprint::fingerprint_of;
use crate::tls::peer_identity::Caller;

/// Session lifetime for a caller without a certificate, which is root on a fleet node. It is short because such a
/// session cannot be revoked.
const LOCAL_SESSION_LIFETIME: Duration = Duration::from_hours(24);

pub(crate) async fn create_login_link(
    ui: &WebUi,
    request: Request<v1::OpenPageRequest>,
) -> Result<v1::OpenPageResponse, CallError> {
    let context = CallContext::for_idempotent_call(&request);
    let session = session_for_caller(&request, &context);
    let node = match request.into_inner().node {
        name if name.is_empty() => find_ui_node(ui).await?,
        name => name,
    };
    let key = session.key.map_or_default(Vec::from);
    let end_unix_ms = session.end_ms;
    ui.fleet
        .call_node(
            &context,
            &node,
            async || create_local_link(ui, session),
            async |mut control, node| {
                let message = v1::OpenPageRequest { node, key, end_unix_ms };
                control.open_page(context.request(message)).await
            },
        )
        .await
}

/// Builds the session for the caller, or for the original caller of a forwarded request.
fn session_for_caller(request: &Request<v1::OpenPageRequest>, context: &CallContext) -> Session {
    let name = context.author.clone();
    let message = request.get_ref();
    let speaks_for_others =
        request.extensions().get::<Caller>().is_some_and(Caller::speaks_for_others);
    let local_expiry_ms = unix_ms() + millis(LOCAL_SESSION_LIFETIME);
    if context.forwarded && speaks_for_others {
        let key = message.key.as_slice().try_into().ok();
        let end_ms = if key.is_some() {
            message.end_unix_ms
        } else {
            message.end_unix_ms.min(local_expiry_ms)
        };
        return Session { name, key, end_ms };
    }
    let certificates = request.peer_certs();
    let leaf = certificates.as_ref().and_then(|chain| chain.first());
    let key_and_expiry = leaf.filter(|_| !speaks_for_others).and_then(|leaf| {
        let (_, parsed) = X509Certificate::from_der(leaf).ok()?;
        let not_after = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
        Some((fingerprint_of(leaf)?, not_after.saturating_mul(1000)))
    });
    match key_and_expiry {
        Some((key, end_ms)) => Session { name, key: Some(key), end_ms },
        None => Session { name, key: None, end_ms: local_expiry_ms },
    }
}

/// Returns this node's name if it serves the web UI, otherwise that of the first member that does.
async fn find_ui_node(ui: &WebUi) -> Result<String, CallError> {
    if ui.sessions.is_some() {
        return Ok(ui.fleet.identity.name.clone());
    }
    let responses = ui.fleet.collect_statuses().await;
    let serving =
        responses.iter().find(|(_, status)| status.as_ref().is_ok_and(|it| !it.page.is_empty()));
    let state = ui.fleet.applied_state();
    let member = serving.and_then(|(id, _)| state.member(*id));
    member.map(|member| member.name.clone()).ok_or(CallError::NoPage { name: None })
}

fn create_local_link(ui: &WebUi, session: Session) -> Result<v1::OpenPageResponse, CallError> {
    let name = &ui.fleet.identity.name;
    let sessions =
        ui.sessions.as_ref().ok_or_else(|| CallError::NoPage { name: Some(name.clone()) })?;
    let mut response = v1::OpenPageResponse {
        node: name.clone(),
        link: format!("{}/", sessions.origin),
        ..v1::OpenPageResponse::default()
    };
    // Without TLS there are no identities, so the link needs no token.
    if ui.requires_login {
        let internal_error = |error: std::io::Error| CallError::Internal {
            doing: "generate a token",
            reason: error.to_string(),
        };
        response.end_unix_ms = session.end_ms;
        let token = sessions.issue_login_token(session, Instant::now()).map_err(internal_error)?;
        response.link += &format!("#{token}");
        response.link_seconds = LOGIN_TOKEN_LIFETIME.as_secs();
        let certificate = sessions.shown.as_deref();
        response.fingerprint = certificate.and_then(UiCertificate::fingerprint).unwrap_or_default();
    }
    Ok(response)
}
