//! ARP and IPv6 neighbour discovery packets.

pub mod arp;
pub mod ndp;
