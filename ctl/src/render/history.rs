//! Revisions.

use lvsmesh_core::document::Value;
use lvsmesh_proto::v1::{Act, Revision};

use super::time;
use lvsmesh_common::tree::{map, number, texts};

/// One block a revision or an act, newest first; at most so many, or all for 0.
pub(crate) fn table(revisions: &[Revision], acts: &[Act], limit: u32) -> String {
    if revisions.is_empty() && acts.is_empty() {
        return "nothing was ever changed\n".to_owned();
    }
    // What was done at a revision came after it. Clocks of machines differ, so times do not say it.
    let mut blocks: Vec<((u64, bool), String)> =
        acts.iter().map(|act| ((act.revision, true), act_block(act))).collect();
    blocks.extend(revisions.iter().map(|revision| ((revision.revision, false), block(revision))));
    blocks.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    let limit = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    let blocks: Vec<String> = blocks.into_iter().take(limit).map(|(_, block)| block).collect();
    blocks.join("\n")
}

/// `operator/ada from 192.0.2.7`.
fn who(author: &str, from: &str) -> String {
    if from.is_empty() { author.to_owned() } else { format!("{author} from {from}") }
}

fn act_block(act: &Act) -> String {
    let Act { unix_ms, author, from, what, revision: _ } = act;
    format!("{}  {}\n  {}\n", time(*unix_ms), who(author, from), what.replace('\n', "\n    "))
}

pub(crate) fn act_tree(act: &Act) -> Value {
    map([
        ("author", Value::Text(act.author.clone())),
        ("from", Value::Text(act.from.clone())),
        ("unix_ms", number(act.unix_ms)),
        ("time", Value::Text(time(act.unix_ms))),
        ("what", Value::Text(act.what.clone())),
        ("revision", number(act.revision)),
    ])
}

fn block(revision: &Revision) -> String {
    let Revision { revision, author, unix_ms, message, changes, from } = revision;
    let mut text = format!("revision {revision}  {}  {}\n", time(*unix_ms), who(author, from));
    for line in message.lines() {
        text += &format!("    {line}\n");
    }
    for change in changes {
        text += &format!("  {change}\n");
    }
    text
}

pub(crate) fn tree(revision: &Revision) -> Value {
    let mut tree = map([
        ("revision", number(revision.revision)),
        ("author", Value::Text(revision.author.clone())),
        ("unix_ms", number(revision.unix_ms)),
        ("time", Value::Text(time(revision.unix_ms))),
        ("message", Value::Text(revision.message.clone())),
        ("changes", texts(&revision.changes)),
    ]);
    if let Value::Map(entries) = &mut tree
        && !revision.from.is_empty()
    {
        entries.push(("from".to_owned(), Value::Text(revision.from.clone())));
    }
    tree
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_says_who_when_why_and_what() {
        let revisions = [
            Revision {
                revision: 2,
                author: "ann@ops (unverified)".into(),
                unix_ms: 1_709_210_096_789,
                message: "rotate\nevenly".into(),
                changes: vec!["services/web: scheduler wlc -> rr".into()],
                from: "192.0.2.7".into(),
            },
            Revision {
                revision: 1,
                author: "operator/bob".into(),
                unix_ms: 0,
                message: String::new(),
                changes: vec!["vips/web: added".into(), "services/web: added".into()],
                from: String::new(),
            },
        ];
        let act = |revision, what: &str| Act {
            unix_ms: 1_709_210_000_000,
            author: "local/lvs-1".into(),
            from: String::new(),
            what: what.into(),
            revision,
        };
        let acts = [act(2, "drain rs-1: new kernel"), act(1, "failover --to lvs-2")];
        insta::assert_snapshot!(table(&revisions, &acts, 20), @r"
        2024-02-29T12:33:20Z  local/lvs-1
          drain rs-1: new kernel

        revision 2  2024-02-29T12:34:56Z  ann@ops (unverified) from 192.0.2.7
            rotate
            evenly
          services/web: scheduler wlc -> rr

        2024-02-29T12:33:20Z  local/lvs-1
          failover --to lvs-2

        revision 1  1970-01-01T00:00:00Z  operator/bob
          vips/web: added
          services/web: added
        ");
        assert_eq!(table(&revisions, &acts, 1), table(&[], &acts[..1], 0));
        assert_eq!(table(&[], &[], 20), "nothing was ever changed\n");
    }
}
