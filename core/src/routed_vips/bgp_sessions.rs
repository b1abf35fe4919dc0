//! The routing daemon's BGP sessions, and whether they export a VIP group.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::command::Export;
use crate::time::Mono;

/// A daemon may take this long to export a new address.
const SETTLE: Duration = Duration::from_secs(3);

/// One BGP session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// BIRD's protocol name, or FRR's neighbor.
    pub name: String,
    /// The BGP state, such as `Established` or `Active`.
    pub state: String,
    /// The BFD session to the same neighbor.
    pub bfd: Bfd,
    /// Those of the queried addresses that it exports.
    pub exports: BTreeSet<IpAddr>,
}

impl Session {
    /// Whether routes are exchanged.
    #[must_use]
    pub fn is_established(&self) -> bool {
        self.state == "Established"
    }
}

/// The state of BFD for a BGP session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bfd {
    /// There is no BFD session.
    #[default]
    Off,
    /// The neighbor does not answer.
    Down,
    /// A dead host would be noticed within a second or so.
    Up,
}

impl Bfd {
    /// The word for it, which stays.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Down => "down",
            Self::Up => "up",
        }
    }
}

/// Follows whether one group is exported.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExportMonitor {
    missing_since: Option<Mono>,
}

impl ExportMonitor {
    /// Whether each of the `announced` addresses is exported by some session.
    pub fn look(
        &mut self,
        now: Mono,
        announced: &BTreeSet<IpAddr>,
        sessions: &[Session],
    ) -> Export {
        if announced.iter().all(|address| sessions.iter().any(|it| it.exports.contains(address))) {
            self.missing_since = None;
            return if announced.is_empty() { Export::Unchecked } else { Export::Yes };
        }
        let overdue = now.since(*self.missing_since.get_or_insert(now)) >= SETTLE;
        if overdue || !sessions.iter().any(Session::is_established) {
            Export::No
        } else {
            Export::Unchecked
        }
    }
}
