//! The size and the drops of the connection tracking table, in the calling thread's network namespace.

pub(crate) mod flows;

use std::fs::read_to_string;

use libc::NETLINK_NETFILTER;
use netlink_packet_core::NLM_F_DUMP;
use netlink_sys::Socket;

use crate::nfnetlink::{FAMILY_HEADER_LEN, attribute, exchange};

/// `IPCTNL_MSG_CT_GET_STATS_CPU` of `NFNL_SUBSYS_CTNETLINK`.
const GET_CPU_STATISTICS: u16 = 0x104;
const CTA_STATS_DROP: u16 = 10;

/// Returns the number of entries, or 0 if the kernel tracks no connections.
#[must_use]
pub fn entries() -> u64 {
    read_sysctl("count")
}

/// Returns the maximum number of entries, or 0 if there is none.
#[must_use]
pub fn capacity() -> u64 {
    read_sysctl("max")
}

fn read_sysctl(name: &str) -> u64 {
    let text = read_to_string(format!("/proc/sys/net/netfilter/nf_conntrack_{name}"));
    text.ok().and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

/// Returns how many packets connection tracking has dropped. Returns `None` for an empty table, so that it loads no
/// module on a machine without a stateful firewall.
#[must_use]
pub fn drops() -> Option<u64> {
    if entries() == 0 {
        return None;
    }
    // Ubuntu's kernels lack this file.
    match read_to_string("/proc/thread-self/net/stat/nf_conntrack") {
        Ok(text) => parse_drops(&text),
        Err(_) => query_drops(),
    }
}

/// Sums a column that has one hexadecimal number for each CPU.
fn parse_drops(text: &str) -> Option<u64> {
    let mut lines = text.lines();
    let column = lines.next()?.split_whitespace().position(|name| name == "drop")?;
    lines.map(|line| u64::from_str_radix(line.split_whitespace().nth(column)?, 16).ok()).sum()
}

/// Like [`drops`], but always through netlink. Needs `CAP_NET_ADMIN`.
#[must_use]
pub fn query_drops() -> Option<u64> {
    let socket = Socket::new(NETLINK_NETFILTER).ok()?;
    let drops_of = |statistics: &[u8]| {
        let value = attribute(statistics.get(FAMILY_HEADER_LEN..)?, CTA_STATS_DROP)?;
        Some(u64::from(u32::from_be_bytes(value.try_into().ok()?)))
    };
    let mut by_cpu = Vec::new();
    let visit = |statistics: &[u8]| by_cpu.push(drops_of(statistics));
    exchange(&socket, GET_CPU_STATISTICS, NLM_F_DUMP, &[0; FAMILY_HEADER_LEN], visit).ok()?;
    by_cpu.into_iter().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_of_all_cpus_are_summed() {
        let text =
            "entries early_drop drop\n00000009 00000001 0000000a\n00000009 00000001 00000010\n";
        assert_eq!(parse_drops(text), Some(26));
        assert_eq!(parse_drops("entries\n00000009\n"), None);
    }
}
