//! Says for each standby whether it has the holder's connections.

use lvsmesh_core::model::NodeId;
use lvsmesh_proto::internal::status::{CopyState, Severity};
use lvsmesh_proto::internal::v1::StandbyCopy;
use lvsmesh_proto::v1;

use super::problems::{Problem, Topic};
use crate::fleet::reports::node_status::{NodeResponses, successful_responses};

/// For this long after its start, a standby that the holder has not reached yet counts as catching up.
const STARTUP_MS: u64 = 20_000;

/// One holder's report on a standby that has responded.
struct Report<'a> {
    holder: NodeId,
    standby: NodeId,
    state: CopyState,
    reason: &'a str,
    is_lasting: bool,
}

fn copies(responses: &NodeResponses) -> impl Iterator<Item = Report<'_>> {
    let reports = successful_responses(responses)
        .flat_map(|(holder, report)| report.standby_copies.iter().map(move |it| (holder, it)));
    reports.filter_map(|(holder, StandbyCopy { node, state, reason, is_lasting })| {
        let standby = NodeId(*node);
        let own = responses.get(&standby)?.as_ref().ok()?;
        let has_just_started = own.unix_ms.saturating_sub(own.status.started_unix_ms) < STARTUP_MS;
        let state = CopyState::named(state)?;
        Some(if state == CopyState::Incomplete && has_just_started {
            Report { holder, standby, state: CopyState::Copying, reason: "", is_lasting: false }
        } else {
            Report { holder, standby, state, reason, is_lasting: *is_lasting }
        })
    })
}

/// Sets `connections` of each standby, to its worst state if there are several holders. A holder cannot be stopped
/// while a copy to a standby makes progress.
pub(super) fn set_states(nodes: &mut [v1::NodeStatus], responses: &NodeResponses) {
    for copy in copies(responses) {
        let Some(standby) = nodes.iter_mut().find(|it| it.id == copy.standby.0) else { continue };
        if standby.copy_state().is_none_or(|state| state <= copy.state) {
            let (state, reason) = (copy.state.name().to_owned(), copy.reason.to_owned());
            standby.connections = Some(v1::ConnectionCopy { state, reason });
        }
        let name = standby.name.clone();
        let Some(holder) = nodes.iter_mut().find(|it| it.id == copy.holder.0) else { continue };
        if copy.state == CopyState::Copying && holder.stop_outage().is_empty() {
            holder.stop_outage = Some(format!("{name} is still receiving the open connections"));
        }
    }
}

/// Adds a warning for each standby that stays incomplete, and a note for each other that lacks connections.
pub(super) fn add_problems(
    problems: &mut Vec<Problem>,
    nodes: &[v1::NodeStatus],
    responses: &NodeResponses,
) {
    let name_of =
        |id: NodeId| nodes.iter().find(|it| it.id == id.0).map_or("", |it| it.name.as_str());
    for Report { holder, standby, state, reason, is_lasting } in copies(responses) {
        let (holder, standby) = (name_of(holder), name_of(standby));
        let note = |line: String| Problem::note("lvsctl status -o wide", line).about(Topic::Advice);
        problems.extend(match state {
            CopyState::Complete => (!reason.is_empty())
                .then(|| note(format!("{standby} has the connections of {holder}, but {reason}"))),
            CopyState::Copying => is_lasting
                .then(|| note(format!("{standby} is still receiving the connections of {holder}"))),
            CopyState::Unavailable => Some(note(format!(
                "{standby} gets no copy of the connections of {holder}: {reason}"
            ))),
            CopyState::Incomplete => is_lasting.then(|| {
                let line = format!(
                    "{standby} lacks connections of {holder}, which a failover may break: {reason}"
                );
                Problem::of_node(Severity::Trouble, standby, line)
            }),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::reports::member_report::MemberReport;

    /// Returns the state of `lvs-2`, whether `lvs-1` can be stopped, and the severities of the problems.
    fn judge(
        state: CopyState,
        is_lasting: bool,
        uptime_ms: u64,
    ) -> (CopyState, bool, Vec<Severity>) {
        let reason = if state == CopyState::Complete { "" } else { "why" }.to_owned();
        let copy = StandbyCopy { node: 2, state: state.name().to_owned(), reason, is_lasting };
        let holder = MemberReport { standby_copies: vec![copy], ..MemberReport::default() };
        let standby = MemberReport { unix_ms: uptime_ms, ..MemberReport::default() };
        let responses: NodeResponses = [(NodeId(1), Ok(holder)), (NodeId(2), Ok(standby))].into();
        let mut nodes =
            [1, 2].map(|id| v1::NodeStatus { id, name: format!("lvs-{id}"), ..Default::default() });
        set_states(&mut nodes, &responses);
        let mut problems = Vec::new();
        add_problems(&mut problems, &nodes, &responses);
        let severities = problems.iter().map(|it| it.severity).collect();
        (nodes[1].copy_state().unwrap(), nodes[0].stop_outage().is_empty(), severities)
    }

    #[test]
    fn only_a_copy_in_progress_blocks_a_stop_and_only_a_lasting_failure_is_a_warning() {
        use CopyState::{Complete, Copying, Incomplete, Unavailable};
        assert_eq!(judge(Complete, false, 60_000), (Complete, true, vec![]));
        assert_eq!(judge(Copying, false, 60_000), (Copying, false, vec![]));
        assert_eq!(judge(Copying, true, 60_000), (Copying, false, vec![Severity::Note]));
        assert_eq!(judge(Unavailable, true, 60_000), (Unavailable, true, vec![Severity::Note]));
        assert_eq!(judge(Incomplete, false, 60_000), (Incomplete, true, vec![]));
        assert_eq!(judge(Incomplete, true, 60_000), (Incomplete, true, vec![Severity::Trouble]));
        assert_eq!(judge(Incomplete, true, 1000), (Copying, false, vec![]), "it has just started");
    }
}
