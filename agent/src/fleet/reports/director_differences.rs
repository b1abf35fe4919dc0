//! Finds directors and voters whose `agent.toml` differs from that of the others, as after a replacement.
//!
//! A difference may be intended, so each is only a note.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::state::State;

use super::node_status::{NodeResponses, successful_responses};
use crate::fleet::reports::member_report::MemberReport;

/// The reachable directors of one failover set, by name.
type Directors<'a> = BTreeMap<&'a str, &'a MemberReport>;

pub(crate) fn director_differences(
    state: &State,
    voters: &BTreeSet<NodeId>,
    responses: &NodeResponses,
) -> Vec<Finding> {
    let document = state.document();
    let mut notes = Vec::new();
    for set in document.failover_sets() {
        let directors: Directors<'_> = successful_responses(responses)
            .filter_map(|(id, response)| {
                let member = state.member(id).filter(|it| document.may_hold(set, it))?;
                Some((member.name.as_str(), response))
            })
            .collect();
        let scope = if document.has_named_sets() {
            format!(" for failover set {set}")
        } else {
            String::new()
        };
        notes.extend(tracking_note(&directors, set, &scope));
    }
    let voting = successful_responses(responses).filter(|(id, _)| voters.contains(id));
    notes.extend(timing_note(
        voting.filter_map(|(id, response)| Some((state.member(id)?.name.as_str(), response))),
    ));
    notes
}

fn tracking_note(directors: &Directors<'_>, set: &SetName, scope: &str) -> Option<Finding> {
    let tracks = |name: &&str| {
        let response = directors[name];
        !response.status.tracked.is_empty() && !response.set(set).is_some_and(|it| it.is_untracked)
    };
    let (tracking, others): (Vec<&str>, Vec<&str>) = directors.keys().copied().partition(tracks);
    let model = tracking.first().filter(|_| !others.is_empty())?;
    let others = others.join(", ");
    Some(Finding::note(
        Check::Tracking,
        format!(
            "nothing is tracked on {others}{scope}, unlike on {model}, so a failed program there moves no VIP"
        ),
        format!(
            "unless that is intended, copy the `[track]` sections from agent.toml on {model}, and reload the agent"
        ),
    ))
}

fn timing_note<'a>(
    voters: impl IntoIterator<Item = (&'a str, &'a MemberReport)>,
) -> Option<Finding> {
    let mut by_profile = BTreeMap::<&str, Vec<&str>>::new();
    for (name, response) in voters.into_iter().filter(|(_, it)| !it.timing_profile.is_empty()) {
        by_profile.entry(&response.timing_profile).or_default().push(name);
    }
    let groups: Vec<String> = by_profile
        .iter()
        .map(|(profile, names)| format!("{profile} on {}", names.join(", ")))
        .collect();
    (groups.len() > 1).then(|| {
        Finding::note(
            Check::Configuration,
            format!("the voters' timing profiles differ: {}", groups.join("; ")),
            "set the same `profile` under an uncommented `[beat]` in agent.toml, and restart the changed agents",
        )
    })
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::v1::{NodeStatus, TrackedItem};

    use super::*;

    #[test]
    fn item_of_another_set_and_profile_of_an_older_agent_are_no_difference() {
        let mut tracking = MemberReport {
            status: NodeStatus { tracked: vec![TrackedItem::default()], ..NodeStatus::default() },
            timing_profile: "relaxed".to_owned(),
            ..MemberReport::default()
        };
        tracking.set_mut(&SetName::new("db")).is_untracked = true;
        let older = MemberReport::default();
        let directors = Directors::from([("lvs-1", &tracking), ("lvs-2", &older)]);
        let note = tracking_note(&directors, &SetName::DEFAULT, "").unwrap();
        assert!(note.what.starts_with("nothing is tracked on lvs-2, unlike on lvs-1"), "{note}");
        assert_eq!(tracking_note(&directors, &SetName::new("db"), ""), None);
        assert_eq!(timing_note(directors), None);
    }

    #[test]
    fn voters_are_named_by_their_timing() {
        let [wan, fast] = ["wan", "fast"]
            .map(|name| MemberReport { timing_profile: name.into(), ..MemberReport::default() });
        let note = timing_note([("lvs-1", &wan), ("lvs-2", &wan), ("rs-1", &fast)]).unwrap();
        assert!(note.what.ends_with("differ: fast on rs-1; wan on lvs-1, lvs-2"), "{note}");
    }
}
