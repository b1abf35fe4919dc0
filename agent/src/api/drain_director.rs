//! `lvsctl drain --director`: a director leaves its VIP groups to the others.

use lvsmesh_core::command::{Command, Drain};
use lvsmesh_core::model::Vip;
use lvsmesh_core::routed_vips::{is_last, is_relieved};
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::apply::check_message;
use crate::fleet::call_error::CallError;
use crate::fleet::fleet_view::of_answers;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;

pub(super) async fn drain(
    fleet: &FleetHandle,
    request: Request<v1::DrainDirectorRequest>,
) -> Result<v1::DrainDirectorResponse, CallError> {
    let context = CallContext::from_call(&request, &request.get_ref().unverified_author, true);
    let message = request.into_inner();
    check_message(&message.message)?;
    let call = fleet.leader.call(
        &context,
        || drain_here(fleet, &message, &context),
        async |channels, address| {
            channels
                .control_client(address)
                .drain_director(context.request(message.clone()))
                .await
                .map(Response::into_inner)
        },
    );
    call.await
}

async fn drain_here(
    fleet: &FleetHandle,
    request: &v1::DrainDirectorRequest,
    context: &CallContext,
) -> Result<v1::DrainDirectorResponse, CallError> {
    let v1::DrainDirectorRequest { name, undo, message, .. } = request;
    let state = fleet.applied();
    let member =
        state.member_by_name(name).ok_or_else(|| CallError::UnknownNode { name: name.clone() })?;
    let groups: Vec<&Vip> =
        state.document().routed().filter(|vip| vip.routed.includes(member)).collect();
    let holds = member.is_director() && state.allows(Feature::FitnessReports);
    let held = || state.document().held().filter(|_| holds);
    let mut answer = v1::DrainDirectorResponse {
        vips: groups.iter().copied().chain(held()).map(|vip| vip.name.clone()).collect(),
        warnings: Vec::new(),
    };
    if *undo {
        if state.routes().drains.contains_key(name) {
            let command = Command::DrainDirector { name: name.clone(), drain: None };
            fleet.propose_for(context, format!("undrain --director {name}"), command).await?;
        }
        return Ok(answer);
    }
    if answer.vips.is_empty() {
        return Err(CallError::NotThere {
            what: format!("{name} is not a director of any VIP group that can be drained"),
            hint: "groups that are not routed need cluster version 5: see `lvsctl upgrade status`"
                .to_owned(),
        });
    }
    for vip in groups {
        if is_last(&state, vip, member) {
            return Err(CallError::LastDirector { name: name.clone(), group: vip.name.clone() });
        }
        if !is_relieved(&state, vip, member.id) {
            answer.warnings.push(format!(
                "no other director of VIP group {} is known to export a ready route; {name} keeps a spare (backup) route until one is",
                vip.name
            ));
        }
    }
    if held().next().is_some() {
        let (voters, answers) = fleet.voters_answers().await;
        if !of_answers(&state, &voters, &answers).has_substitute(member.id) {
            answer
                .warnings
                .push(format!("no other director is ready; {name} holds the VIPs until one is"));
        }
    } else if fleet.identity.id == member.id && !state.document().is_all_routed() {
        answer.warnings.push(format!(
            "{name} still holds the VIP groups that are not routed; `lvsctl failover` moves them"
        ));
    }
    let drain = Drain {
        author: context.author.clone(),
        unix_ms: unix_ms(),
        message: message.clone(),
        for_reboot: false,
    };
    let act =
        format!("drain --director {name}{}{message}", if message.is_empty() { "" } else { ": " });
    fleet
        .propose_for(
            context,
            act,
            Command::DrainDirector { name: name.clone(), drain: Some(drain) },
        )
        .await?;
    Ok(answer)
}
