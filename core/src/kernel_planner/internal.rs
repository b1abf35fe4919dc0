//! Items that other lvsmesh crates need. They may change in any release.

pub use super::connection_expiry::{EXPIRE_NODEST_CONN, connection_expiry_warnings};
pub use super::deployments::{UndrainOutlook, servers_still_needed};
pub use super::directors_in_pools::{
    is_forwarded_to, missing_role_warnings, paused_sync_warning, undeclared_address_faults,
};
pub use super::exclusion::{BlockedVips, Exclusion, blocked_vips};
pub use super::full_plan::{node_needs_table, plan_node_holding};
pub use super::holder_preference::{preferred_directors_in, set_directors};
pub use super::holdings::{Holdings, vip_group_of};
pub use super::local_discovery::{discovery_pause, servers_awaiting_setup};
