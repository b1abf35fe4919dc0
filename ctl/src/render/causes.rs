//! The agent's summary: whether clients are served, and each cause of trouble.

use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1::{Cause, Summary};

use super::escape_to_one_line;

/// Renders the state and the headline, such as `SERVING: lvs-1 serves www (192.0.2.100)`.
pub(super) fn headline(summary: &Summary) -> String {
    escape_to_one_line(&format!("{}: {}", summary.state.to_uppercase(), summary.headline)) + "\n"
}

/// Renders each cause with its consequences and the next step. Empty if there is no cause.
pub(super) fn cause_list<'a>(causes: impl IntoIterator<Item = &'a Cause>) -> String {
    let lines = causes.into_iter().flat_map(cause_lines);
    let text: String = lines.map(|line| format!("  {}\n", escape_to_one_line(&line))).collect();
    if text.is_empty() { text } else { format!("WARNINGS\n{text}") }
}

fn cause_lines(cause: &Cause) -> Vec<String> {
    let label = match cause.severity() {
        Some(Severity::Outage) => "outage: ",
        Some(Severity::Note) => "note: ",
        Some(Severity::Trouble) | None => "",
    };
    let mut lines = vec![format!("{label}{}", cause.what)];
    lines.extend(cause.consequences.iter().map(|consequence| format!("  - {consequence}")));
    let steps = [&cause.next_step, &cause.command].into_iter().filter(|step| !step.is_empty());
    lines.extend(steps.zip(["next:", "see: "]).map(|(step, label)| format!("  {label} {step}")));
    lines
}
