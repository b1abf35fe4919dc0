//! Decides for which failover sets each tracked item counts.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::{Document, SetName};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_proto::internal::v1::ExcludingItem;

use super::results::{Reading, TrackedResults};
use crate::config::Track;

/// Start of the item name of a notify script that counts as a failing tracked item.
const NOTIFY_SCRIPT_PREFIX: &str = "notify.script.";

impl TrackedResults {
    /// Returns the items that count for `set`, so that the methods of the result describe that set.
    pub(crate) fn of_set(&self, set: &SetName) -> Self {
        self.select(|name| self.counts_for(name, set))
    }

    /// Returns the items that count for all sets. Only these count for routed VIP groups.
    pub(crate) fn common(&self) -> Self {
        self.select(|name| !self.1.contains_key(name))
    }

    /// Returns the sets that an item with `sets` excludes this director from, each with the reason.
    pub(crate) fn excluded_sets(&self) -> BTreeMap<SetName, NodeFault> {
        let sets: BTreeSet<&SetName> = self.1.values().flatten().collect();
        sets.into_iter()
            .filter_map(|set| Some((set.clone(), self.of_set(set).ineligible_reason()?)))
            .collect()
    }

    /// Returns the mandatory items that exclude this director from only some sets.
    pub(crate) fn excluding_items(&self) -> Vec<ExcludingItem> {
        let excludes = |name: &str| matches!(self.0.get(name), Some(Reading::Excludes(_)));
        self.1
            .iter()
            .filter(|(name, _)| excludes(name))
            .map(|(name, sets)| ExcludingItem {
                name: name.clone(),
                sets: sets.iter().map(ToString::to_string).collect(),
            })
            .collect()
    }

    /// Sets the notify scripts whose repeated failures count as failing tracked items, each with the reason and the
    /// only set for which it counts, if any. Returns whether they changed.
    pub(crate) fn set_failing_scripts(
        &mut self,
        scripts: BTreeMap<String, (String, Option<SetName>)>,
    ) -> bool {
        let previous = self.clone();
        self.0.retain(|name, _| !name.starts_with(NOTIFY_SCRIPT_PREFIX));
        self.1.retain(|name, _| !name.starts_with(NOTIFY_SCRIPT_PREFIX));
        for (name, (reason, set)) in scripts {
            self.1.extend(set.map(|set| (name.clone(), BTreeSet::from([set]))));
            self.0.insert(name, Reading::Fails(reason));
        }
        *self != previous
    }

    /// Applies the `sets` of the configured items. An item that names an unknown set counts for all, so that renaming a
    /// set cannot disable it. Returns whether anything changed.
    pub(super) fn assign_sets(&mut self, track: &Track, document: &Document) -> bool {
        let known = document.failover_sets();
        let mut assigned = self.1.clone();
        assigned.retain(|name, _| name.starts_with(NOTIFY_SCRIPT_PREFIX));
        for (name, item) in &track.items {
            if !item.sets.is_empty() && item.sets.iter().all(|set| known.contains(set)) {
                assigned.insert(name.clone(), item.sets.clone());
            }
        }
        std::mem::replace(&mut self.1, assigned) != self.1
    }

    pub(super) fn default_set_items(&self) -> impl Iterator<Item = (&String, &Reading)> {
        self.0.iter().filter(|(name, _)| self.counts_for(name, &SetName::DEFAULT))
    }

    /// Returns the items whose names `keep` accepts, without their sets.
    pub(super) fn select(&self, keep: impl Fn(&str) -> bool) -> Self {
        let mut readings = self.0.clone();
        readings.retain(|name, _| keep(name));
        Self::new(readings)
    }

    fn counts_for(&self, name: &str, set: &SetName) -> bool {
        self.1.get(name).is_none_or(|sets| sets.contains(set))
    }
}

