//! Output of `lvsctl history`.

use lvsmesh_proto::v1::{Act, Revision};

use super::time;

/// Renders revisions and audit log entries, newest first. Shows at most `limit` of them, or all if it is 0.
pub(crate) fn render_history(revisions: &[Revision], audit_entries: &[Act], limit: u32) -> String {
    if revisions.is_empty() && audit_entries.is_empty() {
        return "no changes yet\n".to_owned();
    }
    // Sort by revision rather than time, because the nodes' clocks differ. An audit log entry is newer than its
    // revision.
    let mut blocks: Vec<((u64, bool), String)> = Vec::new();
    for entry in audit_entries {
        blocks.push(((entry.revision, true), render_audit_entry(entry)));
    }
    for revision in revisions {
        blocks.push(((revision.revision, false), render_revision(revision)));
    }
    blocks.sort_by_key(|(order, _)| std::cmp::Reverse(*order));
    let limit = if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) };
    let blocks: Vec<String> = blocks.into_iter().take(limit).map(|(_, block)| block).collect();
    blocks.join("\n")
}

/// Formats an author, such as `operator/ada from 192.0.2.7`.
fn format_author(author: &str, from: &str) -> String {
    if from.is_empty() { author.to_owned() } else { format!("{author} from {from}") }
}

fn render_audit_entry(entry: &Act) -> String {
    let Act { unix_ms, author, from, what, revision: _ } = entry;
    let what = what.replace('\n', "\n    ");
    format!("{}  {}\n  {what}\n", time(*unix_ms), format_author(author, from))
}

fn render_revision(revision: &Revision) -> String {
    let Revision { revision, author, unix_ms, message, changes, from } = revision;
    let mut text =
        format!("revision {revision}  {}  {}\n", time(*unix_ms), format_author(author, from));
    for line in message.lines() {
        text += &format!("    {line}\n");
    }
    for change in changes {
        text += &format!("  {change}\n");
    }
    text
}
