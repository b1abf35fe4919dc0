//! `lvsctl drain --director`: moves a director's VIP groups to the other directors.

use lvsmesh_core::command::{Command, Drain};
use lvsmesh_core::failover::FleetView;
use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::routed_vips::{has_other_ready_director, is_last};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::Request;

use crate::api::changes::apply::validate_message_len;
use crate::fleet::calls::call_error::{CallError, require_member};
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::fleet_view::all_set_views;

pub(crate) async fn drain_director(
    fleet: &FleetHandle,
    request: Request<v1::DrainDirectorRequest>,
) -> Result<v1::DrainDirectorResponse, CallError> {
    let context =
        CallContext::for_idempotent_call_by(&request, &request.get_ref().unverified_author);
    let message = request.into_inner();
    validate_message_len(&message.message)?;
    let on_leader = || drain_on_leader(fleet, &message, &context);
    fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.drain_director(request).await
        })
        .await
}

async fn drain_on_leader(
    fleet: &FleetHandle,
    request: &v1::DrainDirectorRequest,
    context: &CallContext,
) -> Result<v1::DrainDirectorResponse, CallError> {
    let v1::DrainDirectorRequest { name, undo, message, .. } = request;
    let state = fleet.applied_state();
    let member = require_member(&state, name)?;
    let groups: Vec<&Vip> =
        state.document().routed().filter(|vip| vip.routed.includes(member)).collect();

    let held_groups = || {
        let document = state.document();
        document
            .held()
            .filter(move |vip| member.is_director() && document.may_hold(&vip.failover_set, member))
    };
    let was_drained = state.routes().drains.contains_key(name);
    let mut response = v1::DrainDirectorResponse {
        changed: Some(was_drained == *undo),
        vips: groups.iter().copied().chain(held_groups()).map(|vip| vip.name.clone()).collect(),
        warnings: Vec::new(),
    };
    if *undo {
        if was_drained {
            let command = Command::DrainDirector { name: name.clone(), drain: None };
            fleet.propose_audited(context, format!("undrain --director {name}"), command).await?;
        }
        return Ok(response);
    }
    if response.vips.is_empty() {
        let hint = if member.is_director() {
            "`lvsctl get vips` shows the `directors` of each group"
        } else {
            "`lvsctl node list` shows the roles; drain a real server without `--director`"
        };
        return Err(CallError::NotThere {
            what: format!("{name} is not a director of any VIP group that can be drained"),
            hint: hint.to_owned(),
        });
    }
    for vip in groups {
        if is_last(&state, vip, member) {
            return Err(CallError::LastDirector { name: name.clone(), group: vip.name.clone() });
        }
        if !has_other_ready_director(&state, vip, member.id) {
            response.warnings.push(format!(
                "no other director of VIP group {} is known to export a ready route; {name} keeps a spare (backup) route until one is",
                vip.name
            ));
        }
    }
    if held_groups().next().is_some() {
        let (voters, reports) = fleet.query_voters().await;
        let views = all_set_views(&state, &voters, &reports);
        response.warnings.extend(missing_substitute_warnings(views, member));
    } else if !member.is_director()
        && fleet.identity.id == member.id
        && !state.document().is_all_routed()
    {
        response.warnings.push(format!(
            "{name} still holds the VIP groups that are not routed; `lvsctl failover` moves them"
        ));
    }
    let drain = Drain {
        author: context.author.clone(),
        unix_ms: unix_ms(),
        message: message.clone(),
        for_reboot: false,
        closed: false,
    };
    let description =
        format!("drain --director {name}{}{message}", if message.is_empty() { "" } else { ": " });
    let command = Command::DrainDirector { name: name.clone(), drain: Some(drain) };
    fleet.propose_audited(context, description, command).await?;
    Ok(response)
}

/// Returns a warning for each failover set that would stay on the drained director.
fn missing_substitute_warnings(views: Vec<FleetView>, drained: &Member) -> Vec<String> {
    let (name, has_named_sets) = (&drained.name, views.len() > 1);
    let warning = |view: FleetView| {
        let vips = if has_named_sets {
            format!("failover set {}", view.set)
        } else {
            "the VIPs".to_owned()
        };
        (!view.groups.is_empty() && !view.has_substitute(drained.id))
            .then(|| format!("no other director is ready; {name} holds {vips} until one is"))
    };
    views.into_iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, active_active};

    #[test]
    fn drain_warns_about_each_set_without_a_substitute() {
        let (state, mut statuses) =
            (TestFleet::with_document(active_active::document()).state, active_active::statuses());
        statuses[0].sets.retain(|set, _| set.is_default());
        let views =
            all_set_views(&state, &[LVS_1, LVS_2].into(), &active_active::responses(statuses));
        let warnings = |id| missing_substitute_warnings(views.clone(), state.member(id).unwrap());
        assert!(warnings(LVS_1).is_empty(), "{:?}", warnings(LVS_1));
        assert_eq!(
            warnings(LVS_2),
            ["no other director is ready; lvs-2 holds failover set db until one is"]
        );
    }
}
