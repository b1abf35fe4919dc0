//! Tracked items that should pass on one director only, such as the check for a database's primary.

use std::collections::BTreeSet;

use lvsmesh_core::model::SetName;
use lvsmesh_proto::internal::status::{Severity, TrackResult};
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::Problem;
use super::summary::join_names;

/// The results of an exclusive item on the reachable directors of one failover set.
struct ItemInSet<'a> {
    name: &'a str,
    passing_on: Vec<String>,
    fails_on_holder: bool,
}

impl ItemInSet<'_> {
    const fn is_as_intended(&self) -> bool {
        self.passing_on.len() == 1 && !self.fails_on_holder
    }
}

/// Adds a problem for each exclusive item that passes on several directors. Turns the problems that follow from an item
/// into notes if it passes on one director and fails only on standbys.
pub(super) fn judge(problems: &mut Vec<Problem>, evidence: Evidence<'_>) {
    let sets = evidence.state.document().failover_sets();
    let items: Vec<_> = sets.into_iter().flat_map(|set| items_in_set(&evidence, set)).collect();
    if items.is_empty() {
        return;
    }
    for problem in problems.iter_mut() {
        let Some(name) = evidence.failing_item(problem) else { continue };
        let mut in_each_set = items.iter().filter(|item| item.name == name).peekable();
        if in_each_set.peek().is_some() && in_each_set.all(ItemInSet::is_as_intended) {
            problem.severity = Severity::Note;
        }
    }
    for ItemInSet { name, passing_on, .. } in items.iter().filter(|it| it.passing_on.len() > 1) {
        let line = format!(
            "tracked item {name} passes on {}, but should pass on one director only",
            join_names(passing_on)
        );
        problems.push(Problem::trouble("lvsctl events", line));
    }
}

/// Returns the items that any director of `set` declares as exclusive.
fn items_in_set<'a>(evidence: &'a Evidence<'_>, set: &SetName) -> Vec<ItemInSet<'a>> {
    let directors = evidence.directors(set);
    let names: BTreeSet<&str> = directors
        .iter()
        .flat_map(|(_, response)| &response.exclusive_items)
        .filter(|item| item.sets.is_empty() || item.sets.contains(&set.to_string()))
        .map(|item| item.name.as_str())
        .collect();
    let item_in_set = |name: &'a str| {
        let result = |node: &v1::NodeStatus| {
            node.tracked.iter().find(|item| item.name == name).and_then(v1::TrackedItem::outcome)
        };
        let passing =
            directors.iter().filter(|(node, _)| result(node) == Some(TrackResult::Passing));
        let fails_on_holder = directors.iter().any(|(node, response)| {
            response.holds(set) && result(node) == Some(TrackResult::Failing)
        });
        let passing_on = passing.map(|(node, _)| node.name.clone()).collect();
        ItemInSet { name, passing_on, fails_on_holder }
    };
    names.into_iter().map(item_in_set).collect()
}
