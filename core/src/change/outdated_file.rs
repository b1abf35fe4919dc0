//! Finds the changes that a file would undo, because it was copied from an earlier revision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::document::{self, Value};
use crate::model::Document;
use crate::model::text::summarize;
use crate::state::State;

/// The keys that identify an entry of a list: an object's name, or a real server's address and port.
const IDENTIFYING_KEYS: [&str; 3] = ["name", "address", "port"];

/// A document's values by their paths.
type Leaves = BTreeMap<Vec<String>, Value>;

/// Describes the changes after revision `base` that `file` would undo or overwrite, the newest first. The changes by
/// `author` whose request IDs start with `file_prefix` do not count, because they are earlier versions of this file.
///
/// Returns `None` if the history does not have `base`.
#[must_use]
pub fn undone_changes(
    state: &State,
    base: u64,
    file: &Document,
    author: &str,
    file_prefix: &str,
) -> Option<Vec<String>> {
    let oldest = state.history().summaries().map(|it| it.revision).min().unwrap_or(1);
    if base > state.revision() || base.max(1) < oldest {
        return None;
    }
    let own_files = state.idempotency_cache().all().filter(|it| {
        let is_file = !file_prefix.is_empty() && it.request.starts_with(file_prefix);
        it.author == author && is_file && !it.unchanged
    });
    let own_files: BTreeSet<u64> = own_files.map(|it| it.revision).collect();
    if (base + 1..=state.revision()).all(|it| own_files.contains(&it)) {
        return Some(Vec::new());
    }

    let original = leaves(&state.get_revision(base).map_or_default(|it| it.document));
    let current = leaves(state.declared_document());
    let file = leaves(file);
    let mut replaced: BTreeSet<&Vec<String>> = original.keys().chain(current.keys()).collect();
    replaced.retain(|path| [&original, &file].iter().all(|it| it.get(*path) != current.get(*path)));

    let mut lines = Vec::new();
    let summaries = state.history().summaries().rev().take_while(|it| it.revision > base);
    let predecessors = state.history().revisions().skip(1).map(|it| it.document);
    for (summary, before) in summaries.zip(predecessors.chain([Arc::default()])) {
        if replaced.is_empty() {
            break;
        }
        let before = leaves(&before);
        let changed = replaced.extract_if(.., |path| before.get(*path) != current.get(*path));
        let objects: BTreeSet<String> = changed.map(|path| path[..2].join("/")).collect();
        if !objects.is_empty() && !own_files.contains(&summary.revision) {
            let objects = summarize(objects.iter());
            lines.push(format!("revision {} by {}: {objects}", summary.revision, summary.author));
        }
    }
    Some(lines)
}

fn leaves(document: &Document) -> Leaves {
    let tree = document::encode(document);
    let mut leaves = Leaves::new();
    let mut pending = vec![(Vec::new(), &tree)];
    while let Some((path, value)) = pending.pop() {
        match children(value) {
            Some(children) => pending.extend(
                children.into_iter().map(|(key, child)| ([&path[..], &[key]].concat(), child)),
            ),
            None => drop(leaves.insert(path, value.clone())),
        }
    }
    leaves
}

/// Returns the entries of a map or of a list of objects. Returns `None` for a value that is only compared whole.
#[must_use]
pub fn children(value: &Value) -> Option<BTreeMap<String, &Value>> {
    match value {
        Value::Null => Some(BTreeMap::new()),
        Value::Map(entries) => Some(entries.iter().map(|(key, it)| (key.clone(), it)).collect()),
        Value::List(items) => {
            let objects: BTreeMap<_, _> =
                items.iter().filter_map(|it| Some((identity(it)?, it))).collect();
            (objects.len() == items.len()).then_some(objects)
        }
        Value::Bool(_) | Value::Integer(_) | Value::Float(_) | Value::Text(_) => None,
    }
}

