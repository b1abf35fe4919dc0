//! Checks the sizes of the kernel's connection tables.

use super::finding::{Check, Finding};

pub const FULL_CONNTRACK_TABLE: &str = "the connection tracking table is full, so new connections may be dropped; \
     raise net.netfilter.nf_conntrack_max";

const fn is_nearly_full(count: u64, max: u64) -> bool {
    max > 0 && count >= max - max / 10
}

/// Whether the connection tracking table is at its limit, or has just been. The kernel counts drops for other reasons
/// too, so `has_dropped` alone is no evidence.
#[must_use]
pub const fn is_conntrack_full(count: u64, max: u64, has_dropped: bool) -> bool {
    is_nearly_full(count, max) && (has_dropped || count >= max - max / 100)
}

/// Reports a connection tracking table that is nearly full. A full one drops new connections.
#[must_use]
pub fn check_conntrack_table(count: u64, max: u64) -> Option<Finding> {
    let problem = format!("the connection tracking table has {count} of at most {max} entries");
    let remedy = "raise net.netfilter.nf_conntrack_max, because a full table drops new connections";
    is_nearly_full(count, max).then(|| Finding::warning(Check::Firewall, problem, remedy))
}

/// Notes an IPVS connection table whose hash chains are long enough to slow every packet down.
#[must_use]
pub fn check_ipvs_table(entries: u64, buckets: u32) -> Option<Finding> {
    const MAX_CHAIN_LEN: u64 = 8;
    // The largest value that all supported kernels accept.
    const MAX_BITS: u32 = 20;
    // The value in deploy/modprobe. Advice to write less would override it.
    const PACKAGED_BITS: u32 = 18;
    let bits = entries.next_power_of_two().ilog2().clamp(PACKAGED_BITS, MAX_BITS);
    let fact = format!("the IPVS connection table has {entries} entries in only {buckets} buckets");
    let setting =
        format!("write `options ip_vs conn_tab_bits={bits}` to /etc/modprobe.d/ip_vs.conf");
    let advice = match bits {
        PACKAGED_BITS => format!(
            "reboot, so that the package's setting takes effect. Without the package, or if a file of your own sets \
             less, first {setting}"
        ),
        _ => format!("{setting}, and reboot"),
    };
    let is_too_small = entries > MAX_CHAIN_LEN * u64::from(buckets) && buckets < 1 << bits;
    is_too_small.then(|| Finding::note(Check::Module, fact, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_tracking_table_is_reported_from_nine_tenths() {
        let is_reported = |(count, max)| check_conntrack_table(count, max).is_some();
        assert_eq!([(899, 1000), (900, 1000), (5, 0)].map(is_reported), [false, true, false]);
    }

    #[test]
    fn nearly_full_table_counts_as_full_only_after_drops() {
        let is_full =
            |has_dropped| [10, 950, 999].map(|count| is_conntrack_full(count, 1000, has_dropped));
        assert_eq!(is_full(false), [false, false, true]);
        assert_eq!(is_full(true), [false, true, true]);
    }

    #[test]
    fn crowded_ipvs_table_is_noted_while_it_can_grow() {
        let packaged = check_ipvs_table(40_000, 4096).unwrap().remedy;
        assert!(packaged.starts_with("reboot") && packaged.contains("conn_tab_bits=18"));
        let larger = check_ipvs_table(3_000_000, 1 << 18).unwrap().remedy;
        assert!(larger.starts_with("write `options ip_vs conn_tab_bits=20`"));
        assert_eq!(check_ipvs_table(20_000, 4096), None);
        assert_eq!(check_ipvs_table(20_000_000, 1 << 20), None);
    }
}
