//! The kernel interface of lvsmesh: reads and changes one machine's kernel state through netlink, raw sockets and
//! sysctls.
//!
//! This crate makes no decisions. It performs each [`Action`] that [`lvsmesh_core::kernel_diff`] produces. It has two
//! main users:
//!
//! - The reconciler uses the [`Kernel`] trait. [`Linux`] is the real implementation. [`fake::FakeKernel`] is an
//!   in-memory one that returns the same errors. One test suite runs against both.
//! - The lease thread uses [`vip_netlink_socket`], [`egress_filter`] and [`raw`]. These calls are blocking, use
//!   pre-encoded messages and do not allocate when sending.
//!
//! Network namespaces: every socket, and `/proc/sys/net`, belongs to the namespace of the *thread* that opened it.

pub mod address;
pub mod clock;
pub mod conntrack;
mod constants;
pub mod datagram_error_queue;
pub mod dummy_devices;
pub mod egress_filter;
mod error;
pub mod fake;
mod fou;
pub mod gateway;
mod genl;
pub mod icmp_echo;
pub mod interface;
pub mod ipvs;
pub mod macvlan;
pub mod modules;
pub mod neighbour;
mod netlink_backend;
mod nfnetlink;
mod nft;
pub mod offload;
pub mod poll;
pub mod raw;
pub mod routing;
pub mod runtime_state_file;
pub mod socket_listing;
mod socket_priority;
pub mod sysctl;
mod tunnels_and_routes;
pub mod vip_netlink_socket;
pub mod vip_probe;

pub use interface::address_list::share_address_list;
pub use interface::host_addresses::host_addresses;
pub use interface::machine_addresses::{machine_addresses, machine_interfaces};
pub use interface::machine_macs::machine_macs;
pub use interface::prefixed_vips::prefixed_vips;
pub use nft::copy_guard::TABLE as COPY_GUARD_TABLE;
pub use nft::exclusion::{
    TABLE as EXCLUSION_TABLE, delete_exclusion_table, list_exclusion_table, replace_exclusion_table,
};
pub use nft::ruleset::list_firewall_rules;
pub use nft::table_watch::TableWatch;
pub use raw::frame_watch::{FrameWatch, ShortFrameCounter};
pub use routing::events::RouteEvents;
pub use socket_priority::bind_with_priority;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
pub use vip_probe::syn::send_syn;

pub use constants::TIMEOUT;
pub(crate) use constants::{PROTOCOL_MARK, ROUTE_PROTOCOL};
pub use error::{Errno, KernelError, ipvs_missing};
use lvsmesh_core::kernel_diff::ConntrackRules;
use lvsmesh_core::kernel_diff::forwarding::{link_sysctls, redirect_sysctls};
use lvsmesh_core::kernel_diff::ip_forwarding::NatReplies;
use lvsmesh_core::kernel_diff::ipvs_settings::WantedGlobals;
use lvsmesh_core::kernel_diff::{
    Action, Address, NodePlan, Observed, Owned, ServiceKey, ServiceSpec, Sysctl, Table,
};
pub use netlink_backend::Linux;

/// Selects the kernel state that [`Kernel::observe`] reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// Whether to read the IPVS table. If not, [`Observed::table`] is `None`.
    pub ipvs: bool,
    /// Whether to read the IPVS timeouts and sync daemons. If not, [`Observed::globals`] is `None`.
    pub globals: bool,
    /// Sysctls to read. Any that do not exist are absent from [`Observed::sysctls`].
    pub sysctls: BTreeSet<Sysctl>,
    /// Addresses for which to read the `accept_redirects` sysctl of each interface whose subnet contains them. See
    /// [`redirect_sysctls`].
    pub redirects: BTreeSet<IpAddr>,
    /// The NAT replies for which to find [`Observed::reply_sysctls`].
    pub nat_replies: NatReplies,
    /// Whether to read tunnel devices, policy rules and routes.
    pub paths: bool,
    /// Limits the routes to these tables and those that lvsmesh's rules name, because the main table may be huge.
    pub route_tables: Option<BTreeSet<u32>>,
    /// Whether to read GUE ports.
    pub gue: bool,
    /// Whether to read the nftables table that sets firewall marks.
    pub marks: bool,
    /// Whether to read the nftables table for `notrack` and source NAT.
    pub conntrack: bool,
}