fn identity(object: &Value) -> Option<String> {
    let fields = children(object)?;
    match IDENTIFYING_KEYS.map(|key| fields.get(key)) {
        [Some(Value::Text(name)), ..] => Some(name.clone()),
        [_, address, port] => Some(format!("{:?} {port:?}", address?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Apply, AuditRecord, Command, Outcome};
    use crate::model::{Pool, RealServer};

    /// Returns a pool whose servers are each given as two digits: the host and the weight.
    fn pool(servers: &[u8]) -> Document {
        let server = |it: &u8| RealServer::new([192, 0, 2, it / 10].into(), 80, (it % 10).into());
        Document {
            pools: vec![Pool::new("web", servers.iter().map(server).collect())],
            ..Document::default()
        }
    }

    /// Each revision has an author, the start of a request ID, and servers.
    fn history(revisions: &[(&str, &str, &[u8])]) -> State {
        let mut state = State::default();
        for (index, (author, request, servers)) in (1..).zip(revisions) {
            let apply = Apply {
                document: pool(servers),
                expected_revision: None,
                author: (*author).to_owned(),
                message: String::new(),
                unix_ms: 0,
            };
            let record = AuditRecord {
                author: (*author).to_owned(),
                request: format!("{request}{index}"),
                from: String::new(),
                unix_ms: 0,
                what: String::new(),
            };
            let command = Some(Box::new(Command::Apply(apply)));
            let outcome = state.apply(index, Command::Audited { record, command });
            assert_eq!(outcome, Outcome::Applied { revision: index });
        }
        state
    }

    fn undone_by_ann(state: &State, base: u64, servers: &[u8]) -> Option<Vec<String>> {
        undone_changes(state, base, &pool(servers), "ann", "file-")
    }

    #[test]
    fn file_undoes_what_was_added_removed_or_set_unless_it_has_the_same_change() {
        for later in [&[11, 21, 31][..], &[11], &[11, 22]] {
            let state = history(&[("ann", "file-", &[11, 21]), ("bob", "file-", later)]);
            let undone = undone_by_ann(&state, 1, &[15, 21]);
            assert_eq!(undone.unwrap(), ["revision 2 by bob: pools/web"], "{later:?}");
            assert_eq!(undone_by_ann(&state, 1, &[&[15], &later[1..]].concat()), Some(vec![]));
            assert_eq!(undone_by_ann(&state, 2, &[15, 21]), Some(vec![]));
        }
    }

    #[test]
    fn own_files_do_not_count_but_own_edits_do() {
        let state = history(&[
            ("bob", "", &[11]),
            ("ann", "file-", &[12]),
            ("ann", "", &[12, 21]),
            ("ann", "file-", &[13, 21]),
        ]);
        assert_eq!(undone_by_ann(&state, 1, &[14, 21]), Some(vec![]));
        assert_eq!(undone_by_ann(&state, 1, &[14]).unwrap(), ["revision 3 by ann: pools/web"]);
    }

    #[test]
    fn file_can_be_applied_again_after_its_rollback() {
        let state = history(&[("ann", "", &[11]), ("ann", "file-", &[12]), ("timer", "", &[11])]);
        assert_eq!(undone_by_ann(&state, 1, &[12]), Some(vec![]));
    }

    #[test]
    fn revision_outside_the_history_is_unknown() {
        let short = history(&[("bob", "", &[11])]);
        assert_eq!(undone_by_ann(&short, 2, &[12]), None);
        assert_eq!(undone_by_ann(&short, 0, &[12]).unwrap(), ["revision 1 by bob: pools/web"]);
        let flapping = [("bob", "", &[11][..]), ("bob", "", &[12])].repeat(101);
        let long = history(&flapping);
        assert_eq!(undone_by_ann(&long, 2, &[11]), None);
        assert_eq!(undone_by_ann(&long, 3, &[11]).unwrap(), ["revision 202 by bob: pools/web"]);
    }
}
