//! The validated model of the desired state. A [`Document`] satisfies every rule that can be checked without the
//! fleet's state.

pub(crate) mod address_families;
mod by_group;
mod discovery;
mod document_delta;
mod failover_set;
mod forwarding;
mod health_check;
pub mod ipvs;
mod keywords;
mod nat_services;
mod node;
mod notifications;
mod pool;
mod pool_index;
mod routed_vips;
mod routes_and_rules;
mod secret;
mod service;
pub(crate) mod service_ports;
mod service_registration;
pub mod text;
mod tls;
mod trial;
mod vip;
mod vip_index;

use std::time::Duration;

pub use by_group::ByGroup;
pub use discovery::*;
pub use document_delta::*;
pub use failover_set::{AllowedDirectors, SetName};
pub use forwarding::*;
pub use health_check::*;
pub use ipvs::{Connections, IpForward, Ipvs, Sync, SysctlProfile, Sysctls, Timeouts};
pub(crate) use keywords::Keywords;
pub use keywords::keyword_enum;
pub use node::*;
pub use notifications::*;
pub use pool::*;
pub use pool_index::PoolIndex;
pub use routed_vips::{Routed, Unserved};
pub use routes_and_rules::{MAIN_TABLE, VipRoute, VipRule};
pub use secret::Secret;
pub use service::*;
pub use service_ports::ServicePorts;
pub use service_registration::*;
pub use tls::TlsFiles;
pub use vip::*;
pub use vip_index::VipIndex;

/// The fleet's complete desired state at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document {
    /// Fleet-wide settings.
    pub fleet: Fleet,
    /// VIP groups, in the document's order.
    pub vips: Vec<Vip>,
    /// Pools of real servers, in the document's order.
    pub pools: Vec<Pool>,
    /// Virtual services, in the document's order.
    pub services: Vec<Service>,
}

impl Document {
    #[must_use]
    pub fn vip(&self, name: &str) -> Option<&Vip> {
        self.vips.iter().find(|vip| vip.name == name)
    }

    /// Returns the VIP groups that one director holds at a time, that is, those that are not routed.
    pub fn held(&self) -> impl Iterator<Item = &Vip> {
        self.vips.iter().filter(|vip| !vip.is_routed())
    }

    /// Whether a VIP group that needs a holder, and is not on trial, has no address that a standby could probe.
    pub(crate) fn has_unprobed_group(&self) -> bool {
        self.held().any(|vip| !vip.trial && vip.probed().is_empty())
    }

    /// Returns the VIP groups that all directors announce.
    pub fn routed(&self) -> impl Iterator<Item = &Vip> {
        self.vips.iter().filter(|vip| vip.is_routed())
    }

    /// Whether there are VIP groups, and none of them needs a holder.
    #[must_use]
    pub fn is_all_routed(&self) -> bool {
        !self.vips.is_empty() && self.held().next().is_none()
    }

    /// Returns the VIP group of a service, if that group is routed.
    #[must_use]
    pub fn routed_group(&self, service: &Service) -> Option<&Vip> {
        self.routed().find(|vip| vip.name == service.vip)
    }

    #[must_use]
    pub fn pool(&self, name: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.name == name)
    }

    /// Returns a service's pool followed by its chain of sorry pools.
    pub fn tiers(&self, service: &Service) -> impl Iterator<Item = &Pool> {
        self.pool(&service.pool).into_iter().flat_map(|first| tiers(first, |name| self.pool(name)))
    }
}

/// Fleet-wide settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fleet {
    /// Empty until the first document is applied; then it must be the name given to `lvs-agent init`.
    pub name: String,
    /// Whether VIPs are kept or claimed when no majority of voters is reachable.
    pub no_quorum: NoQuorum,
    /// Whether a VIP group moves back to a preferred director that returns.
    pub failback: Failback,
    /// IPVS settings for all directors.
    pub ipvs: Ipvs,
    pub notifications: Notifications,
    /// Registries in which services are published, without duplicates.
    pub publish: Vec<Publication>,
}

keyword_enum!(
    /// The policy for VIPs when no majority of voters is reachable.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum NoQuorum as "no-quorum policy" {
        /// A VIP is held only under a lease, so without a quorum no director holds it.
        #[default]
        Strict = "strict",
        /// A holder that loses the quorum keeps the VIPs as long as no other node claims them.
        Sticky = "sticky",
        /// Like `Sticky`. In addition, a director without a quorum claims a VIP that no node answers for.
        VrrpFallback = "vrrp-fallback",
        /// `VrrpFallback` while at most two directors vote, otherwise `Strict`.
        Auto = "auto",
        /// `VrrpFallback` until the fleet has grown enough for `Strict`: see [`crate::state::State::no_quorum`].
        Adaptive = "adaptive",
    }
);

/// Whether a VIP group moves back to a preferred director that returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Failback {
    /// The VIPs stay until their holder fails or an operator moves them.
    #[default]
    Never,
    /// The VIPs move back once a preferred director has been continuously eligible for this long and, if a sync daemon
    /// runs, has received the holder's connections.
    Delayed(Duration),
    /// The VIPs move back as soon as a preferred director is eligible.
    Immediate,
}

impl Failback {
    /// The keywords used in the document.
    pub const WORDS: [&'static str; 3] = ["never", "delayed", "immediate"];

    /// Default delay for `delayed`. It is longer than a restart, and than the one or two seconds that the sync daemon
    /// takes to send new connections.
    pub const DELAY: Duration = Duration::from_mins(1);

    /// Returns the keyword used in the document.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Never => Self::WORDS[0],
            Self::Delayed(_) => Self::WORDS[1],
            Self::Immediate => Self::WORDS[2],
        }
    }

    /// Returns how long a preferred director must have been eligible, for the `Delayed` policy.
    #[must_use]
    pub const fn delay(self) -> Option<Duration> {
        match self {
            Self::Delayed(delay) => Some(delay),
            Self::Never | Self::Immediate => None,
        }
    }
}
