//! Released paths below `document`. This is a child of that module, because it needs its private items.

pub(super) mod limits {
    pub use crate::document::discovery::common::FILE_PATH;
    pub use crate::document::discovery::dns::{DNS_LABEL, DNS_NAME, FOUND_WEIGHT};
    pub use crate::document::fleet_settings::FAILBACK_DELAY;
    pub use crate::document::grammar::limits::{INTERFACE, MARK, PORT, PORT_OR_ALL};
    pub use crate::document::ipvs::{SYNC_ID, SYNC_TTL};
    pub use crate::document::pool::MIN_HEALTHY;
    pub use crate::document::real_server::THRESHOLD;
    pub use crate::document::service::listen::MARKED_PORTS;
    pub use crate::document::service::persistence::{PERSISTENCE, PERSISTENCE_PREFIX};
    pub use crate::document::vip::ARBITERS;
    pub use crate::document::vrrp::{PRIORITY, PRIORITY_ABOVE_FALLBACK, VRID, VRRP_VERSION};
}

#[doc(hidden)]
pub mod schema {
    use crate::document;
    pub use crate::document::{DOCUMENT, Object};

    pub const AUTH: Object = document::vrrp::AUTH;
    pub const CHECK: Object = document::health_check::CHECK;
    pub const DISCOVERY: Object = document::discovery::DISCOVERY;
    pub const DNS_SOURCE: Object = document::discovery::dns::DNS_SOURCE;
    pub const FILE_SOURCE: Object = document::discovery::FILE_SOURCE;
    pub const FLEET: Object = document::fleet_settings::FLEET;
    pub const GARP: Object = document::vip::GARP;
    pub const IPVS: Object = document::ipvs::IPVS;
    pub const POOL: Object = document::pool::POOL;
    pub const REAL_SERVER: Object = document::real_server::REAL_SERVER;
    pub const SERVICE: Object = document::service::SERVICE;
    pub const SYNC: Object = document::ipvs::SYNC;
    pub const SYSCTL: Object = document::ipvs::SYSCTL;
    pub const SYSCTLS: Object = document::ipvs::SYSCTLS;
    pub const TIMEOUTS: Object = document::ipvs::TIMEOUTS;
    pub const TUNNEL: Object = document::forwarding::TUNNEL;
    pub const VIP: Object = document::vip::VIP;
    pub const VRRP: Object = document::vrrp::VRRP;
    #[rustfmt::skip]
    pub const ALL: [&Object; 19] = [
        &DOCUMENT, &FLEET, &IPVS, &TIMEOUTS, &SYNC, &SYSCTLS, &SYSCTL, &VIP, &GARP, &VRRP, &AUTH, &POOL,
        &REAL_SERVER, &TUNNEL, &DISCOVERY, &FILE_SOURCE, &DNS_SOURCE, &CHECK, &SERVICE,
    ];
}

#[doc(hidden)]
pub mod level {
    pub use crate::document::feature_level::*;
    use crate::version::Feature;
    pub use crate::version::LEVEL;

    pub const FIRST_LEVEL: u32 = 1;
    pub const ACTS: u32 = Feature::Audit.level();
    pub const AMENDMENTS: u32 = Feature::Deltas.level();
    pub const DRAINS: u32 = Feature::Drains.level();
    pub const EVENTS: u32 = Feature::Events.level();
    pub const KEYS: u32 = Feature::LeaseKeyRotation.level();
    pub const OVERRIDES: u32 = Feature::Overrides.level();
    pub const RATINGS: u32 = Feature::Level3Keys.level();
    pub const SLOW_START: u32 = Feature::Level3Keys.level();
    pub const TOKENS: u32 = Feature::OwnCa.level();
    pub const TRIALS: u32 = Feature::Rollback.level();
}
