//! Reads of the desired state: from the leader if there is one, whether or not it holds the VIPs; else from what this node has applied.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::document::feature_level::{for_client, needs};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use tokio::time::Instant;
use tonic::Status;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::transport::channels::Channels;

/// A read that has found no leader after this is answered from what this node has applied.
const READ_PATIENCE: Duration = Duration::from_secs(2);

/// Reads the newest state from the leader. Without one, reads what this node has applied; then the flag is true.
pub(super) async fn read<T, R>(
    fleet: &FleetHandle,
    mut context: CallContext,
    here: impl Fn(&State) -> Result<T, CallError>,
    there: impl Fn(Channels, SocketAddr, CallContext) -> R,
) -> Result<(T, bool), CallError>
where
    R: Future<Output = Result<T, Status>>,
{
    context.deadline = context.deadline.min(Instant::now() + READ_PATIENCE);
    let answer = fleet
        .leader
        .call(
            &context,
            || async {
                let vouch = fleet.vouch();
                let answer = here(&fleet.applied())?;
                // Checked after reading: a leader that has lost its lease meanwhile may have read an old state.
                if vouch() {
                    return Ok(answer);
                }
                // Where no node holds the VIPs, nobody has a lease. Then a majority confirms the leader.
                fleet.leader.confirm().await?;
                here(&fleet.applied())
            },
            |channels, address| there(channels, address, context.clone()),
        )
        .await;
    match answer {
        Err(CallError::NoQuorum { .. } | CallError::Unconfirmed { .. }) => {
            here(&fleet.applied()).map(|answer| (answer, true))
        }
        other => other.map(|answer| (answer, false)),
    }
}

/// `client`: the feature level of whoever asks.
pub(super) fn get(state: &State, revision: u64, client: u32) -> Result<v1::GetResponse, CallError> {
    let current = state.revision();
    let wanted = if revision == 0 { current } else { revision };
    let document = if wanted == current {
        Arc::clone(state.document())
    } else {
        let kept = state.get_revision(wanted).ok_or_else(|| CallError::UnknownRevision {
            revision,
            current,
            oldest: state.history().summaries().next().map_or(0, |oldest| oldest.revision),
        })?;
        kept.document
    };
    let mut standing = if wanted == current { standing(state) } else { Vec::new() };
    let hidden = needs(&document).into_iter().filter(|need| need.level > client);
    standing.extend(
        hidden.map(|need| format!("{} is omitted: this client is too old to show it", need.path)),
    );
    let document = Some((&for_client(&document, client)).into());
    Ok(v1::GetResponse { revision: wanted, document, stale: false, standing })
}

/// What operators have said of real servers in place of the document.
fn standing(state: &State) -> Vec<String> {
    let drains = state.drains().map(|(place, drain)| {
        let alone = place.service.iter().map(|service| format!(" of service {service}"));
        let alone: String = alone.collect();
        format!("{}{alone}: {drain}", place.real_server())
    });
    let overrides = state.overrides().map(|(place, said)| format!("{place}: {said}"));
    drains.chain(overrides).collect()
}

pub(super) fn history(state: &State, limit: u32) -> v1::HistoryResponse {
    let limit = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    let revisions = state.history().summaries().rev().take(limit).map(Into::into).collect();
    let acts = state.audit_log().all().rev().take(limit).map(Into::into).collect();
    v1::HistoryResponse { revisions, stale: false, acts }
}
