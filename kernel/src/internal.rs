//! Items that other lvsmesh crates need. They may change in any release.

pub use crate::interface::host_addresses::host_addresses;
pub use crate::interface::machine_addresses::{machine_addresses, machine_interfaces};
pub use crate::interface::machine_macs::machine_macs;
pub use crate::interface::prefixed_vips::prefixed_vips;
pub use crate::nft::exclusion::{
    TABLE as EXCLUSION_TABLE, delete_exclusion_table, list_exclusion_table, replace_exclusion_table,
};
pub use crate::nft::ruleset::list_firewall_rules;
pub use crate::nft::table_watch::TableWatch;
pub use crate::raw::frame_watch::{FrameWatch, ShortFrameCounter};
pub use crate::routing::events::RouteEvents;
pub use crate::socket_priority::bind_with_priority;
pub use crate::vip_probe::syn::send_syn;