impl Scope {
    /// Returns the scope needed to apply `plan` and to undo the changes recorded in `owned`. `ipvs` selects whether to
    /// read the IPVS table.
    #[must_use]
    pub fn for_plan(ipvs: bool, plan: &NodePlan, owned: &Owned) -> Self {
        let paths = &plan.real_server.paths;
        let tunnel_sysctls = paths.tunnels.values().flat_map(link_sysctls).map(|(name, _)| name);
        let desired_sysctls = plan.real_server.sysctls.keys().chain(plan.director.sysctls.keys());
        Self {
            ipvs,
            globals: plan.director.globals != WantedGlobals::default()
                || !owned.timeouts.is_empty()
                || !owned.daemons.is_empty(),
            sysctls: desired_sysctls
                .chain(owned.sysctls.keys())
                .cloned()
                .chain(tunnel_sysctls)
                .collect(),
            redirects: paths.ipv6_ends(),
            nat_replies: plan.director.nat_replies.clone(),
            paths: !paths.is_empty() || !owned.paths.is_empty(),
            route_tables: Some(
                paths.routes.union(&owned.paths.routes).map(|it| it.table).collect(),
            ),
            gue: !paths.ports.is_empty() || !owned.paths.ports.is_empty(),
            marks: !plan.director.marks.is_empty() || owned.marks,
            conntrack: !plan.director.conntrack.is_empty() || owned.conntrack,
        }
    }

    /// All sysctls to read on a machine with these addresses.
    fn sysctls_to_read(&self, addresses: &BTreeSet<Address>) -> BTreeSet<Sysctl> {
        &self.sysctls | &redirect_sysctls(&self.redirects, addresses)
    }
}

/// One machine's kernel, as the reconciler uses it.
pub trait Kernel: Send {
    /// Reads the addresses of all interfaces, and the state that `scope` selects.
    ///
    /// [`Observed::table`] is `None` if the kernel has no IPVS. That is not an error, because a real server does not
    /// need IPVS. Use [`ipvs_missing`] for a node that does. The parts are read in sequence, not atomically.
    ///
    /// # Errors
    ///
    /// If a request fails, or gets no response within [`TIMEOUT`].
    fn observe(
        &mut self,
        scope: &Scope,
    ) -> impl Future<Output = Result<Observed, KernelError>> + Send;

    /// Performs one operation, once, and returns when the kernel has acknowledged it.
    ///
    /// # Errors
    ///
    /// Returns the kernel's error unchanged:
    ///
    /// - Adding an object that exists: `EEXIST`.
    /// - Services: `ESRCH` if the service does not exist, also in operations on its destinations. `ENOENT` for an
    ///   unavailable scheduler or persistence engine.
    /// - Destinations: `ENOENT` if it does not exist, `ERANGE` if the lower threshold exceeds the upper.
    /// - Addresses: `ENODEV` for an unknown interface, `EADDRNOTAVAIL` when removing a missing address.
    /// - Sysctls: `ENOENT`.
    /// - Tunnels: `EOPNOTSUPP` for an unsupported kind, `EEXIST` if another tunnel receives the same packets.
    /// - Routes: `ENETUNREACH` if the gateway is not on a connected network.
    /// - Any IPVS operation on a kernel without IPVS: [`KernelError::IpvsMissing`].
    ///
    /// If the future is cancelled, the operation may or may not have taken effect. The next observation shows which.
    fn perform(&mut self, action: &Action) -> impl Future<Output = Result<(), KernelError>> + Send;

    /// Performs operations in order, pipelined where the kernel interface allows it. Returns one result per operation,
    /// in order. A rejected operation does not stop the others.
    ///
    /// Errors are as for [`perform`](Self::perform). If [`KernelError::is_uncertain`], the operation may have taken
    /// effect.
    ///
    /// If the future is cancelled, it is unknown which operations took effect.
    fn perform_all(
        &mut self,
        actions: &[&Action],
    ) -> impl Future<Output = Vec<Result<(), KernelError>>> + Send;

    /// Lists the IPVS services without their destinations, or returns `None` if the kernel has no IPVS. The cost does
    /// not depend on the number of destinations.
    ///
    /// # Errors
    ///
    /// As [`observe`](Self::observe).
    fn services(
        &mut self,
    ) -> impl Future<Output = Result<Option<BTreeMap<ServiceKey, ServiceSpec>>, KernelError>> + Send;

    /// Reads the given IPVS services with their destinations, and skips any that do not exist. Returns `None` if the
    /// kernel has no IPVS.
    ///
    /// # Errors
    ///
    /// As [`observe`](Self::observe).
    fn read_services(
        &mut self,
        keys: &BTreeSet<ServiceKey>,
    ) -> impl Future<Output = Result<Option<Table>, KernelError>> + Send;

    /// Whether a program other than the agent has a VRRP socket.
    fn has_other_vrrp_daemon(&mut self) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// Starts to reset the UDP flows that began without the source NAT of `rules`. Their services must exist.
    fn reset_untranslated_flows(&mut self, _rules: &ConntrackRules) {}

    /// Installs or removes the rule that keeps local users from forging the records of the copy. Installing it again
    /// repairs it.
    ///
    /// # Errors
    ///
    /// If `nft` is missing, fails or times out.
    fn set_copy_guard(
        &mut self,
        is_wanted: bool,
    ) -> impl Future<Output = Result<(), KernelError>> + Send;

    /// Waits until one of these nftables tables may have been changed or deleted. Cancel safe.
    fn nft_tables_changed(&mut self, _tables: &[&'static str]) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}
