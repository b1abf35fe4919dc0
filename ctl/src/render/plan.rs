//! What a document would do to the fleet.

use std::path::Path;

use lvsmesh_core::document::{Change, Effect};
use lvsmesh_proto::v1::{PlanResponse, PlannedNode, PlannedOperation};

use super::colour::{Paint, Tone};

/// Operations of one node that people read.
const SHOWN: usize = 30;

/// The whole answer. `apply`: the command that does what is said here.
pub(crate) fn table(answer: &PlanResponse, apply: &str, paint: Paint) -> String {
    let PlanResponse { revision, unchanged, changes, warnings, nodes, outages, connections_cut } =
        answer;
    if *unchanged {
        return format!("revision {revision} already matches; there is nothing to change\n");
    }
    let count = if changes.len() == 1 { "1 change" } else { &format!("{} changes", changes.len()) };
    let outage = |line: &String| {
        paint.tone(Tone::Removed, &format!("OUTAGE after this change: {line}")) + "\n"
    };
    let mut text: String = outages.iter().map(outage).collect();
    text += &format!("{count} to revision {revision}:\n");
    for change in changes {
        let (sign, tone) = match Change::parse(change).map(|change| change.effect) {
            Some(Effect::Added) => ('+', Tone::Added),
            Some(Effect::Removed) => ('-', Tone::Removed),
            Some(Effect::Modified(_)) | None => ('~', Tone::Changed),
        };
        text += &format!("  {}\n", paint.tone(tone, &format!("{sign} {change}")));
    }
    text += &format!("\n{}", operations(nodes, "nothing to do", paint));
    text += &match connections_cut.unwrap_or_else(|| cut(nodes)) {
        0 => "\nno open connections are dropped\n".to_owned(),
        1 => format!("\n{}\n", paint.tone(Tone::Removed, "1 open connection is dropped")),
        count => {
            let line = format!("{count} open connections are dropped");
            format!("\n{}\n", paint.tone(Tone::Removed, &line))
        }
    };
    for warning in warnings {
        text += &format!("{}\n", paint.tone(Tone::Changed, &format!("warning: {warning}")));
    }
    text + &format!("\nTo apply exactly this plan:\n  {apply}\n")
}

/// What each node does to its kernel. `idle`: what is said of one that does nothing.
pub(crate) fn operations(nodes: &[PlannedNode], idle: &str, paint: Paint) -> String {
    let mut text = String::new();
    for (place, node) in nodes.iter().enumerate() {
        let holds = if node.holding { ", which holds the VIPs" } else { "" };
        let name = format!("{}{holds}", node.node);
        if !node.fault.is_empty() {
            let line = format!("! no plan from {name}: {}", node.fault);
            text += &format!("{}\n", paint.tone(Tone::Changed, &line));
            continue;
        }
        let whats = |node: &PlannedNode| -> Vec<String> {
            node.operations.iter().map(|operation| operation.what.clone()).collect()
        };
        let same = nodes[..place].iter().find(|other| {
            node.count > 0 && other.count == node.count && whats(other) == whats(node)
        });
        text += &match (same, node.count) {
            (_, 0) if !node.withheld.is_empty() => format!("{name}: cannot apply the change\n"),
            (_, 0) => format!("{name}: {idle}\n"),
            (Some(other), _) => format!("{name}: the same as {}\n", other.node),
            (None, 1) => format!("{name}: 1 operation\n"),
            (None, count) => format!("{name}: {count} operations\n"),
        };
        if same.is_none() {
            text +=
                &node.operations.iter().take(SHOWN).map(|it| line(it, paint)).collect::<String>();
            let more = node.count.saturating_sub(SHOWN as u64);
            if more > 0 {
                text += &format!("  and {more} more; -o json lists all\n");
            }
        }
        for line in &node.withheld {
            text += &format!("  {}\n", paint.tone(Tone::Changed, &format!("! {line}")));
        }
    }
    text
}

fn line(operation: &PlannedOperation, paint: Paint) -> String {
    let PlannedOperation { what, kind, connections_cut, later, .. } = operation;
    let (sign, tone) = match kind.as_str() {
        "add" => ('+', Tone::Added),
        "remove" => ('-', Tone::Removed),
        _ => ('~', Tone::Changed),
    };
    let later = if *later { ", once its agent is ready" } else { "" };
    let cut = match connections_cut {
        0 => String::new(),
        1 => ", which drops 1 open connection".to_owned(),
        count => format!(", which drops {count} open connections"),
    };
    format!("  {}\n", paint.tone(tone, &format!("{sign} {what}{later}{cut}")))
}

