//! Finds directors whose `agent.toml` differs from that of the others in their failover set, as after a replacement.
//!
//! A difference may be intended, so each is only a note.

use std::collections::BTreeMap;

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::model::SetName;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;

use super::node_status::{NodeResponses, successful_responses};

/// The reachable directors of one failover set, by name.
type Directors<'a> = BTreeMap<&'a str, &'a SelfResponse>;

pub(crate) fn director_differences(state: &State, responses: &NodeResponses) -> Vec<Finding> {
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
        for note in
            tracking_note(&directors, set, &scope).into_iter().chain(profile_note(&directors))
        {
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
    }
    notes
}

fn tracking_note(directors: &Directors<'_>, set: &SetName, scope: &str) -> Option<Finding> {
    let tracks = |name: &&str| {
        let response = directors[name];
        response.status.as_ref().is_some_and(|status| !status.tracked.is_empty())
            && !response.untracked_sets.contains(&set.to_string())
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

fn profile_note(directors: &Directors<'_>) -> Option<Finding> {
    let mut by_profile = BTreeMap::<&str, Vec<&str>>::new();
    for (name, response) in directors.iter().filter(|(_, it)| !it.timing_profile.is_empty()) {
        by_profile.entry(&response.timing_profile).or_default().push(name);
    }
    let groups: Vec<String> = by_profile
        .iter()
        .map(|(profile, names)| format!("{profile} on {}", names.join(", ")))
        .collect();
    (groups.len() > 1).then(|| {
        Finding::note(
            Check::Configuration,
            format!("the directors' timing profiles differ: {}", groups.join("; ")),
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
        let tracking = SelfResponse {
            status: Some(NodeStatus {
                tracked: vec![TrackedItem::default()],
                ..NodeStatus::default()
            }),
            untracked_sets: vec!["db".to_owned()],
            timing_profile: "relaxed".to_owned(),
            ..SelfResponse::default()
        };
        let older = SelfResponse::default();
        let directors = Directors::from([("lvs-1", &tracking), ("lvs-2", &older)]);
        let note = tracking_note(&directors, &SetName::DEFAULT, "").unwrap();
        assert!(note.what.starts_with("nothing is tracked on lvs-2, unlike on lvs-1"), "{note}");
        assert_eq!(tracking_note(&directors, &SetName::new("db"), ""), None);
        assert_eq!(profile_note(&directors), None);
    }
}
