//! Output of `lvsctl plan`: a document's effect on the fleet.

use std::path::Path;

use lvsmesh_common::shell;
use lvsmesh_core::document::{Change, Effect};
use lvsmesh_core::model::text::printable;
use lvsmesh_proto::v1::{PlanResponse, PlannedNode, PlannedOperation, TryReport};

use super::colour::{Painter, Tone};
use super::counted;

/// Maximum number of operations listed for one node.
const MAX_SHOWN_OPERATIONS: usize = 30;

/// Renders the plan. `apply_command` is the command line that applies it.
pub(crate) fn render_plan(
    response: &PlanResponse,
    apply_command: &str,
    painter: Painter,
) -> String {
    let PlanResponse {
        revision,
        unchanged,
        changes,
        warnings,
        nodes,
        outages,
        gaps,
        unpredictable,
        ..
    } = response;
    let warning = |line: &String| painter.paint(Tone::Changed, &format!("warning: {line}")) + "\n";
    let warnings: String = warnings.iter().map(warning).collect();
    if *unchanged {
        return format!(
            "revision {revision} already matches; there is nothing to change\n{warnings}"
        );
    }
    let count = counted(changes.len(), "change");
    let outage = |line: &String| {
        painter.paint(Tone::Removed, &format!("OUTAGE after this change: {}", printable(line, &[])))
            + "\n"
    };
    let mut text: String = outages.iter().map(outage).collect();
    text += &format!("{count} to revision {revision}:\n");
    for change in changes {
        let (sign, tone) = match Change::parse(change).map(|change| change.effect) {
            Some(Effect::Added) => ('+', Tone::Added),
            Some(Effect::Removed) => ('-', Tone::Removed),
            Some(Effect::Modified(_)) | None => ('~', Tone::Changed),
        };
        text += &format!("  {}\n", painter.paint(tone, &format!("{sign} {change}")));
    }
    text += &super::pools::drain_notes(&response.draining);
    let is_harmless =
        [outages, gaps, unpredictable, &response.pool_switches].iter().all(|it| it.is_empty());
    text.extend(response.tried.as_ref().map(|report| format!("\n{}", render_try_results(report))));
    text += &format!("\n{}", render_client_effects(response, painter));
    let idle_text =
        if is_harmless { "nothing to do" } else { "no changes to IPVS or to kernel settings" };
    text += &format!("\n{}", render_node_operations(nodes, idle_text, painter));
    text += &render_dropped_connections(response, is_harmless, painter);
    text + &format!("{warnings}\nTo apply exactly this plan:\n  {apply_command}\n")
}

fn render_try_results(report: &TryReport) -> String {
    if report.results.is_empty() {
        return "This change has nothing that can be tried.\n".to_owned();
    }
    let lines = report.results.iter().map(|line| format!("  {}\n", printable(line, &[])));
    format!("Tried:\n{}", lines.collect::<String>())
}

/// Renders what clients will notice, apart from the outages, with which a plan starts.
fn render_client_effects(response: &PlanResponse, painter: Painter) -> String {
    let PlanResponse { outages, gaps, unpredictable, .. } = response;
    let line = |label: &str, effect: &String| {
        format!("  {}\n", painter.paint(Tone::Changed, &format!("{label}: {effect}")))
    };
    let mut lines: Vec<String> = Vec::new();
    match outages.len() {
        0 => {}
        1 => lines.push("  the outage above\n".to_owned()),
        count => lines.push(format!("  the {count} outages above\n")),
    }
    lines.extend(response.pool_switches.iter().map(|it| line("cut", it)));
    lines.extend(gaps.iter().map(|it| line("gap", it)));
    lines.extend(unpredictable.iter().map(|it| line("cannot be predicted", it)));
    if lines.is_empty() {
        return "Every address and service stays up.\n".to_owned();
    }
    format!("What clients will notice:\n{}", lines.concat())
}

/// Renders the number of dropped connections. Only IPVS counts connections, and only those that a kernel operation
/// drops, so the number is complete only if the change is otherwise harmless and every node has answered.
fn render_dropped_connections(
    response: &PlanResponse,
    is_harmless: bool,
    painter: Painter,
) -> String {
    let is_complete = is_harmless && response.nodes.iter().all(|node| node.fault.is_empty());
    let count =
        response.connections_cut.unwrap_or_else(|| count_dropped_connections(&response.nodes));
    let line = match count {
        0 if is_complete => return "\nno open connections are dropped\n".to_owned(),
        0 => return String::new(),
        1 => "1 open connection is dropped".to_owned(),
        count => format!("{count} open connections are dropped"),
    };
    let line = if is_complete { line } else { format!("at least {line}") };
    format!("\n{}\n", painter.paint(Tone::Removed, &line))
}

