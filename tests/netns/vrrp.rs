//! VRRP adverts, and other VRRP routers on the segment.

mod advert_link;
mod coexistence;
mod groups;
mod invalid_adverts;
mod ipv6;
mod keepalived;
mod neighbours;
mod third_party;
mod virtual_mac;
