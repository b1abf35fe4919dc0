//! How the directors announce a VIP group with `attach: routed`.

use std::time::Duration;

use super::keywords::keyword_enum;
use super::node::Member;

/// The `routed` settings of a VIP group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routed {
    /// Names of the directors that announce the group. Empty selects all.
    pub directors: Vec<String>,
    pub unserved: Unserved,
    /// How long a director announces only a backup route after it starts. `None` uses the default.
    pub warm_up: Option<Duration>,
}

impl Routed {
    /// Default warm-up with a sync daemon, which is three times the period at which it resends an active connection.
    pub const WARM_UP: Duration = Duration::from_secs(30);

    /// Whether the member is one of the group's directors.
    #[must_use]
    pub fn includes(&self, member: &Member) -> bool {
        member.is_director() && (self.directors.is_empty() || self.directors.contains(&member.name))
    }

    /// Returns the configured warm-up or the default, which is zero without a sync daemon.
    #[must_use]
    pub fn warm_up(&self, has_sync_daemon: bool) -> Duration {
        self.warm_up.unwrap_or(if has_sync_daemon { Self::WARM_UP } else { Duration::ZERO })
    }
}

keyword_enum!(
    /// Whether a routed VIP stays announced when none of its services has a usable real server.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub enum Unserved as "policy" {
        /// Keeps announcing the route.
        #[default]
        Announce = "announce",
        /// Withdraws the route, so that another site with the same address gets the clients.
        Withdraw = "withdraw",
    }
);
