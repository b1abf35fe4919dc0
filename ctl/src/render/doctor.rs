//! What is wrong with machines.

use lvsmesh_core::doctor::Severity;
use lvsmesh_proto::v1::{ExamineResponse, Finding};

/// One line for each thing that is wrong, and one that counts them.
pub(crate) fn table(answers: &[ExamineResponse]) -> String {
    let mut text = String::new();
    // A fault of the last node comes before a warning of the first.
    for severity in [Severity::Fault, Severity::Warning] {
        for ExamineResponse { node, findings } in answers {
            for found in findings.iter().filter(|found| found.severity == severity.name()) {
                let Finding { name, severity, what, remedy } = found;
                text += &format!("{severity}: {node}: {what}; {remedy} [{name}]\n");
            }
        }
    }
    text + &count(answers)
}

fn count(answers: &[ExamineResponse]) -> String {
    let who = match answers {
        [one] => one.node.clone(),
        several => format!("{} nodes", several.len()),
    };
    let found = |severity: Severity| {
        let findings = answers.iter().flat_map(|answer| &answer.findings);
        findings.filter(|found| found.severity == severity.name()).count()
    };
    let plural = |count: usize, what: &str| match count {
        0 => None,
        1 => Some(format!("1 {what}")),
        count => Some(format!("{count} {what}s")),
    };
    let counted =
        [plural(found(Severity::Fault), "fault"), plural(found(Severity::Warning), "warning")];
    let counted: Vec<String> = counted.into_iter().flatten().collect();
    match counted.is_empty() {
        true => format!("{who}: healthy\n"),
        false => format!("{who}: {}\n", counted.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(node: &str, findings: &[(&str, &str)]) -> ExamineResponse {
        let finding = |(severity, name): &(&str, &str)| Finding {
            name: (*name).to_owned(),
            severity: (*severity).to_owned(),
            what: format!("{name} is wrong"),
            remedy: "put it right".to_owned(),
        };
        ExamineResponse { node: node.to_owned(), findings: findings.iter().map(finding).collect() }
    }

    #[test]
    fn faults_come_first_and_the_last_line_counts() {
        let answers = [
            answer("lvs-1", &[("warning", "clock")]),
            answer("lvs-2", &[("fault", "port"), ("warning", "fsync")]),
            answer("rs-1", &[]),
        ];
        insta::assert_snapshot!(table(&answers), @r"
        fault: lvs-2: port is wrong; put it right [port]
        warning: lvs-1: clock is wrong; put it right [clock]
        warning: lvs-2: fsync is wrong; put it right [fsync]
        3 nodes: 1 fault, 2 warnings
        ");
        assert_eq!(table(&answers[2..]), "rs-1: healthy\n");
        assert_eq!(table(&[answer("a", &[]), answer("b", &[])]), "2 nodes: healthy\n");
    }
}
