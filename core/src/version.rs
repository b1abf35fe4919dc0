//! Feature levels, which determine the data that a release can read and a fleet may use (ADR 0020).
//!
//! Each release has a feature level. A fleet has a *cluster version*, which is the highest level that its agents write
//! to the log, to snapshots and to lease datagrams. It is part of the replicated state, and never decreases. Any
//! release of at least that level can run in the fleet.
//!
//! A leader raises the cluster version to [`OLDEST`] before it proposes anything else, so code may rely on everything
//! up to that level. Anything newer is a [`Feature`].

/// The feature level of this release, and the cluster version of a fleet that it creates.
pub const LEVEL: u32 = 12;

/// The feature level of the previous release, which is the oldest that can run beside this one.
pub const OLDEST: u32 = 11;

/// The first release of level [`OLDEST`].
pub const OLDEST_RELEASE: &str = "0.10.0";

/// The lowest feature level of a gRPC client that may change the document. Keys and values above it have their levels
/// for good, because such a client must not drop them.
pub const OLDEST_CLIENT: u32 = 10;

/// Something that the previous release cannot read, and that a fleet may therefore use only from a cluster version on.
///
/// Declare it as a constant, and list it in [`Self::ALL`]. Raising [`OLDEST`] then fails to compile until the feature
/// and its gates are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    level: u32,
    benefit: &'static str,
}

impl Feature {
    pub const FILE_DEFAULTS: Self = Self::new(
        12,
        "`no_quorum: adaptive`, `connections: auto` and `new_servers: auto` for every file that omits those keys",
    );
    pub const ENOUGH_SERVERS: Self =
        Self::new(12, "new real servers that do not wait while their pool needs them");
    pub const PERSISTENT_DRAIN: Self =
        Self::new(12, "removed real servers that drain in persistent TCP services too");
    pub const CROWDED_HASH_TABLES: Self = Self::new(
        12,
        "`mh` tables that work with many drained servers, and with the largest pools",
    );
    pub const REMOVAL_EVENTS: Self =
        Self::new(12, "events that tell the removal of a failing component from its recovery");
    pub const CONNECTION_COPY: Self = Self::new(
        12,
        "standbys that have the holder's connections, and `sloppy_tcp` only around a takeover",
    );

    pub const SHARED_FLEET: Self = Self::new(
        12,
        "ephemeral nodes, logins for a team's pools, and a separate drain for each author",
    );
    pub const VIP_TESTS: Self =
        Self::new(12, "discovered real servers that wait until they have the VIP");
    pub const QUIET_VOTERS: Self = Self::new(12, "voters that do less at rest");
    pub const ALL: &[Self] = &[
        Self::QUIET_VOTERS,
        Self::SHARED_FLEET,
        Self::VIP_TESTS,
        Self::CONNECTION_COPY,
        Self::FILE_DEFAULTS,
        Self::ENOUGH_SERVERS,
        Self::PERSISTENT_DRAIN,
        Self::CROWDED_HASH_TABLES,
        Self::REMOVAL_EVENTS,
    ];

    /// # Panics
    ///
    /// If every fleet has `level` anyway. For a constant, that is an error at compile time.
    #[must_use]
    pub const fn new(level: u32, benefit: &'static str) -> Self {
        assert!(level > OLDEST, "the previous release has this feature: delete it and its gates");
        Self { level, benefit }
    }

    /// Returns the minimum cluster version that the feature requires.
    #[must_use]
    pub const fn level(self) -> u32 {
        self.level
    }

    /// Describes the feature for `lvsctl upgrade status`.
    #[must_use]
    pub const fn benefit(self) -> &'static str {
        self.benefit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gate_exists_only_above_the_level_of_the_previous_release() {
        assert!(std::panic::catch_unwind(|| Feature::new(OLDEST, "")).is_err());
        assert_eq!(Feature::new(OLDEST + 1, "").level(), OLDEST + 1);
    }
}
