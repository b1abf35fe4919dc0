//! Items that other lvsmesh crates need. They may change in any release.

pub use super::conntrack::{
    CONNTRACK_SYSCTL, CONNTRACK_TABLE, ConntrackAction, ConntrackRules, ObservedConntrack,
    Selector, SourceNatRule,
};
pub use super::router_advertisements::{
    IPV6_FORWARDING_SYSCTL, Ipv6Uplinks, advertisement_sysctls,
};
