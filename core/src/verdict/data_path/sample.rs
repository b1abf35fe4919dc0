//! Samples of the IPVS connection table: how often to take them, and which of their entries can be compared.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::diagnosis::{Probe, Reply, Scheduled};
use super::listener::{Listener, Server};

/// Minimum interval between samples of the connection table, and between batches of probes.
pub const TICK: Duration = Duration::from_secs(5);

/// A TCP connection in the IPVS table.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The real server.
    pub destination: SocketAddr,
    /// The kernel's name for the TCP state, such as `SYN_RECV`.
    pub state: String,
    /// Seconds until the entry expires. Each packet resets the timer.
    pub expires: u64,
    /// The entry's index in table order.
    pub position: usize,
}

impl Entry {
    pub(super) fn is_half_open(&self) -> bool {
        matches!(self.state.as_str(), "SYN_RECV" | "SYNACK")
    }
}

/// A sample of the IPVS connection table: its first entries, in the kernel's hash order.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// Keyed by client address and virtual address.
    pub entries: BTreeMap<(SocketAddr, SocketAddr), Entry>,
    /// Whether the sample covers the whole table.
    pub complete: bool,
    /// The CPU time that the kernel spent on listing the entries.
    pub cost: Duration,
}

impl Sample {
    /// The cost at which a sample must end. It keeps the interval short enough to see a half-open connection twice in
    /// the minute for which IPVS keeps it.
    pub const MAX_COST: Duration = Duration::from_millis(250);

    /// Returns the time until the next sample, which limits the kernel's work to 1 % of a core.
    #[must_use]
    pub fn interval(&self) -> Duration {
        TICK.max(self.cost.saturating_mul(100))
    }

    /// Returns the table position up to which `earlier` also sampled. Beyond it, an entry that `earlier` lacks may be
    /// an old connection that entered the sample because the table shrank.
    ///
    /// Returns `None` if the samples cover unrelated parts of the table. A kernel that resizes the table also changes
    /// its hash key, so that few entries remain in the sample, or they are in random order.
    pub(super) fn overlap_end(&self, earlier: &Self) -> Option<usize> {
        if earlier.complete {
            return Some(usize::MAX);
        }
        let mut common: Vec<(usize, usize)> = self
            .entries
            .iter()
            .filter_map(|(key, entry)| Some((entry.position, earlier.entries.get(key)?.position)))
            .collect();
        common.sort_unstable();
        // Random order swaps half of the neighbours. Reading a changing table swaps only a few.
        let swapped = common.array_windows().filter(|[first, second]| first.1 > second.1).count();
        let is_same_part = 8 * common.len() >= earlier.entries.len() && 4 * swapped <= common.len();
        is_same_part.then(|| common.last().map_or(0, |(position, _)| *position))
    }

    /// Combines a probe's reply with its table entry. Returns `None` if the probing machine, whose addresses are
    /// `prober`, may be the chosen real server, because a machine drops packets that come from its own address.
    #[must_use]
    pub fn probe(
        &self,
        listener: &Listener,
        source: SocketAddr,
        reply: Reply,
        prober: &[IpAddr],
    ) -> Option<Probe> {
        let is_prober =
            |it: &Server| it.address.ip() == source.ip() || prober.contains(&it.address.ip());
        let scheduled = match self.entries.get(&(source, listener.probe_address()?)) {
            Some(entry) => Scheduled::To(
                listener.server(entry.destination).filter(|it| !is_prober(it))?.address,
            ),
            None if self.complete => Scheduled::No,
            None if listener.servers.iter().any(is_prober) => return None,
            None => Scheduled::Unknown,
        };
        Some(Probe { reply, scheduled })
    }
}
