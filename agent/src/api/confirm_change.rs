//! `lvsctl apply --confirm-within` and `lvsctl confirm`: a change that is taken back unless somebody confirms it.

use std::time::Duration;

use lvsmesh_core::command::{Command, ConfirmationUpdate, Rejection};
use lvsmesh_core::model::text;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::apply::{apply_here, check_name, checked, is_repeatable, need};
use super::pending_change::Changes;
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::status::watch::standing;

/// How long there may be to confirm a change.
const WITHIN: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(7 * 24 * 3600)];

pub(super) async fn apply(
    changes: &Changes,
    request: Request<v1::ApplyOnTrialRequest>,
) -> Result<v1::ApplyOnTrialResponse, CallError> {
    let change = request.get_ref().change.clone().unwrap_or_default();
    let repeatable = is_repeatable(&changes.fleet, &change);
    let context = CallContext::from_call(&request, &change.unverified_author, repeatable);
    let within_ms = within(request.get_ref().confirm_within_ms)?;
    let document = checked(&change)?;
    let message = request.into_inner();
    changes.fleet.check_members(&need(&document, true)).await?;
    let here = async || {
        let answer =
            apply_here(changes, document.clone(), &change, &context, Some(within_ms)).await?;
        let trial = standing(&changes.fleet.applied(), unix_ms()).filter(|_| !change.dry_run);
        Ok(v1::ApplyOnTrialResponse { change: Some(answer), trial })
    };
    changes
        .fleet
        .leader
        .call(&context, here, async |channels, address| {
            let request = context.request(message.clone());
            channels.control_client(address).apply_on_trial(request).await.map(Response::into_inner)
        })
        .await
}

fn within(given_ms: u64) -> Result<u64, CallError> {
    let [least, most] = WITHIN;
    let given = Duration::from_millis(given_ms);
    if (least..=most).contains(&given) {
        return Ok(given_ms);
    }
    let [given, least, most] = [given, least, most].map(text::duration);
    let reason = format!("{given} is not between {least} and {most}");
    Err(CallError::Field { field: "confirm_within_ms", reason })
}

pub(super) async fn confirm(
    fleet: &FleetHandle,
    request: Request<v1::ConfirmRequest>,
) -> Result<v1::ConfirmResponse, CallError> {
    let repeatable = !request.get_ref().request_id.is_empty() && fleet.remembers();
    let context =
        CallContext::from_call(&request, &request.get_ref().unverified_author, repeatable);
    let message = request.into_inner();
    check_name(&message.request_id)?;
    let here = async || {
        fleet.leader.confirm().await?;
        let state = fleet.applied();
        let request = &message.request_id;
        if state.idempotency_cache().get(&context.author, request).is_some() {
            return Ok(v1::ConfirmResponse { revision: state.revision() });
        }
        let revision = match message.revision {
            0 if state.pending_change().is_none() => return Err(CallError::NoTrial),
            0 => state.revision(),
            revision if state.pending_change().is_none() => {
                return Err(Rejection::NotOnTrial { revision }.into());
            }
            named => named,
        };
        let fate = ConfirmationUpdate::Confirmed { author: context.author.clone() };
        let command = Command::Trial { revision, fate };
        fleet.propose_once(&context, request, format!("confirm {revision}"), command).await?;
        tracing::info!(revision, author = context.author, "change confirmed");
        Ok(v1::ConfirmResponse { revision })
    };
    fleet
        .leader
        .call(&context, here, async |channels, address| {
            let request = context.request(message.clone());
            channels.control_client(address).confirm(request).await.map(Response::into_inner)
        })
        .await
}
