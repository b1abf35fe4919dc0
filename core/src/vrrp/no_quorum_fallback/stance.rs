//! What a node's view of the fleet allows one VIP group to do.

/// Whether a group that nobody answers for may be taken, and kept, although there is a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Takeover {
    /// No. The group is released before a heartbeat is acknowledged.
    #[default]
    Forbidden,
    /// Only if adverts used to arrive. On a network that filters them, silence means nothing.
    IfAdvertsStop,
    /// Yes: no other director is serving it well.
    Allowed,
}

/// The default allows least.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stance {
    /// The arbiters are only default gateways. A holder does not need them, and a standby can use other evidence.
    pub gateway_optional: bool,
    /// There are two voters, so no election follows the holder's death.
    pub pair: bool,
    /// The group has no address to probe, so only missing adverts show that the holder is gone.
    pub addressless: bool,
    /// An unfit member below this priority is preempted.
    pub preempts_below: u8,
    /// What applies while there is a leader.
    pub takeover: Takeover,
}