/// Renders each node's kernel operations. `idle_text` is shown for a node without any.
pub(crate) fn render_node_operations(
    nodes: &[PlannedNode],
    idle_text: &str,
    painter: Painter,
) -> String {
    let mut text = String::new();
    for (index, node) in nodes.iter().enumerate() {
        let holds = match node.held_sets.as_slice() {
            [] if node.holding => ", which holds the VIPs".to_owned(),
            [] => String::new(),
            [set] => format!(", which holds failover set {set}"),
            sets => format!(", which holds failover sets {}", sets.join(", ")),
        };
        let name = format!("{}{holds}", node.node);
        if !node.fault.is_empty() {
            let line = format!("! no plan from {name}: {}", node.fault);
            text += &format!("{}\n", painter.paint(Tone::Changed, &line));
            continue;
        }
        let descriptions = |node: &PlannedNode| -> Vec<String> {
            node.operations.iter().map(|operation| operation.what.clone()).collect()
        };
        let identical_node = nodes[..index].iter().find(|other| {
            node.count > 0 && other.count == node.count && descriptions(other) == descriptions(node)
        });
        text += &match (identical_node, node.count) {
            (_, 0) if !node.withheld.is_empty() => format!("{name}: cannot apply the change\n"),
            (_, 0) => format!("{name}: {idle_text}\n"),
            (Some(other), _) => format!("{name}: the same as {}\n", other.node),
            (None, count) => format!("{name}: {}\n", counted(count, "operation")),
        };
        if identical_node.is_none() {
            for operation in node.operations.iter().take(MAX_SHOWN_OPERATIONS) {
                text += &operation_line(operation, painter);
            }
            let more = node.count.saturating_sub(MAX_SHOWN_OPERATIONS as u64);
            if more > 0 {
                text += &format!("  and {more} more; -o json lists all\n");
            }
        }
        for line in &node.withheld {
            text += &format!("  {}\n", painter.paint(Tone::Changed, &format!("! {line}")));
        }
    }
    text
}

fn operation_line(operation: &PlannedOperation, painter: Painter) -> String {
    let PlannedOperation { what, kind, connections_cut, later, .. } = operation;
    let (sign, tone) = match kind.as_str() {
        "add" => ('+', Tone::Added),
        "remove" => ('-', Tone::Removed),
        _ => ('~', Tone::Changed),
    };
    let later = if *later { ", once its agent is ready" } else { "" };
    let dropped = match connections_cut {
        0 => String::new(),
        count => format!(", which drops {}", counted(*count, "open connection")),
    };
    format!("  {}\n", painter.paint(tone, &format!("{sign} {what}{later}{dropped}")))
}

/// Counts the connections that the plan would drop on the holder. Other directors have at most copies of them.
fn count_dropped_connections(nodes: &[PlannedNode]) -> u64 {
    nodes.iter().filter(|node| node.holding).map(|node| node.connections_cut).sum()
}

