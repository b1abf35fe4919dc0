//! How log entries are applied at each cluster version.
//!
//! Stored logs still have such entries, and nodes have their snapshots at different indexes. Every node must therefore
//! get the result that the entry had when it was written. `tests/upgrade/logs` records those results.
//!
//! Add a rule only for what is derived from many kinds of entry. Any other change of behaviour travels in its entry
//! (ADR 0020).

use super::State;

/// The lowest cluster version, which is also that of a state that has none recorded.
pub const FIRST_VERSION: u32 = 2;

/// The cluster version that has no `Finalize` entry. The first delta, audit record or observation raises a fleet to it.
pub const IMPLIED_VERSION: u32 = 3;

/// The rules in force at one cluster version. All of them hold at the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Entries have events.
    pub(super) records_events: bool,
    /// A pool that switches to discovery keeps its listed real servers until the source responds.
    pub(super) seeds_discovery: bool,
    /// A real server that has traffic keeps it while its agent joins.
    pub(super) adopts_serving_machines: bool,
    /// Expired and used join tokens make room for new ones.
    pub(super) evicts_tokens: bool,
    /// Drains and overrides are recorded for the merge of a holder's journal.
    pub(super) records_recent_changes: bool,
    /// A join that replaces a member has an event, and the replaced machine gets no traffic.
    pub(super) reports_replacements: bool,
    /// A join token records that it is for several machines.
    pub(super) records_shared_tokens: bool,
    /// The event log also keeps older events that do not follow from health checks.
    pub(super) keeps_older_events: bool,
    /// A director's drain, and an operator's rollback of a pending change, have their own events.
    pub(super) reports_operator_actions: bool,
    /// A holder whose VIP groups are all on trial has no event.
    pub(super) ignores_idle_holder: bool,
    /// A real server that leaves its registry's maintenance mode gets a slow start.
    pub(super) starts_slowly_after_maintenance: bool,
    /// Drains and overrides follow a real server whose port changes to or from 0.
    pub(super) follows_port_changes: bool,
    /// Such a real server stays healthy, instead of waiting for its first result.
    pub(super) keeps_health_across_ports: bool,
    /// NAT turns on IP forwarding only for replies, unless the fleet had NAT before.
    pub(super) narrows_forwarding: bool,
    /// Under `new_servers: auto`, real servers wait only while the ready ones have the pool's quorum.
    pub(super) waits_only_with_quorum: bool,
    /// The health of a removed real server has no events.
    pub(super) ignores_removed_servers: bool,
    /// `no_quorum: adaptive` returns to the fallback after any entry that leaves too few members, such as a rejoin.
    pub(super) adapts_to_all_members: bool,

    /// A drain replaces only its own author's.
    pub(super) keeps_each_authors_drain: bool,
    /// An event names the real servers that a discovery source has added and removed.
    pub(super) reports_discovered_servers: bool,
    /// Snapshots store earlier revisions as deltas. A reader infers the cluster version from that.
    pub stores_deltas: bool,

    // The next three matter only under a leader at feature level 11, which leaves cluster version 10 in force.
    /// `mh` gets scaled weights, and keeps a drained real server that fails. All directors must have the same table.
    pub(crate) stabilizes_hash_tables: bool,
    /// An operator's certificate that names no role is a viewer's, and not an admin's.
    pub defaults_to_viewer: bool,
    /// The leader accepts reports of a machine's further addresses.
    pub accepts_address_reports: bool,
}

impl Rules {
    #[must_use]
    pub const fn at(version: u32) -> Self {
        Self {
            records_events: version >= 3,
            seeds_discovery: version >= 3,
            adopts_serving_machines: version >= 4,
            evicts_tokens: version >= 5,
            records_recent_changes: version >= 5,
            reports_replacements: version >= 6,
            records_shared_tokens: version >= 7,
            keeps_older_events: version >= 8,
            reports_operator_actions: version >= 9,
            ignores_idle_holder: version >= 10,
            starts_slowly_after_maintenance: version >= 10,
            follows_port_changes: version >= 11,
            keeps_health_across_ports: version >= 11,
            narrows_forwarding: version >= 11,
            waits_only_with_quorum: version >= 12,
            ignores_removed_servers: version >= 12,
            adapts_to_all_members: version >= 12,
            keeps_each_authors_drain: version >= 12,
            reports_discovered_servers: version >= 12,
            stores_deltas: version >= 3,
            stabilizes_hash_tables: version >= 11,
            defaults_to_viewer: version >= 11,
            accepts_address_reports: version >= 11,
        }
    }
}

impl State {
    #[must_use]
    pub const fn rules(&self) -> Rules {
        Rules::at(self.cluster_version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The recorded logs cover the other rules. These have no effect on the state.
    #[test]
    fn follower_acts_as_the_previous_release_does_at_each_version() {
        let acts = |it: Rules| {
            [it.stabilizes_hash_tables, it.defaults_to_viewer, it.accepts_address_reports]
        };
        assert_eq!([10, 11].map(Rules::at).map(acts), [[false; 3], [true; 3]]);
    }
}
