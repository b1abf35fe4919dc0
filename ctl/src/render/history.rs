//! Revisions.

use lvsmesh_proto::v1::{Act, Revision};

use super::time;

/// One block a revision or an act, newest first; at most so many, or all for 0.
pub(crate) fn table(revisions: &[Revision], acts: &[Act], limit: u32) -> String {
    if revisions.is_empty() && acts.is_empty() {
        return "no changes yet\n".to_owned();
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
