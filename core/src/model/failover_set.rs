//! Failover sets: the VIP groups that move together.
//!
//! The Raft leader holds the default set under its lease. A named set is elected on the segment, without a lease. See
//! `docs/adr/0016-failover-sets.md`.

use std::collections::BTreeSet;
use std::fmt;

use super::{Document, Member, Service, Vip};

/// The name of a failover set. [`Default`] gives the default set, which sorts first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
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

    /// Whether `member` is a director that the `directors` of every group in `set` allow.
    #[must_use]
    pub fn may_hold(&self, set: &SetName, member: &Member) -> bool {
        member.is_director()
            && self
                .groups_in(set)
                .all(|vip| vip.directors.is_empty() || vip.directors.contains(&member.name))
    }
}
