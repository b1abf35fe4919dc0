//! Makes sure that `lvsctl doctor` has a finding wherever `lvsctl status` names it as the next step.

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

const REMEDY: &str = "see `lvsctl events` and `journalctl -u lvs-agent`";

/// Adds the concerns that lead to a report in which no finding can be about them. `has_all_nodes` is set for `--all`.
pub(super) fn add_unexplained(
    reports: &mut [v1::ExamineResponse],
    status: &v1::StatusResponse,
    has_all_nodes: bool,
) {
    let explains_fleet = !has_all_nodes || reports.iter().any(may_explain_status);
    for report in reports.iter_mut().filter(|it| !may_explain_status(it)) {
        let own_command = format!("lvsctl doctor {}", report.node);
        let speaks_for_fleet = !explains_fleet && report.node == status.answered_by;
        let leads_here = |concern: &&v1::Concern| {
            concern.command == own_command
                || (speaks_for_fleet && concern.command == "lvsctl doctor --all")
        };
        let had_notes = !report.notes.is_empty();
        for concern in status.concerns.iter().filter(leads_here) {
            if concern.weight != Severity::Note.name() {
                report
                    .findings
                    .push((&Finding::warning(Check::Status, &concern.what, REMEDY)).into());
            } else if !had_notes {
                report.notes.push((&Finding::note(Check::Status, &concern.what, REMEDY)).into());
            }
        }
    }
}

/// Findings word a problem differently from the status, so any that can be about the same one counts.
fn may_explain_status(report: &v1::ExamineResponse) -> bool {
    let is_doctor_only =
        |name: &str| Check::ALL.iter().any(|it| it.is_doctor_only() && it.name() == name);
    report.findings.iter().any(|finding| !is_doctor_only(&finding.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the added findings of lvs-1, which has a finding of `check`.
    fn added(check: Option<Check>, weight: Severity, command: &str) -> Vec<String> {
        let concern = v1::Concern {
            weight: weight.name().to_owned(),
            what: "its lease has expired".to_owned(),
            command: command.to_owned(),
        };
        let status = v1::StatusResponse {
            answered_by: "lvs-1".into(),
            concerns: vec![concern],
            ..Default::default()
        };
        let findings = Vec::from_iter(check.map(|it| (&Finding::warning(it, "a", "b")).into()));
        let mut reports =
            [v1::ExamineResponse { node: "lvs-1".into(), findings, ..Default::default() }];
        add_unexplained(&mut reports, &status, true);
        reports[0]
            .findings
            .iter()
            .filter(|it| it.name == "status")
            .map(|it| it.what.clone())
            .collect()
    }

    #[test]
    fn concern_that_leads_to_a_healthy_report_becomes_its_finding() {
        for (check, weight, command, is_added) in [
            (None, Severity::Trouble, "lvsctl doctor lvs-1", true),
            (None, Severity::Trouble, "lvsctl doctor --all", true),
            (Some(Check::Fsync), Severity::Outage, "lvsctl doctor lvs-1", true),
            (Some(Check::Kernel), Severity::Trouble, "lvsctl doctor lvs-1", false),
            (None, Severity::Note, "lvsctl doctor lvs-1", false),
            (None, Severity::Trouble, "lvsctl doctor lvs-10", false),
            (None, Severity::Trouble, "lvsctl explain web", false),
        ] {
            let expected = Vec::from_iter(is_added.then_some("its lease has expired"));
            assert_eq!(added(check, weight, command), expected, "{check:?} {command}");
        }
    }
}
