//! The nftables table that drops clients' packets while a mandatory tracked item excludes this director.
//!
//! Its chain runs before destination NAT and IPVS, so it also covers the published ports of containers.

use lvsmesh_core::kernel_target::BlockedVips;

use super::{apply_script, list_table_as_text, render_deletion};
use crate::error::KernelError;

pub const TABLE: &str = "lvsmesh_exclusion";

/// Lets local connections pass, and what a real server needs besides its ports: ICMP errors, NDP, and later fragments.
/// Those have no port, and are never reassembled if the first fragment is dropped.
const CHAIN_START: &str = "  chain prerouting {
    type filter hook prerouting priority raw; policy accept;
    iif lo accept
    icmp type != echo-request accept
    icmpv6 type != echo-request accept
    ip frag-off & 0x1fff != 0 accept
    frag frag-off != 0 accept
";

/// Creates or replaces the table in one transaction.
///
/// # Errors
///
/// If `nft` is missing, fails or times out.
pub async fn replace_exclusion_table(vips: &BlockedVips) -> Result<(), KernelError> {
    apply_script("set nftables table", TABLE, &render_script(vips)).await
}

/// Deletes the table if it exists.
///
/// # Errors
///
/// If `nft` is missing, fails or times out.
pub async fn delete_exclusion_table() -> Result<(), KernelError> {
    apply_script("remove nftables table", TABLE, &render_deletion(TABLE)).await
}

/// Returns the table's listing, or `None` if it does not exist or cannot be read. Reloading a firewall may remove the
/// table, or restore one that was saved with it.
pub async fn list_exclusion_table() -> Option<Vec<u8>> {
    list_table_as_text(TABLE).await
}

fn render_script(vips: &BlockedVips) -> String {
    let mut text = format!("{}table inet {TABLE} {{\n{CHAIN_START}", render_deletion(TABLE));
    for (version, is_ipv6) in [("ip", false), ("ip6", true)] {
        let mut addresses: Vec<String> = Vec::new();
        for (address, open_ports) in vips.iter().filter(|(it, _)| it.is_ipv6() == is_ipv6) {
            addresses.push(address.to_string());
            for (protocol, ranges) in open_ports {
                let ports: Vec<String> = ranges.iter().map(ToString::to_string).collect();
                let (protocol, ports) = (protocol.name(), ports.join(", "));
                text += &format!(
                    "    {version} daddr {address} {protocol} dport {{ {ports} }} accept\n"
                );
            }
        }
        if !addresses.is_empty() {
            text += &format!("    {version} daddr {{ {} }} drop\n", addresses.join(", "));
        }
    }
    text + "  }\n}\n"
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{PortRange, Protocol};

    use super::*;

    #[test]
    fn script_accepts_the_open_ports_before_it_drops() {
        let mut vips = BlockedVips::new();
        for address in ["192.0.2.2", "2001:db8::1"] {
            vips.entry(address.parse().unwrap()).or_default();
        }
        let ports = [PortRange { first: 80, last: 80 }, PortRange { first: 8000, last: 8099 }];
        vips.entry("192.0.2.1".parse().unwrap()).or_default().insert(Protocol::Tcp, ports.into());
        let expected = format!(
            "\
add table inet lvsmesh_exclusion
delete table inet lvsmesh_exclusion
table inet lvsmesh_exclusion {{
{CHAIN_START}    ip daddr 192.0.2.1 tcp dport {{ 80, 8000-8099 }} accept
    ip daddr {{ 192.0.2.1, 192.0.2.2 }} drop
    ip6 daddr {{ 2001:db8::1 }} drop
  }}
}}
"
        );
        assert_eq!(render_script(&vips), expected);
    }
}
