//! Makes sure that `lvsctl doctor` has a finding wherever `lvsctl status` names it as the next step.

use lvsmesh_core::doctor::{self, Check, Finding};
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

const REMEDY: &str = "see `lvsctl events` and `journalctl -u lvs-agent`";

/// Adds the concerns that lead to a report in which no finding can be about them. `has_all_nodes` is set for `--all`.
pub(super) fn add_unexplained(
    reports: &mut [v1::ExamineResponse],
    status: &v1::StatusResponse,
    has_all_nodes: bool,
) {
    let findings = || reports.iter().flat_map(|it| &it.findings);
    let is_about_fleet =
        |it: &v1::Finding| it.name == Check::Redundancy.name() || may_reword_status(it);
    let explains_fleet = !has_all_nodes || findings().any(is_about_fleet);
    for report in reports.iter_mut().filter(|it| !it.findings.iter().any(may_reword_status)) {
        let own_command = format!("lvsctl doctor {}", report.node);
        let speaks_for_fleet = !explains_fleet && report.node == status.answered_by;
        let leads_here = |concern: &&v1::Concern| {
            concern.command == own_command
                || (speaks_for_fleet && concern.command == "lvsctl doctor --all")
        };
        let had_notes = !report.notes.is_empty();
        for concern in status.concerns.iter().filter(leads_here) {
            if report.findings.iter().any(|it| concern.what.ends_with(&it.what)) {
                continue;
            }
            let what = concern.what.trim_prefix(format!("{}: ", report.node).as_str());
            if concern.weight != Severity::Note.name() {
                let warning = Finding::warning(Check::Status, what, REMEDY);
                report.findings.push((&warning).into());
            } else if !had_notes {
                report.notes.push((&Finding::note(Check::Status, what, REMEDY)).into());
            }
        }
    }
}

/// Whether the finding can describe one of the status's problems in its own words.
fn may_reword_status(finding: &v1::Finding) -> bool {
    let is_doctor_only =
        Check::ALL.iter().any(|it| it.is_doctor_only() && it.name() == finding.name);
    !is_doctor_only || finding.severity == doctor::Severity::Fault.name()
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
        let findings =
            Vec::from_iter(check.map(|it| (&Finding::warning(it, "a risk", "a remedy")).into()));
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
            (Some(Check::Membership), Severity::Trouble, "lvsctl doctor lvs-1", true),
            (Some(Check::Redundancy), Severity::Trouble, "lvsctl doctor --all", false),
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
