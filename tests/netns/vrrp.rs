//! VRRP adverts, and other VRRP routers on the segment.

mod beside;
mod groups;
mod ipv6;
mod keepalived;
mod odd;
mod others;
