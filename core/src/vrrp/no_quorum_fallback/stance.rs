//! The takeover policy of one VIP group, derived from a node's view of the fleet.

/// Whether a director may take over and keep an unserved VIP group without a lease, although a Raft leader exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Takeover {
    /// Never. The group is released before a heartbeat is acknowledged.
    #[default]
    Forbidden,
    /// Only if adverts used to arrive. On a network that filters adverts, their absence proves nothing.
    IfAdvertsStop,
    /// Always, because no other director is serving the group properly.
    Allowed,
}

/// Conditions under which a director may take over a group without a lease. The default is the most restrictive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TakeoverPolicy {
    /// Whether holding and taking over need no reply from an arbiter: it is only the default gateway, or is down.
    pub gateway_optional: bool,
    /// Whether a holder stays although its arbiters have timed out. It goes on probing them.
    pub keeps_without_arbiter: bool,
    /// There are two voters, so no election follows the holder's death.
    pub pair: bool,
    /// The group has no address to probe, so only missing adverts show that the holder is gone.
    pub addressless: bool,
    /// A tracked item fails on this director but not on all, so missing heartbeats alone do not make it take over.
    pub has_failing_item: bool,
    /// A faulty member that advertises a priority below this value is preempted.
    pub preempts_below: u8,
    /// Whether a takeover is allowed while there is a leader.
    pub takeover: Takeover,
    /// For a group of a named failover set: how many standbys take over before this one. The heartbeats of the set's
    /// holder then take the place of a quorum.
    pub standby_position: Option<u8>,
}
