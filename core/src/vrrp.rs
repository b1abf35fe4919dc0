//! VRRP compatibility: the holder sends adverts, but adverts do not elect it.
//!
//! The lease decides the holder. Adverts announce it to switches, keepalived backups and packet captures.
//!
//! Implemented:
//! - Version 2 packets (RFC 3768 §5.3), with authentication types 0 and 1 (RFC 2338 §5.3.6).
//! - Version 3 packets over IPv4 and IPv6 (RFC 9568 §5.2), and decoding of keepalived's version 2 over IPv6.
//! - Priority comparison and timers (RFC 9568 §6).
//!
//! Deliberately not implemented: virtual MACs (§7.3) and the election (§6.4). Adverts move a VIP between nodes only if
//! the fleet's `no_quorum` policy allows it ([`no_quorum_fallback`]).

pub(crate) mod address_conflicts;
pub(crate) mod advert_comparison;
pub mod foreign_master_coexistence;
mod master;
pub mod no_quorum_fallback;
pub mod packet;
pub mod virtual_router;

pub use foreign_master_coexistence::Coexist;
pub use master::Master;
pub(crate) use no_quorum_fallback::Fallback;
pub use packet::{Advert, DecodeError, Mismatch};

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// IP protocol number.
pub const PROTOCOL: u8 = 112;

/// IPv4 multicast group for adverts.
pub const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 18);

/// IPv6 multicast group for adverts.
pub const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x12);

/// Returns the VRRP multicast group for the address family of `source`.
#[must_use]
pub const fn group(source: IpAddr) -> IpAddr {
    match source {
        IpAddr::V4(_) => IpAddr::V4(GROUP),
        IpAddr::V6(_) => IpAddr::V6(GROUP_V6),
    }
}

/// Required TTL or hop limit. An advert with any other value was routed and is invalid (RFC 9568 §5.1.1.3).
pub const TTL: u8 = 255;

/// Priority 0: the master is shutting down, and its backups take over after the skew time (RFC 9568 §5.2.4).
pub const PRIORITY_GOODBYE: u8 = 0;
