//! The diff between consecutive documents. It is computed once on apply, so that consumers need not compare documents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::model::Document;

/// The names of pools and services that were added, changed or removed. This is a cache, not replicated state: a state
/// restored from a snapshot has no diff and still compares equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct DocumentDiff(Option<Arc<ChangedNames>>);

#[derive(Debug)]
struct ChangedNames {
    /// Holding this `Arc` keeps its address from being reused, so pointer comparison is safe.
    previous_document: Arc<Document>,
    pools: BTreeSet<String>,
    services: BTreeSet<String>,
}

impl DocumentDiff {
    pub(super) fn between(before: &Arc<Document>, after: &Document) -> Self {
        let pools = changed_names(&before.pools, &after.pools, |pool| &pool.name);
        let services = changed_names(&before.services, &after.services, |service| &service.name);
        Self(Some(Arc::new(ChangedNames {
            previous_document: Arc::clone(before),
            pools,
            services,
        })))
    }

    /// Returns the names of the pools and services changed since `document`, or `None` unless that is the previous
    /// document.
    pub(crate) fn changed_pools_and_services(
        &self,
        document: &Arc<Document>,
    ) -> Option<(&BTreeSet<String>, &BTreeSet<String>)> {
        let changed =
            self.0.as_ref().filter(|changed| Arc::ptr_eq(&changed.previous_document, document))?;
        Some((&changed.pools, &changed.services))
    }
}

impl PartialEq for DocumentDiff {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for DocumentDiff {}

fn changed_names<T: PartialEq>(
    before: &[T],
    after: &[T],
    name: fn(&T) -> &String,
) -> BTreeSet<String> {
    let old: BTreeMap<&String, &T> = before.iter().map(|item| (name(item), item)).collect();
    let new: BTreeSet<&String> = after.iter().map(name).collect();
    let changed = after.iter().filter(|item| old.get(name(item)) != Some(item)).map(name);
    let removed = before.iter().map(name).filter(|name| !new.contains(name));
    changed.chain(removed).cloned().collect()
}
