//! The reason for a failover whose previous holder reports no fault, because it has recovered or has left the fleet.

use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::state::State;

/// Returns what is known of every move of `set` to node `to`. Empty if the set had no other holder before.
pub(crate) fn last_reason(state: &State, set: &SetName, to: NodeId) -> String {
    let name = state.events().reported_state().last_holder(set);
    match state.member_by_name(name) {
        None if name.is_empty() => String::new(),
        None => format!("{name} is no longer a member"),
        Some(previous) if previous.id == to => String::new(),
        Some(_) => format!("the heartbeats of {name} stopped"),
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::Command;
    use lvsmesh_core::events::Fact;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document_with_named_set};

    #[test]
    fn every_move_from_another_holder_has_a_reason() {
        let named = SetName::new("db");
        for (set, held) in [
            (SetName::DEFAULT, Fact::Holds { node: LVS_2, why: String::new() }),
            (named.clone(), Fact::HoldsSet { set: named, node: LVS_2, why: String::new() }),
        ] {
            let mut fleet = TestFleet::with_document(document_with_named_set());
            assert_eq!(last_reason(&fleet.state, &set, LVS_2), "", "the first holder");
            fleet.apply_command(Command::Observed(vec![held]));
            assert_eq!(last_reason(&fleet.state, &set, LVS_2), "", "the same holder");
            assert_eq!(last_reason(&fleet.state, &set, LVS_1), "the heartbeats of lvs-2 stopped");
            fleet.apply_command(Command::Remove { name: "lvs-2".into(), vacates: true });
            assert_eq!(last_reason(&fleet.state, &set, LVS_1), "lvs-2 is no longer a member");
        }
    }
}
