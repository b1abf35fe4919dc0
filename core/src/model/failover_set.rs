//! Failover sets: the VIP groups that move together.
//!
//! The Raft leader holds the default set under its lease. A named set is elected on the segment, without a lease. See
//! `docs/adr/0016-failover-sets.md`.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};

use super::{Document, Member, Service, Vip};

/// The name of a failover set. [`Default`] gives the default set, which sorts first.
#[derive(Clone, Debug, Default, Eq)]
pub struct SetName(String);

impl SetName {
    /// The set that the Raft leader holds.
    pub const DEFAULT: Self = Self(String::new());
    /// How users refer to the default set.
    pub const DEFAULT_KEYWORD: &'static str = "default";

    /// Returns the set called `name`. Both `default` and the empty string name the default set.
    #[must_use]
    pub fn new(name: &str) -> Self {
        if name == Self::DEFAULT_KEYWORD { Self::DEFAULT } else { Self(name.to_owned()) }
    }

    #[must_use]
    pub fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the name for messages and stored data, which is empty for the default set.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns what is compared. An empty string has a dangling pointer, with which glibc's `memcmp` for AVX-512 takes
    /// about a hundred times as long.
    fn key(&self) -> Option<&str> {
        Some(self.as_str()).filter(|name| !name.is_empty())
    }
}

impl PartialEq for SetName {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Ord for SetName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for SetName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for SetName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// Formats the default set as `default`.
impl fmt::Display for SetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(if self.is_default() { Self::DEFAULT_KEYWORD } else { &self.0 })
    }
}

impl Document {
    /// Returns the sets that have a VIP group, the default set first.
    #[must_use]
    pub fn failover_sets(&self) -> BTreeSet<&SetName> {
        self.held().map(|vip| &vip.failover_set).collect()
    }

    /// Returns the named sets, sorted by name.
    pub fn named_sets(&self) -> impl Iterator<Item = &SetName> {
        self.failover_sets().into_iter().filter(|set| !set.is_default())
    }

    /// Whether a VIP group is in a named set.
    #[must_use]
    pub fn has_named_sets(&self) -> bool {
        self.held().any(|vip| !vip.failover_set.is_default())
    }

    /// Whether there are named sets, and the default set has no group. The leader's lease then covers no VIP.
    #[must_use]
    pub fn has_only_named_sets(&self) -> bool {
        self.has_named_sets() && self.held().all(|vip| !vip.failover_set.is_default())
    }

    /// Returns the VIP groups of `set`. Routed groups belong to no set.
    pub fn groups_in<'a>(&'a self, set: &'a SetName) -> impl Iterator<Item = &'a Vip> {
        self.held().filter(move |vip| vip.failover_set == *set)
    }

    /// Returns the set of a service's VIP group, or `None` if that group is routed.
    #[must_use]
    pub fn set_of(&self, service: &Service) -> Option<&SetName> {
        self.held().find(|vip| vip.name == service.vip).map(|vip| &vip.failover_set)
    }

    /// Whether `member` is a director that the `directors` of every group in `set` allow. This visits every group, so
    /// a loop over groups or services uses [`AllowedDirectors`].
    #[must_use]
    pub fn may_hold(&self, set: &SetName, member: &Member) -> bool {
        member.is_director()
            && self
                .groups_in(set)
                .all(|vip| vip.directors.is_empty() || vip.directors.contains(&member.name))
    }
}

/// The directors that a document allows to hold each failover set.
#[derive(Debug)]
pub struct AllowedDirectors<'a>(BTreeMap<&'a SetName, BTreeSet<&'a str>>);

impl<'a> AllowedDirectors<'a> {
    #[must_use]
    pub fn new(document: &'a Document) -> Self {
        // A set is missing if none of its groups lists directors.
        let mut by_set = BTreeMap::<_, BTreeSet<&str>>::new();
        for vip in document.held().filter(|vip| !vip.directors.is_empty()) {
            let listed: BTreeSet<&str> = vip.directors.iter().map(String::as_str).collect();
            by_set
                .entry(&vip.failover_set)
                .and_modify(|common| common.retain(|name| listed.contains(name)))
                .or_insert(listed);
        }
        Self(by_set)
    }

    /// Whether every group in `set` allows a director with this name.
    #[must_use]
    pub fn allows(&self, set: &SetName, name: &str) -> bool {
        self.0.get(set).is_none_or(|names| names.contains(name))
    }

    /// Like [`Document::may_hold`].
    #[must_use]
    pub fn may_hold(&self, set: &SetName, member: &Member) -> bool {
        member.is_director() && self.allows(set, &member.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_names_compare_like_their_stored_form() {
        let sets = ["", "default", "a", "db", "web"].map(SetName::new);
        for (a, b) in sets.iter().flat_map(|a| sets.iter().map(move |b| (a, b))) {
            assert_eq!(a.cmp(b), a.as_str().cmp(b.as_str()));
            assert_eq!(a == b, a.as_str() == b.as_str());
        }
    }

    #[test]
    fn a_set_allows_the_directors_that_all_its_groups_allow() {
        let group = |set: &str, directors: &[&str]| Vip {
            failover_set: SetName::new(set),
            directors: directors.iter().map(|&name| name.to_owned()).collect(),
            ..Vip::new("group", "eth0", 1, Vec::new())
        };
        let vips = vec![
            group("", &["a", "b"]),
            group("db", &["a"]),
            group("", &[]),
            group("", &["b", "c"]),
            group("web", &[]),
        ];
        let document = Document { vips, ..Document::default() };
        let allowed = AllowedDirectors::new(&document);
        let allows = |set| ["a", "b", "c"].map(|name| allowed.allows(&SetName::new(set), name));
        assert_eq!(allows(""), [false, true, false]);
        assert_eq!(allows("db"), [true, false, false]);
        assert_eq!(allows("web"), [true; 3]);
    }
}