/// Returns the shell-quoted command that applies `file` only if the fleet is still at `revision`.
pub(crate) fn format_apply_command(file: &Path, revision: u64) -> String {
    let file = shell::quote(&file.to_string_lossy());
    format!("lvsctl apply -f {file} --expected-revision {revision}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_operation(what: &str, connections_cut: u64, later: bool) -> PlannedOperation {
        let kind = what.split(' ').next().unwrap().to_owned();
        PlannedOperation { what: what.into(), kind, connections_cut, later, ..Default::default() }
    }

    fn planned_node(name: &str, operations: Vec<PlannedOperation>) -> PlannedNode {
        let connections_cut = operations.iter().map(|operation| operation.connections_cut).sum();
        let count = operations.len() as u64;
        PlannedNode { node: name.into(), operations, count, connections_cut, ..Default::default() }
    }

    fn sample_response() -> PlanResponse {
        let operations = || {
            vec![
                sample_operation("set service tcp 192.168.3.100:80 to rr", 0, false),
                sample_operation(
                    "remove real server 192.168.3.4:80 from tcp 192.168.3.100:80",
                    214,
                    false,
                ),
                sample_operation("add real server 192.168.3.5:80 to tcp 192.168.3.100:80", 0, true),
            ]
        };
        let standby = planned_node("lvs-2", operations());
        let unreachable =
            PlannedNode { fault: "request timed out".into(), ..planned_node("web-2", vec![]) };
        PlanResponse {
            covers_all_keys: true,
            revision: 7,
            unchanged: false,
            changes: vec!["services/web: scheduler wlc -> rr".into(), "pools/old: removed".into()],
            warnings: vec!["services/web: beware".into()],
            nodes: vec![
                PlannedNode { holding: true, ..planned_node("lvs-1", operations()) },
                standby,
                planned_node("web-1", vec![]),
                PlannedNode { withheld: vec!["no IPVS".into()], ..planned_node("lvs-3", vec![]) },
                unreachable,
            ],
            ..Default::default()
        }
    }

    #[test]
    fn plan_lists_changes_operations_and_dropped_connections() {
        let apply = format_apply_command(Path::new("lvs.yaml"), 7);
        insta::assert_snapshot!(render_plan(&sample_response(), &apply, Painter(false)), @r"
        2 changes to revision 7:
          ~ services/web: scheduler wlc -> rr
          - pools/old: removed

        Every address and service stays up.

        lvs-1, which holds the VIPs: 3 operations
          ~ set service tcp 192.168.3.100:80 to rr
          - remove real server 192.168.3.4:80 from tcp 192.168.3.100:80, which drops 214 open connections
          + add real server 192.168.3.5:80 to tcp 192.168.3.100:80, once its agent is ready
        lvs-2: the same as lvs-1
        web-1: nothing to do
        lvs-3: cannot apply the change
          ! no IPVS
        ! no plan from web-2: request timed out

        at least 214 open connections are dropped
        warning: services/web: beware

        To apply exactly this plan:
          lvsctl apply -f lvs.yaml --expected-revision 7
        ");
        let unchanged = PlanResponse { revision: 7, unchanged: true, ..PlanResponse::default() };
        let text = "revision 7 already matches; there is nothing to change\n";
        assert_eq!(render_plan(&unchanged, "", Painter(true)), text);
    }

    #[test]
    fn plan_claims_nothing_about_connections_that_it_has_not_counted() {
        let harmless = PlanResponse {
            revision: 7,
            changes: vec!["vips/web: changed".into()],
            nodes: vec![PlannedNode { holding: true, ..planned_node("lvs-1", vec![]) }],
            covers_all_keys: true,
            ..PlanResponse::default()
        };
        let render =
            |response: &PlanResponse| render_plan(response, "lvsctl apply", Painter(false));
        assert!(render(&harmless).contains("nothing to do\n\nno open connections are dropped\n"));

        let harmful = PlanResponse {
            outages: vec!["VIP group web no longer serves 192.0.2.1".into()],
            gaps: vec!["VIP group web (192.0.2.2) moves".into()],
            unpredictable: vec!["vips/web: `routes` changes".into()],
            ..harmless.clone()
        };
        insta::assert_snapshot!(render(&harmful), @r"
        OUTAGE after this change: VIP group web no longer serves 192.0.2.1
        1 change to revision 7:
          ~ vips/web: changed

        What clients will notice:
          the outage above
          gap: VIP group web (192.0.2.2) moves
          cannot be predicted: vips/web: `routes` changes

        lvs-1, which holds the VIPs: no changes to IPVS or to kernel settings

        To apply exactly this plan:
          lvsctl apply
        ");
    }

    #[test]
    fn coloured_plan_has_same_text_as_plain_plan() {
        let coloured = crate::render::colour::prepare_for_output(
            &render_plan(&sample_response(), "lvsctl apply", Painter(true)),
            true,
        );
        assert!(coloured.contains("\x1b[31m- pools/old: removed\x1b[0m"), "{coloured}");
        let mut plain = coloured;
        for colour in ["\x1b[31m", "\x1b[32m", "\x1b[33m", "\x1b[0m"] {
            plain = plain.replace(colour, "");
        }
        assert_eq!(plain, render_plan(&sample_response(), "lvsctl apply", Painter(false)));
    }

    #[test]
    fn apply_command_quotes_file_name_for_shell() {
        let file = |name: &str| format_apply_command(Path::new(name), 3);
        assert_eq!(file("a/b.yaml"), "lvsctl apply -f a/b.yaml --expected-revision 3");
        assert_eq!(file("it's; rm"), r"lvsctl apply -f 'it'\''s; rm' --expected-revision 3");
    }
}
