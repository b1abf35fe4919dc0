//! How the directors announce a VIP group with `attach: routed`.

use std::time::Duration;

use super::node::Member;

/// The `routed` settings of a VIP group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routed {
    /// Names of the directors that announce the group; empty: all.
    pub directors: Vec<String>,
    /// What happens to an address without a serving real server.
    pub unserved: Unserved,
    /// How long a director that has started stays spare; `None`: the default.
    pub warm_up: Option<Duration>,
}

impl Routed {
    /// The default warm-up with a sync daemon: three times the period in which it repeats an active connection.
    pub const WARM_UP: Duration = Duration::from_secs(30);

    /// Whether that member is one of the group's directors.
    #[must_use]
    pub fn includes(&self, member: &Member) -> bool {
        member.is_director() && (self.directors.is_empty() || self.directors.contains(&member.name))
    }

    /// The warm-up in a fleet with or without a sync daemon.
    #[must_use]
    pub fn warm_up(&self, sync: bool) -> Duration {
        self.warm_up.unwrap_or(if sync { Self::WARM_UP } else { Duration::ZERO })
    }
}

/// What happens to an address none of whose services has a serving real server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unserved {
    /// Its route stays.
    #[default]
    Announce,
    /// Its route is withdrawn, so that another site with the same address gets the clients.
    Withdraw,
}

impl Unserved {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Announce, Self::Withdraw];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Announce => "announce",
            Self::Withdraw => "withdraw",
        }
    }
}
