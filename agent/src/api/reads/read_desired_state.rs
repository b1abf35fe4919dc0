//! Reads of the desired state. They go to the leader, even if it does not hold the VIPs, and fall back to this node's
//! applied state.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use prost::Message as _;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::transport::authenticator::PeerChannel;

/// Time to wait for the leader before falling back to this node's applied state.
const LEADER_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The weakest role that reads secrets. It could also send them anywhere, by changing the document.
pub(crate) const SECRET_READER: OperatorRole = OperatorRole::Editor;

/// Reads the latest state from the leader or, without a quorum, this node's applied state. Returns the result and
/// whether it may be stale.
pub(crate) async fn read_from_leader_or_local<M: Clone, T, R>(
    fleet: &FleetHandle,
    mut context: CallContext,
    message: &M,
    read_local: impl Fn(&State) -> Result<T, CallError>,
    read_remote: impl Fn(ControlClient<PeerChannel>, Request<M>) -> R,
) -> Result<(T, bool), CallError>
where
    R: Future<Output = Result<Response<T>, Status>>,
{
    context.deadline = context.deadline.min(Instant::now() + LEADER_READ_TIMEOUT);
    let on_leader = || async {
        let has_valid_lease = fleet.begin_lease_read();
        let response = read_local(&fleet.applied_state())?;
        // Check after reading, because a leader that has since lost its lease may have read a stale state.
        if has_valid_lease() {
            return Ok(response);
        }
        // There is no lease if no node holds the VIPs, so have a majority confirm the leadership instead.
        fleet.leader.confirm().await?;
        read_local(&fleet.applied_state())
    };
    match fleet.call_leader(&context, message, on_leader, read_remote).await {
        Err(CallError::NoQuorum { .. } | CallError::Unconfirmed { .. }) => {
            read_local(&fleet.applied_state()).map(|response| (response, true))
        }
        other => other.map(|response| (response, false)),
    }
}

/// Reads the document of a revision, or the current one for 0. Secrets are redacted unless the caller may read them.
pub(crate) async fn read_document(
    fleet: &FleetHandle,
    context: CallContext,
    revision: u64,
) -> Result<v1::GetResponse, CallError> {
    let may_read_secrets = context.role >= SECRET_READER;
    let (mut response, stale) = read_from_leader_or_local(
        fleet,
        context,
        &v1::GetRequest { revision },
        |state| get_document(state, revision),
        async |mut leader, request| leader.get(request).await,
    )
    .await?;
    response.stale |= stale;
    if let Some(document) = response.document.take_if(|_| !may_read_secrets) {
        let redacted = queue::API.run(document.encoded_len(), move || document.redacted()).await;
        response.document = Some(redacted.map_err(|error| CallError::Internal {
            doing: "redact the document",
            reason: error.to_string(),
        })?);
    }
    Ok(response)
}

fn get_document(state: &State, revision: u64) -> Result<v1::GetResponse, CallError> {
    let current = state.revision();
    let requested = if revision == 0 { current } else { revision };
    let document = if requested == current {
        Arc::clone(state.declared_document())
    } else {
        let stored = state.get_revision(requested).ok_or_else(|| CallError::UnknownRevision {
            revision,
            current,
            oldest: state.history().summaries().next().map_or(0, |oldest| oldest.revision),
        })?;
        stored.document
    };
    let notes =
        if requested == current { describe_drains_and_overrides(state) } else { Vec::new() };
    let document = Some((&*document).into());
    Ok(v1::GetResponse {
        revision: requested,
        document,
        stale: false,
        standing: notes,
        cluster_version: state.cluster_version(),
    })
}

/// Returns one line for each active drain and override.
fn describe_drains_and_overrides(state: &State) -> Vec<String> {
    let drains = state.drains().map(|(place, drain)| {
        let service_suffix = place.service.iter().map(|service| format!(" of service {service}"));
        let service_suffix: String = service_suffix.collect();
        format!("{}{service_suffix}: {drain}", place.real_server())
    });
    let overrides = state.overrides().map(|(place, entry)| format!("{place}: {entry}"));
    drains.chain(overrides).collect()
}

/// Reads the newest `limit` revisions and audit records, or all for 0.
pub(crate) async fn read_history(
    fleet: &FleetHandle,
    context: CallContext,
    limit: u32,
) -> Result<v1::HistoryResponse, CallError> {
    let (response, stale) = read_from_leader_or_local(
        fleet,
        context,
        &v1::HistoryRequest { limit },
        |state| Ok(list_revisions(state, limit)),
        async |mut leader, request| leader.history(request).await,
    )
    .await?;
    Ok(v1::HistoryResponse { stale: stale || response.stale, ..response }.redacted())
}

fn list_revisions(state: &State, limit: u32) -> v1::HistoryResponse {
    let limit = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    let revisions = state.history().summaries().rev().take(limit).map(Into::into).collect();
    let audit_records = state.audit_log().all().rev().take(limit).map(Into::into).collect();
    v1::HistoryResponse { revisions, stale: false, acts: audit_records }
}
