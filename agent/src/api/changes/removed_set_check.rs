//! Refuses to remove a failover set if that would take other VIPs down. A tracked item that names an unknown set counts
//! for all sets, so a mandatory one that fails would then exclude its director from all of them.

use std::collections::BTreeMap;

use lvsmesh_core::document::Fault;
use lvsmesh_core::membership;
use lvsmesh_core::model::{Document, Member, NodeId, Vip};
use lvsmesh_core::state::State;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::fleet_view::set_view;
use crate::fleet::reports::node_status::{NodeResponses, successful_responses};

pub(crate) async fn check(fleet: &FleetHandle, document: &Document) -> Result<(), CallError> {
    let state = fleet.applied_state();
    let remaining = document.failover_sets();
    if state.document().failover_sets().iter().all(|set| remaining.contains(set)) {
        return Ok(());
    }
    let fault = find_fault(&state, &fleet.query_directors().await, document);
    fault.map_or(Ok(()), |fault| Err(CallError::invalid_document(&[fault])))
}

/// Returns a fault for the first existing group from which items would exclude all directors that can serve it now.
fn find_fault(state: &State, responses: &NodeResponses, document: &Document) -> Option<Fault> {
    let remaining: Vec<String> = document.failover_sets().iter().map(ToString::to_string).collect();
    let mut widened = BTreeMap::new();
    for (id, response) in successful_responses(responses) {
        for item in &response.excluding_items {
            let removed = item.sets.iter().find(|set| !remaining.contains(set));
            widened.extend(removed.map(|set| (id, (&item.name, set))));
        }
    }
    widened.first_key_value()?;
    let voters = membership::voters(state.members());
    let fault = |vip: &Vip| {
        let current = state.document().vips.iter().find(|it| it.name == vip.name)?;
        let view = set_view(state, &voters, &current.failover_set, responses);
        let eligible: Vec<NodeId> = view.ranked().into_iter().map(|(id, _)| id).collect();
        let mut excluded = None;
        for (id, _) in successful_responses(responses) {
            let can_serve = |director: &&Member| match current.is_routed() {
                true => current.routed.includes(director),
                false => eligible.contains(&id),
            };
            if let Some(director) = state.member(id).filter(can_serve) {
                excluded = Some((director, widened.get(&id)?));
            }
        }
        let (director, (item, set)) = excluded?;
        Some(Fault {
            path: "vips".to_owned(),
            message: format!(
                "removing failover set `{set}` would take VIP group {} down: the mandatory tracked item `{item}` fails on \
                 {}, and would then count for all sets",
                vip.name, director.name
            ),
            hint: Some(
                "first remove the item from agent.toml on each director, and reload the agents"
                    .to_owned(),
            ),
        })
    };
    document.vips.iter().find_map(fault)
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::internal::v1::ExcludingItem;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set};
    use crate::fleet::reports::member_report::MemberReport;
    use lvsmesh_core::model::SetName;
    use lvsmesh_core::node_fault::NodeFault;

    #[test]
    fn set_cannot_be_removed_while_its_item_would_exclude_all_directors() {
        let state = TestFleet::with_document(document_with_named_set()).state;
        let mut without_db = document_with_named_set();
        without_db.vips.retain(|vip| vip.failover_set.is_default());
        let message = |first: &MemberReport, second: &MemberReport| {
            let responses = [(LVS_1, Ok(first.clone())), (LVS_2, Ok(second.clone()))].into();
            find_fault(&state, &responses, &without_db).map(|fault| fault.message)
        };
        let healthy = MemberReport::default();
        let item = ExcludingItem { name: "mysqld".into(), sets: vec!["db".into()] };
        let failing = MemberReport { excluding_items: vec![item], ..healthy.clone() };
        let stopped = |mut report: MemberReport| {
            report.set_mut(&SetName::DEFAULT).state.ineligible = Some(NodeFault::default());
            report
        };
        let ineligible = stopped(failing.clone());
        for second in [&failing, &stopped(healthy.clone())] {
            let refusal = message(&failing, second).unwrap();
            assert!(refusal.contains("set `db`") && refusal.contains("item `mysqld`"), "{refusal}");
        }
        assert_eq!(message(&failing, &healthy), None, "one director remains");
        assert_eq!(message(&ineligible, &ineligible), None, "the other group is down already");
    }
}
