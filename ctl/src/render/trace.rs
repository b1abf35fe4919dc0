//! Output of `lvsctl trace`: the timeline of a change.

use lvsmesh_proto::v1::{TraceResponse, TraceStep, TracedNode};

use super::Align::{Left, Right};
use super::{format_columns, time};

/// Renders one row per step, indented below its parent, then notes on missing nodes and clock offsets.
pub(crate) fn render_trace(trace: &TraceResponse) -> String {
    let TraceResponse { revision, trace_id, begun_unix_us, steps, nodes } = trace;
    let mut text =
        format!("revision {revision}  {}  trace {trace_id}\n", time(begun_unix_us / 1000));
    let row = |step: &TraceStep| {
        let what = "  ".repeat(usize::try_from(step.depth).unwrap_or(0)) + &describe_step(step);
        [format_ms(step.begun_us), format_ms(step.took_us), step.node.clone(), what]
    };
    let rows: Vec<[String; 4]> = steps.iter().map(row).collect();
    let headings = [("AT MS", Right), ("TOOK MS", Right), ("NODE", Left), ("WHAT", Left)];
    text += &format_columns(headings, &rows);
    let notes: String = nodes.iter().filter_map(node_note).collect();
    if !notes.is_empty() {
        text += &format!("\n{notes}");
    }
    text
}

fn describe_step(step: &TraceStep) -> String {
    let TraceStep { name, what: description, error, .. } = step;
    let description =
        if description.is_empty() { name.clone() } else { format!("{name}: {description}") };
    if error.is_empty() { description } else { format!("{description}; failed: {error}") }
}

fn node_note(node: &TracedNode) -> Option<String> {
    let TracedNode { node, fault, clock_ahead_us, clock_error_us } = node;
    if !fault.is_empty() {
        return Some(format!("{node} is missing: {fault}\n"));
    }
    let difference = clock_ahead_us.unsigned_abs();
    let direction = if *clock_ahead_us > 0 { "ahead" } else { "behind" };
    (difference > *clock_error_us).then(|| {
        let (offset, error) = (format_ms(difference), format_ms(*clock_error_us));
        format!(
            "{node}'s clock is {offset} ms {direction} (± {error} ms); its times are adjusted\n"
        )
    })
}

/// Formats microseconds as milliseconds with one decimal, such as `12.3`.
fn format_ms(us: u64) -> String {
    let tenths = us.saturating_add(50) / 100;
    format!("{}.{}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_indents_child_steps_and_lists_missing_nodes() {
        let step = |depth, node: &str, name: &str, what: &str, begun_us, took_us| TraceStep {
            depth,
            node: node.into(),
            name: name.into(),
            what: what.into(),
            error: String::new(),
            begun_us,
            took_us,
        };
        let mut failed =
            step(3, "lvs-2", "kernel.perform", "add service tcp 192.0.2.1:80", 9040, 80);
        failed.error = "no such scheduler".into();
        let node = |name: &str, fault: &str, clock_ahead_us, clock_error_us| TracedNode {
            node: name.into(),
            fault: fault.into(),
            clock_ahead_us,
            clock_error_us,
        };
        let trace = TraceResponse {
            revision: 12,
            trace_id: "4bf92f3577b34da6a3ce929d0e0e4736".into(),
            begun_unix_us: 1_772_366_400_000_000,
            steps: vec![
                step(0, "lvs-1", "api.apply", "", 0, 14_200),
                step(1, "lvs-1", "raft.propose", "", 300, 12_949),
                step(2, "lvs-2", "raft.apply", "entry 9 of term 2", 8100, 30),
                failed,
            ],
            nodes: vec![
                node("lvs-1", "", 0, 0),
                node("lvs-2", "", -3100, 200),
                node("rs-1", "request timed out", 0, 0),
            ],
        };
        insta::assert_snapshot!(render_trace(&trace), @r"
        revision 12  2026-03-01T12:00:00Z  trace 4bf92f3577b34da6a3ce929d0e0e4736
        AT MS  TOOK MS  NODE   WHAT
          0.0     14.2  lvs-1  api.apply
          0.3     12.9  lvs-1    raft.propose
          8.1      0.0  lvs-2      raft.apply: entry 9 of term 2
          9.0      0.1  lvs-2        kernel.perform: add service tcp 192.0.2.1:80; failed: no such scheduler

        lvs-2's clock is 3.1 ms behind (± 0.2 ms); its times are adjusted
        rs-1 is missing: request timed out
        ");
    }
}
