//! Output of `lvsctl doctor`.

use lvsmesh_core::doctor::Severity;
use lvsmesh_proto::v1::{ExamineResponse, Finding};

use super::counted;
use super::node::stall_note;

/// Renders one line per finding, each director's longest recent stall, and a summary line.
pub(crate) fn render_findings(reports: &[ExamineResponse]) -> String {
    let mut text = String::new();
    // List the faults of all nodes before any warning.
    for severity in [Severity::Fault, Severity::Warning, Severity::Note] {
        for ExamineResponse { node, findings, notes, .. } in reports {
            for finding in findings.iter().chain(notes).filter(|it| it.severity == severity.name())
            {
                let Finding { name, severity, what, remedy } = finding;
                let line = format!("{severity}: {node}: {what}; {remedy} [{name}]");
                text += &(super::escape_to_one_line(&line) + "\n");
            }
        }
    }
    for ExamineResponse { node, stall, .. } in reports {
        text.extend(stall.as_ref().map(|stall| stall_note(node, stall)));
    }
    text + &summary_line(reports)
}

fn summary_line(reports: &[ExamineResponse]) -> String {
    let subject = match reports {
        [only_report] => only_report.node.clone(),
        several => format!("{} nodes", several.len()),
    };
    let count_findings = |severity: Severity| {
        let findings = reports.iter().flat_map(|report| &report.findings);
        findings.filter(|finding| finding.severity == severity.name()).count()
    };
    let counts = [
        (count_findings(Severity::Fault), "fault"),
        (count_findings(Severity::Warning), "warning"),
    ];
    let nonzero = counts.into_iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = nonzero.map(|(count, noun)| counted(count, noun)).collect();
    match counts.is_empty() {
        true => format!("{subject}: healthy\n"),
        false => format!("{subject}: {}\n", counts.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_stays_on_one_line() {
        let findings =
            vec![Finding { severity: "fault".into(), what: "a\nb".into(), ..Finding::default() }];
        let text = render_findings(&[ExamineResponse { findings, ..ExamineResponse::default() }]);
        assert_eq!(text.lines().count(), 2, "{text}");
    }

    fn node_report(node: &str, findings: &[(&str, &str)]) -> ExamineResponse {
        let finding = |(severity, name): &(&str, &str)| Finding {
            name: (*name).to_owned(),
            severity: (*severity).to_owned(),
            what: format!("{name} is wrong"),
            remedy: "put it right".to_owned(),
        };
        let findings = findings.iter().map(finding).collect();
        ExamineResponse { node: node.to_owned(), findings, ..ExamineResponse::default() }
    }

    #[test]
    fn faults_precede_warnings_and_summary_counts_both() {
        let reports = [
            node_report("lvs-1", &[("warning", "clock")]),
            node_report("lvs-2", &[("fault", "port"), ("warning", "fsync")]),
            node_report("rs-1", &[]),
        ];
        insta::assert_snapshot!(render_findings(&reports), @r"
        fault: lvs-2: port is wrong; put it right [port]
        warning: lvs-1: clock is wrong; put it right [clock]
        warning: lvs-2: fsync is wrong; put it right [fsync]
        3 nodes: 1 fault, 2 warnings
        ");
        assert_eq!(render_findings(&reports[2..]), "rs-1: healthy\n");
        assert_eq!(
            render_findings(&[node_report("a", &[]), node_report("b", &[])]),
            "2 nodes: healthy\n"
        );
    }
}