/// Returns one warning for each failover set that `track` names and no VIP group is in.
pub(crate) fn unknown_set_warnings(track: &Track, document: &Document) -> Vec<NodeFault> {
    // A new fleet has no document yet.
    if document.vips.is_empty() {
        return Vec::new();
    }
    let known = document.failover_sets();
    let mut warnings = Vec::new();
    for (name, item) in &track.items {
        warnings.extend(item.sets.iter().filter(|set| !known.contains(*set)).map(|set| {
            node_fault!(
                UnknownTrackedSet(set, name),
                "the tracked item `{name}` counts for all failover sets, because no VIP group is in its set `{set}`"
            )
        }));
    }
    let unknown = track.set_priorities.keys().filter(|set| !known.contains(*set));
    warnings.extend(unknown.map(|set| {
        node_fault!(
            UnknownTrackedSet(set),
            "`track.priority` names the failover set `{set}`, but no VIP group is in it"
        )
    }));
    warnings
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::failover::director_ranking::Programs;

    use super::*;
    use crate::config::Config;
    use crate::fixtures::{document_with_named_set, reference_document};
    use lvsmesh_core::node_fault::sentences;

    fn track(lines: &str) -> Track {
        let text = format!(
            "name = 'a'\nroles = ['director']\naddresses = ['192.0.2.1']\n[track]\n{lines}"
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        Config::load(file.path()).unwrap().track
    }

    #[test]
    fn item_counts_only_for_its_sets() {
        let track = track(
            "priority = { default = 150, db = 100 }\n\
             file.primary = { path = '/a', mandatory = true, sets = ['db'] }\n\
             file.cache = { path = '/b', weight = 1, sets = ['default'] }",
        );
        let (db, mut tracked) = (SetName::new("db"), TrackedResults::initial(&track));
        assert!(tracked.assign_sets(&track, &document_with_named_set()));
        assert!(!tracked.assign_sets(&track, &document_with_named_set()));
        tracked.0.insert("primary".into(), Reading::Excludes(Some("a replica".into())));
        tracked.0.insert("cache".into(), Reading::Adds(-20, Some("cold".into())));

        assert_eq!((tracked.programs(), tracked.ineligible_reason()), (Programs::Pass, None));
        assert_eq!(tracked.score(track.priority).effective(), Some(130));
        let replica = tracked.warnings()[0].clone();
        assert_eq!(tracked.of_set(&db).programs(), Programs::Fail(replica.clone()));
        assert_eq!(tracked.of_set(&db).score(track.priority_in(&db)).effective(), Some(100));
        assert_eq!(tracked.excluded_sets(), BTreeMap::from([(db, replica)]));
        assert_eq!(tracked.common(), TrackedResults::default());
        assert_eq!(sentences(&tracked.warnings()), ["a replica", "cold"]);
        assert!(unknown_set_warnings(&track, &document_with_named_set()).is_empty());
    }

    #[test]
    fn item_with_an_unknown_set_counts_for_all_and_is_reported() {
        let track = track(
            "priority = { db = 100 }\nfile.primary = { path = '/a', mandatory = true, sets = ['db'] }",
        );
        let mut tracked = TrackedResults::initial(&track);
        tracked.assign_sets(&track, &document_with_named_set());
        assert_eq!(tracked.ineligible_reason(), None);
        assert!(tracked.assign_sets(&track, &reference_document()));
        assert!(tracked.common().ineligible_reason().is_some());
        assert_eq!(unknown_set_warnings(&track, &reference_document()).len(), 2);
        assert!(unknown_set_warnings(&track, &Document::default()).is_empty());
    }

    #[test]
    fn one_priority_applies_to_all_sets_and_a_table_only_to_its_own() {
        let priorities = |line: &str| {
            let track = track(line);
            ["default", "db"].map(|set| track.priority_in(&SetName::new(set)))
        };
        assert_eq!(priorities("priority = 7"), [Some(7), Some(7)]);
        assert_eq!(priorities("priority = { default = 7 }"), [Some(7), None]);
        assert_eq!(priorities("priority = { db = 7 }"), [None, Some(7)]);
    }

    #[test]
    fn failing_notify_script_counts_only_for_the_set_of_its_group() {
        let (db, mut tracked) = (SetName::new("db"), TrackedResults::default());
        let failure = ("503".to_owned(), Some(db.clone()));
        assert!(tracked.set_failing_scripts([("notify.script.a".to_owned(), failure)].into()));
        assert!(!tracked.assign_sets(&track(""), &document_with_named_set()));
        assert_eq!(
            (tracked.fault(), tracked.of_set(&db).fault().unwrap().sentence),
            (None, "503".to_owned())
        );
        assert!(tracked.set_failing_scripts(BTreeMap::new()));
        assert_eq!(tracked, TrackedResults::default());
    }
}
