//! Keywords of keepalived's forks. Unlike an unknown keyword, each may have had an effect.

use super::definition::{Keyword, changed, unsupported};

const SOURCE_NAT_NOTE: &str = "source NAT uses the holder's own address";
const FILTER_NOTE: &str = "filter or limit clients with a firewall";
const MATCH_NOTE: &str = "mark the packets with a firewall, and use a `fwmark` service";
const NO_EQUIVALENT_NOTE: &str = "IPVS has no equivalent";

pub(super) const TOP_LEVEL: &[Keyword] = &[
    changed("local_address_group", SOURCE_NAT_NOTE).with_list().forks_only(),
    unsupported("allow_address_group", FILTER_NOTE).with_list().forks_only(),
    unsupported("deny_address_group", FILTER_NOTE).with_list().forks_only(),
    unsupported("tunnel_group", "tunnels belong in the system's network configuration")
        .with_list()
        .forks_only(),
];

pub(super) const INSTANCE: &[Keyword] = &[
    unsupported("dpdk_interface", "lvsmesh uses only the kernel's interfaces").forks_only(),
    unsupported("vrrp_unicast_bind", "write `unicast_src_ip`").forks_only(),
    unsupported("vrrp_unicast_peer", "write a `unicast_peer` block").forks_only(),
];

pub(super) const VIRTUAL_SERVER: &[Keyword] = &[
    changed("laddr_group_name", SOURCE_NAT_NOTE).forks_only(),
    unsupported("syn_proxy", "IPVS has no SYN proxy: rely on the real servers' SYN cookies")
        .forks_only(),
    unsupported("daddr_group_name", FILTER_NOTE).forks_only(),
    unsupported("waddr_group_name", FILTER_NOTE).forks_only(),
    unsupported("bps", FILTER_NOTE).forks_only(),
    unsupported("limit_proportion", FILTER_NOTE).forks_only(),
    unsupported("src-range", MATCH_NOTE).forks_only(),
    unsupported("dst-range", MATCH_NOTE).forks_only(),
    unsupported("iif", MATCH_NOTE).forks_only(),
    unsupported("oif", MATCH_NOTE).forks_only(),
    unsupported("establish_timeout", "`fleet.ipvs.timeouts` applies to all services").forks_only(),
    unsupported("est_timeout", "`fleet.ipvs.timeouts` applies to all services").forks_only(),
    unsupported("vip_bind_dev", "use --vip-interface or --vip-routed").forks_only(),
    unsupported("hash_target", NO_EQUIVALENT_NOTE).forks_only(),
    unsupported("proxy_protocol", NO_EQUIVALENT_NOTE).forks_only(),
    unsupported("quic", NO_EQUIVALENT_NOTE).forks_only(),
    unsupported("expire_quiescent_conn", NO_EQUIVALENT_NOTE).forks_only(),
    unsupported("snat_rule", NO_EQUIVALENT_NOTE).with_list().forks_only(),
];
