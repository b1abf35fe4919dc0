//! `lvsctl open`: a link that logs one browser in to the page of a node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::Request;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::access_control::WebUi;
use super::certificate::UiCertificate;
use super::sessions::{PATIENCE, Session};
use crate::fleet::call_error::CallError;
use crate::fleet::leader_forwarding::CallContext;
use crate::tls::fingerprint::fingerprint_of;
use crate::tls::peer_identity::Caller;

/// Whoever has no certificate is root on a machine of the fleet. What was opened there cannot be withdrawn, so it ends soon.
const WITHOUT_CERTIFICATE: Duration = Duration::from_secs(24 * 60 * 60);

pub(crate) async fn open(
    ui: &WebUi,
    request: Request<v1::OpenPageRequest>,
) -> Result<v1::OpenPageResponse, CallError> {
    let context = CallContext::from_call(&request, "", true);
    let visitor = visitor(&request, &context);
    let node = match request.into_inner().node {
        name if name.is_empty() => nearest(ui).await?,
        name => name,
    };
    let key = visitor.key.map(Vec::from).unwrap_or_default();
    let end_unix_ms = visitor.end_ms;
    ui.fleet
        .call_node(
            &context,
            &node,
            async || here(ui, visitor),
            async |mut control, node| {
                let message = v1::OpenPageRequest { node, key, end_unix_ms };
                control.open_page(context.request(message)).await
            },
        )
        .await
}

/// Who is to be let in: the caller, or for whom another agent asks.
fn visitor(request: &Request<v1::OpenPageRequest>, context: &CallContext) -> Session {
    let name = context.author.clone();
    let message = request.get_ref();
    let speaks_for_others =
        request.extensions().get::<Caller>().is_some_and(Caller::speaks_for_others);
    let a_day = unix_ms() + u64::try_from(WITHOUT_CERTIFICATE.as_millis()).unwrap_or_default();
    if context.forwarded && speaks_for_others {
        let key = message.key.as_slice().try_into().ok();
        let end_ms =
            if key.is_some() { message.end_unix_ms } else { message.end_unix_ms.min(a_day) };
        return Session { name, key, end_ms };
    }
    let certificates = request.peer_certs();
    let leaf = certificates.as_ref().and_then(|chain| chain.first());
    let certified = leaf.filter(|_| !speaks_for_others).and_then(|leaf| {
        let (_, read) = X509Certificate::from_der(leaf).ok()?;
        let end = u64::try_from(read.validity().not_after.timestamp()).ok()?;
        Some((fingerprint_of(leaf)?, end.saturating_mul(1000)))
    });
    match certified {
        Some((key, end_ms)) => Session { name, key: Some(key), end_ms },
        None => Session { name, key: None, end_ms: a_day },
    }
}

/// This node if it serves the page, or else the first that does.
async fn nearest(ui: &WebUi) -> Result<String, CallError> {
    if ui.sessions.is_some() {
        return Ok(ui.fleet.identity.name.clone());
    }
    let answers = ui.fleet.collect_statuses().await;
    let serves = answers.iter().find(|(_, said)| said.as_ref().is_ok_and(|it| !it.page.is_empty()));
    let state = ui.fleet.applied_state();
    let member = serves.and_then(|(id, _)| state.member(*id));
    member.map(|member| member.name.clone()).ok_or(CallError::NoPage { name: None })
}

fn here(ui: &WebUi, visitor: Session) -> Result<v1::OpenPageResponse, CallError> {
    let name = &ui.fleet.identity.name;
    let sessions =
        ui.sessions.as_ref().ok_or_else(|| CallError::NoPage { name: Some(name.clone()) })?;
    let mut answer = v1::OpenPageResponse {
        node: name.clone(),
        link: format!("{}/", sessions.origin),
        ..v1::OpenPageResponse::default()
    };
    // Without certificates there is nobody to tell from others.
    if ui.authenticated {
        let failed = |error: std::io::Error| CallError::Internal {
            doing: "generate a token",
            reason: error.to_string(),
        };
        answer.end_unix_ms = visitor.end_ms;
        answer.link += &format!("#{}", sessions.token(visitor, Instant::now()).map_err(failed)?);
        answer.link_seconds = PATIENCE.as_secs();
        answer.fingerprint = sessions
            .shown
            .as_ref()
            .and_then(|shown: &Arc<UiCertificate>| shown.fingerprint())
            .unwrap_or_default();
    }
    Ok(answer)
}
