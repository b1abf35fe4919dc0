//! Tells whether an edit of single objects still stands after other revisions.

use std::collections::BTreeSet;

use lvsmesh_core::change::outdated_file::children;
use lvsmesh_core::document::{self, Value};
use lvsmesh_core::model::Document;

use crate::error::Failure;

/// Returns an edited copy of a document.
pub(crate) type Edit<'a> = &'a dyn Fn(&Document) -> Result<Document, Failure>;

pub(crate) struct OwnEdit<'a> {
    before: Value,
    after: Value,
    edit: Edit<'a>,
}

impl<'a> OwnEdit<'a> {
    /// `after` is the result of `edit` for `before`.
    pub(super) fn new(before: &Document, after: &Document, edit: Edit<'a>) -> Self {
        Self { before: document::encode(before), after: document::encode(after), edit }
    }

    /// Whether `latest` has what the edit added, lacks what it removed, and has the values that it set.
    pub(super) fn stands_in(&self, latest: &Document) -> bool {
        if self.before == self.after {
            // The values were already set, so the difference does not show which they are.
            return (self.edit)(latest).is_ok_and(|edited| edited == *latest);
        }
        stands(&self.before, &self.after, &document::encode(latest))
    }
}

fn stands(before: &Value, after: &Value, latest: &Value) -> bool {
    if before == after || after == latest {
        return true;
    }
    let is_list = [before, after].iter().any(|it| matches!(it, Value::List(_)));
    let [Some(before), Some(after), Some(latest)] = [before, after, latest].map(children) else {
        return false;
    };
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    keys.into_iter().all(|key| {
        let [before, after, latest] = [&before, &after, &latest].map(|it| it.get(key).copied());
        if is_list && before != after && [before, after, latest].contains(&None) {
            return after.is_some() == latest.is_some();
        }
        let [before, after, latest] = [before, after, latest].map(|it| it.unwrap_or(&Value::Null));
        stands(before, after, latest)
    })
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Pool, PoolSource, RealServer};

    use super::*;

    /// Returns a pool whose servers are each given as two digits: the host and the weight.
    fn pool(servers: &[u8]) -> Document {
        let server = |it: &u8| RealServer::new([192, 0, 2, it / 10].into(), 80, (it % 10).into());
        Document {
            pools: vec![Pool::new("web", servers.iter().map(server).collect())],
            ..Document::default()
        }
    }

    #[test]
    fn edit_stands_beside_other_edits_until_it_is_undone() {
        let before = pool(&[11, 25]);
        let stands_in = |after: &Document, latest: &Document| {
            OwnEdit::new(&before, after, &|_| Ok(after.clone())).stands_in(latest)
        };
        for (after, with_others) in [
            (pool(&[11, 25, 31]), pool(&[41, 32, 25])),
            (pool(&[25]), pool(&[21, 31])),
            (pool(&[13, 25]), pool(&[31, 13])),
            (pool(&[11, 21]), pool(&[17, 21])),
        ] {
            assert!(stands_in(&after, &with_others), "{after:?}");
            assert!(!stands_in(&after, &before), "{after:?}");
            assert!(!stands_in(&after, &Document::default()), "{after:?}");
        }
        assert!(!stands_in(&pool(&[13, 25]), &pool(&[14, 25])));
    }

    #[test]
    fn repeated_edit_stands_only_while_its_values_do() {
        let set_first_weight_to_1 = |document: &Document| {
            let mut document = document.clone();
            let PoolSource::Listed(servers) = &mut document.pools[0].source else { panic!() };
            servers[0].weight = 1;
            Ok(document)
        };
        let before = pool(&[11, 25]);
        let edit = OwnEdit::new(&before, &before, &set_first_weight_to_1);
        assert!(edit.stands_in(&pool(&[11, 27, 31])));
        assert!(!edit.stands_in(&pool(&[12, 25])));
    }
}
