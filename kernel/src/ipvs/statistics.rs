//! IPVS statistics of a service or destination.

/// `IPVS_STATS_ATTR_*`: totals since the counters were zeroed, and rates averaged over several seconds. They may be up
/// to two seconds old, because the kernel's estimator updates them.
///
/// *In* is from the client and *out* is to the client. With direct routing and tunnels, responses bypass the director,
/// so the *out* values stay 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    pub connections: u64,
    pub packets_in: u64,
    pub packets_out: u64,
    /// Bytes, IP headers included.
    pub bytes_in: u64,
    /// Bytes, IP headers included.
    pub bytes_out: u64,
    pub connections_per_second: u64,
    pub packets_in_per_second: u64,
    pub packets_out_per_second: u64,
    pub bytes_in_per_second: u64,
    pub bytes_out_per_second: u64,
}
