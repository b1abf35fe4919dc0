//! One record for each VIP group.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

/// Records by the name of their VIP group. Indexing never panics: a group without a record has the default one, so a
/// healthy group need not be stored.
#[derive(Clone, Debug, Default)]
pub struct ByGroup<T> {
    records: BTreeMap<String, T>,
    default: T,
}

impl<T> ByGroup<T> {
    /// Iterates over the stored records, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &T)> {
        self.records.iter()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&String, &mut T)> {
        self.records.iter_mut()
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.records.values()
    }

    /// Returns the names of the stored groups whose record satisfies `predicate`.
    pub fn names_where(&self, predicate: impl Fn(&T) -> bool) -> impl Iterator<Item = &String> {
        self.iter().filter(move |(_, record)| predicate(record)).map(|(name, _)| name)
    }

    /// Returns an optional `field` of each stored record that has it, with the group's name.
    pub fn with<'a, V>(
        &'a self,
        field: impl Fn(&'a T) -> Option<V>,
    ) -> impl Iterator<Item = (&'a String, V)> {
        self.iter().filter_map(move |(name, record)| Some((name, field(record)?)))
    }

    /// Keeps only the groups whose names `keep` accepts.
    pub fn retain(&mut self, keep: impl Fn(&String) -> bool) {
        self.records.retain(|name, _| keep(name));
    }
}

impl<T: PartialEq> ByGroup<T> {
    fn differing_from_default(&self) -> impl Iterator<Item = (&String, &T)> {
        self.iter().filter(|(_, record)| **record != self.default)
    }
}

impl<T: PartialEq> PartialEq for ByGroup<T> {
    fn eq(&self, other: &Self) -> bool {
        self.differing_from_default().eq(other.differing_from_default())
    }
}

impl<T: Eq> Eq for ByGroup<T> {}

impl<T, N: AsRef<str>> Index<N> for ByGroup<T> {
    type Output = T;

    fn index(&self, group: N) -> &T {
        self.records.get(group.as_ref()).unwrap_or(&self.default)
    }
}

impl<T: Default, N: AsRef<str>> IndexMut<N> for ByGroup<T> {
    fn index_mut(&mut self, group: N) -> &mut T {
        self.records.entry(group.as_ref().to_owned()).or_default()
    }
}

/// Omits the default records.
impl<T: Default + PartialEq, N: AsRef<str>> FromIterator<(N, T)> for ByGroup<T> {
    fn from_iter<I: IntoIterator<Item = (N, T)>>(records: I) -> Self {
        let default = T::default();
        let differing = records.into_iter().filter(|(_, record)| *record != default);
        let records = differing.map(|(name, record)| (name.as_ref().to_owned(), record)).collect();
        Self { records, default }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_default_record_equals_a_missing_one() {
        let mut counts = ByGroup::<u8>::default();
        assert_eq!(counts["web"], 0);
        counts["web"] = 1;
        assert_ne!(counts, ByGroup::default());
        counts["web"] = 0;
        assert_eq!(counts, ByGroup::default());
    }
}