/// Of the node that has the clients' connections: the others have copies at most.
fn cut(nodes: &[PlannedNode]) -> u64 {
    nodes.iter().filter(|node| node.holding).map(|node| node.connections_cut).sum()
}

/// The command that applies the file to that revision alone, as a shell takes it.
pub(crate) fn command(file: &Path, revision: u64) -> String {
    let file = file.display().to_string();
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./+:@%".contains(c);
    let file = match !file.is_empty() && file.chars().all(plain) {
        true => file,
        false => format!("'{}'", file.replace('\'', r"'\''")),
    };
    format!("lvsctl apply -f {file} --expected-revision {revision}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(what: &str, connections_cut: u64, later: bool) -> PlannedOperation {
        let kind = what.split(' ').next().unwrap().to_owned();
        PlannedOperation { what: what.into(), kind, connections_cut, later, ..Default::default() }
    }

    fn node(name: &str, operations: Vec<PlannedOperation>) -> PlannedNode {
        let connections_cut = operations.iter().map(|operation| operation.connections_cut).sum();
        let count = operations.len() as u64;
        PlannedNode { node: name.into(), operations, count, connections_cut, ..Default::default() }
    }

    fn answer() -> PlanResponse {
        let operations = || {
            vec![
                operation("set service tcp 192.168.3.100:80 to rr", 0, false),
                operation(
                    "remove real server 192.168.3.4:80 from tcp 192.168.3.100:80",
                    214,
                    false,
                ),
                operation("add real server 192.168.3.5:80 to tcp 192.168.3.100:80", 0, true),
            ]
        };
        let standby = node("lvs-2", operations());
        let silent = PlannedNode { fault: "request timed out".into(), ..node("web-2", vec![]) };
        PlanResponse {
            revision: 7,
            unchanged: false,
            changes: vec!["services/web: scheduler wlc -> rr".into(), "pools/old: removed".into()],
            warnings: vec!["services/web: beware".into()],
            nodes: vec![
                PlannedNode { holding: true, ..node("lvs-1", operations()) },
                standby,
                node("web-1", vec![]),
                PlannedNode { withheld: vec!["no IPVS".into()], ..node("lvs-3", vec![]) },
                silent,
            ],
            ..Default::default()
        }
    }

    #[test]
    fn a_plan_says_what_happens_where_and_to_whom() {
        let apply = command(Path::new("lvs.yaml"), 7);
        insta::assert_snapshot!(table(&answer(), &apply, Paint(false)), @r"
        2 changes to revision 7:
          ~ services/web: scheduler wlc -> rr
          - pools/old: removed

        lvs-1, which holds the VIPs: 3 operations
          ~ set service tcp 192.168.3.100:80 to rr
          - remove real server 192.168.3.4:80 from tcp 192.168.3.100:80, which drops 214 open connections
          + add real server 192.168.3.5:80 to tcp 192.168.3.100:80, once its agent is ready
        lvs-2: the same as lvs-1
        web-1: nothing to do
        lvs-3: cannot apply the change
          ! no IPVS
        ! no plan from web-2: request timed out

        214 open connections are dropped
        warning: services/web: beware

        To apply exactly this plan:
          lvsctl apply -f lvs.yaml --expected-revision 7
        ");
        let same = PlanResponse { revision: 7, unchanged: true, ..PlanResponse::default() };
        let text = "revision 7 already matches; there is nothing to change\n";
        assert_eq!(table(&same, "", Paint(true)), text);
    }

    #[test]
    fn colours_add_nothing_to_the_text() {
        let coloured =
            crate::render::colour::printed(&table(&answer(), "lvsctl apply", Paint(true)), true);
        assert!(coloured.contains("\x1b[31m- pools/old: removed\x1b[0m"), "{coloured}");
        let mut plain = coloured;
        for colour in ["\x1b[31m", "\x1b[32m", "\x1b[33m", "\x1b[0m"] {
            plain = plain.replace(colour, "");
        }
        assert_eq!(plain, table(&answer(), "lvsctl apply", Paint(false)));
    }

    #[test]
    fn the_command_survives_a_shell() {
        let file = |name: &str| command(Path::new(name), 3);
        assert_eq!(file("a/b.yaml"), "lvsctl apply -f a/b.yaml --expected-revision 3");
        assert_eq!(file("it's; rm"), r"lvsctl apply -f 'it'\''s; rm' --expected-revision 3");
    }
}
