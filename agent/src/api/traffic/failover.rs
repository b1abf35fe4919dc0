//! `lvsctl failover`: moves a failover set to another director. The leader moves the default set.

use lvsmesh_core::model::{Document, Member, SetName, Vip};
use lvsmesh_proto::internal::v1::AnnounceRequest;
use lvsmesh_proto::v1;
use tokio::time::timeout;
use tonic::Request;

use super::set_failover;
use crate::controllers::vip_handover::{self, Handover, Trigger};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;

pub(crate) async fn failover(
    handover: &Handover,
    request: Request<v1::FailoverRequest>,
) -> Result<v1::FailoverResponse, CallError> {
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    let state = handover.fleet.applied_state();
    let set = set_of_group(state.declared_document(), &message.vip)?;
    if let Some(target) = state.member_by_name(&message.to) {
        check_directors(state.document(), &set, target)?;
        if message.force && !message.audit_only {
            overrule_silence(handover, &set, target).await;
        }
    } else if message.force && message.to.is_empty() {
        return Err(CallError::invalid_field("force", "it needs `to`"));
    }
    if !set.is_default() {
        return set_failover::failover(&handover.fleet, &context, &set, message).await;
    }
    if message.audit_only || message.for_removal {
        // The sender has applied another revision, and does not mean the default set.
        let reason = format!("VIP group {} is not in a named failover set", message.vip);
        return Err(CallError::Field { field: "vip", reason });
    }
    let on_leader = || async {
        tracing::info!(to = message.to, author = context.author, "failover requested");
        let trigger = Trigger::Operator(&context);
        let moved =
            vip_handover::move_vips(handover, &message.to, context.deadline, trigger).await?;
        let document = state.document();
        let is_named = |vip: &&Vip| !vip.failover_set.is_default();
        Ok(v1::FailoverResponse {
            from: moved.from,
            to: moved.to,
            epoch: moved.epoch,
            connections_copied: moved.connections_copied,
            only_leadership: !document.vips.is_empty() && document.groups_in(&set).next().is_none(),
            failover_set: String::new(),
            unmoved_vips: document.held().filter(is_named).map(|vip| vip.name.clone()).collect(),
        })
    };
    handover
        .fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.failover(request).await
        })
        .await
}

/// Tells `target` that the clients of `set` reach it. If that fails, it still ranks lower and the move is refused.
async fn overrule_silence(
    Handover { fleet, observer, .. }: &Handover,
    set: &SetName,
    target: &Member,
) {
    if target.id == fleet.identity.id {
        return observer.evidence.overrule_silence(fleet.applied_state().document(), set);
    }
    let failover_set = set.as_str().to_owned();
    let request = AnnounceRequest { failover_set, has_clients: true, notice: None };
    let _told =
        timeout(fleet.timeouts.answer, fleet.channels.peer_client(target).announce(request)).await;
}

/// Returns the failover set of a VIP group, or the default set if `name` is empty.
fn set_of_group(document: &Document, name: &str) -> Result<SetName, CallError> {
    match document.vips.iter().find(|vip| vip.name == name) {
        None if name.is_empty() => Ok(SetName::DEFAULT),
        None => Err(CallError::NotThere {
            what: format!("VIP group `{name}` not found"),
            hint: "`lvsctl vip status` lists the VIP groups".to_owned(),
        }),
        Some(vip) if vip.trial => Err(CallError::Field {
            field: "vip",
            reason: format!("VIP group {name} is on trial and has no holder"),
        }),
        Some(vip) if vip.is_routed() => Err(CallError::Field {
            field: "vip",
            reason: format!("VIP group {name} is routed and has no holder"),
        }),
        Some(vip) => Ok(vip.failover_set.clone()),
    }
}

/// Refuses a target that the `directors` of a group in `set` leave out.
fn check_directors(document: &Document, set: &SetName, target: &Member) -> Result<(), CallError> {
    let excludes_target =
        |vip: &&Vip| !vip.directors.is_empty() && !vip.directors.contains(&target.name);
    let Some(vip) = document.groups_in(set).find(excludes_target) else { return Ok(()) };
    let directors = vip.directors.join(", ");
    let reason = format!("the `directors` of VIP group {} are {directors}", vip.name);
    Err(CallError::Unfit { name: target.name.clone(), reason })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use lvsmesh_core::model::Attach;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, active_active};

    #[test]
    fn group_selects_its_failover_set() {
        let mut document = active_active::document();
        let sets = ["", "web", "db"].map(|name| set_of_group(&document, name).unwrap().to_string());
        assert_eq!(sets, ["default", "default", "db"]);
        assert_matches!(set_of_group(&document, "bd"), Err(CallError::NotThere { .. }));
        document.vips[0].attach = Attach::Routed;
        assert_matches!(set_of_group(&document, "web"), Err(CallError::Field { .. }));
    }

    #[test]
    fn target_outside_directors_is_refused_by_name() {
        let mut document = active_active::document();
        document.vips[1].directors = vec!["lvs-2".into()];
        let state = TestFleet::with_document(document).state;
        let check = |set: &str, id| {
            check_directors(state.document(), &SetName::new(set), state.member(id).unwrap())
        };
        assert!(check("default", LVS_1).is_ok() && check("db", LVS_2).is_ok());
        assert_eq!(
            check("db", LVS_1).unwrap_err().to_string(),
            "node `lvs-1` cannot hold the VIPs: the `directors` of VIP group db are lvs-2"
        );
    }
}
