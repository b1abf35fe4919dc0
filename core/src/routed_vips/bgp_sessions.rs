//! The routing daemon's BGP sessions, and whether they export a VIP group.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::command::Export;
use crate::model::keyword_enum;
use crate::time::Mono;

/// Time that a routing daemon may take to export a new address.
const EXPORT_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// Maximum number of a group's addresses looked up at a time, because each needs one query per session.
const LOOKUP_BATCH_SIZE: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// BIRD's protocol name, or FRR's neighbor.
    pub name: String,
    /// The router's address. `None` if the neighbor is configured only by interface.
    pub neighbor: Option<IpAddr>,
    /// The BGP state, such as `Established` or `Active`.
    pub state: String,
    /// The BFD session to the same neighbor.
    pub bfd: Bfd,
    /// The queried addresses that this session exports.
    pub exports: BTreeSet<IpAddr>,
}

impl Session {
    #[must_use]
    pub fn is_established(&self) -> bool {
        self.state == "Established"
    }
}

keyword_enum!(
    /// The state of BFD for a BGP session. The names appear in output, and are stable.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub enum Bfd {
        /// There is no BFD session.
        #[default]
        Off = "off",
        /// The BFD neighbor does not respond.
        Down = "down",
        /// BFD is up, so a dead host is detected within about a second.
        Up = "up",
    }
);

/// Tracks whether the routing daemon exports one group's addresses.
#[derive(Clone, Debug, Default)]
pub struct ExportMonitor {
    /// The next batch begins after this address.
    last_confirmed_address: Option<IpAddr>,
    unexported_since: Option<Mono>,
}

impl ExportMonitor {
    /// Returns the addresses to look up next, cycling through all of them. A batch is repeated until it is exported.
    #[must_use]
    pub fn batch(&self, announced: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        let later = announced.iter().filter(|it| Some(**it) > self.last_confirmed_address);
        later.chain(announced).take(LOOKUP_BATCH_SIZE).copied().collect()
    }

    /// Checks that some session exports each address of the current [`batch`](Self::batch), and if so advances to the
    /// next batch.
    pub fn check_exports(
        &mut self,
        now: Mono,
        announced: &BTreeSet<IpAddr>,
        sessions: &[Session],
    ) -> Export {
        let batch = self.batch(announced);
        if batch.iter().all(|address| sessions.iter().any(|it| it.exports.contains(address))) {
            let later = announced.iter().filter(|it| Some(**it) > self.last_confirmed_address);
            (self.last_confirmed_address, self.unexported_since) =
                (later.copied().nth(LOOKUP_BATCH_SIZE - 1), None);
            return if announced.is_empty() { Export::Unchecked } else { Export::Yes };
        }
        let overdue = now.since(*self.unexported_since.get_or_insert(now)) >= EXPORT_GRACE_PERIOD;
        if overdue || !sessions.iter().any(Session::is_established) {
            Export::No
        } else {
            Export::Unchecked
        }
    }
}
