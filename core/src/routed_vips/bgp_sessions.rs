//! The routing daemon's BGP sessions, and whether they export a VIP group.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::command::Export;
use crate::time::Mono;

/// A daemon may take this long to export a new address.
const SETTLE: Duration = Duration::from_secs(3);

/// So many addresses of a group are looked up at a time, because each takes a query for each session.
const BATCH: usize = 16;

/// One BGP session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// BIRD's protocol name, or FRR's neighbor.
    pub name: String,
    /// The router, unless only its interface is configured.
    pub neighbor: Option<IpAddr>,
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
#[derive(Clone, Debug, Default)]
pub struct ExportMonitor {
    /// The next batch begins after this address.
    last: Option<IpAddr>,
    missing_since: Option<Mono>,
}

impl ExportMonitor {
    /// The addresses to look up next: all of them in turn. A batch is repeated until it is exported.
    #[must_use]
    pub fn batch(&self, announced: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        let later = announced.iter().filter(|it| Some(**it) > self.last);
        later.chain(announced).take(BATCH).copied().collect()
    }

    /// Whether each address of the [`batch`](Self::batch) is exported by some session.
    pub fn look(
        &mut self,
        now: Mono,
        announced: &BTreeSet<IpAddr>,
        sessions: &[Session],
    ) -> Export {
        let batch = self.batch(announced);
        if batch.iter().all(|address| sessions.iter().any(|it| it.exports.contains(address))) {
            let later = announced.iter().filter(|it| Some(**it) > self.last);
            (self.last, self.missing_since) = (later.copied().nth(BATCH - 1), None);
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
