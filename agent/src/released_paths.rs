//! Module paths of earlier releases. Nothing in this repository uses them.

pub mod wire {
    pub use crate::transport::*;
    pub use {
        crate::clients::consul, crate::clients::etcd, crate::clients::http_exchange as web,
        crate::clients::http2_tasks as tasks, crate::clients::secret_files as secrets,
        crate::clients::tls as public, crate::node::private_file as disk,
        crate::pki::anonymous_client as stranger, crate::pki::issuer,
        crate::pki::join_token as token, crate::tls::certificate_info as shown,
        crate::tls::credentials as tls, crate::tls::expiry as ending,
        crate::tls::peer_identity as peer, crate::transport::lease_hmac as seal,
        crate::transport::trailers as trailer, crate::transport::unix_socket as local,
        crate::ui::certificate as browsers,
    };
}

pub mod duties {
    pub use crate::controllers::*;
    pub use {
        crate::controllers::auto_rollback as trial,
        crate::controllers::election_priority as standing,
        crate::controllers::event_monitor as lookout,
        crate::controllers::failover_trace as takeover, crate::controllers::hash_order as order,
        crate::controllers::override_expiry as overrides, crate::controllers::readiness as report,
        crate::discovery, crate::health, crate::health::slow_start,
        crate::notify::delivery as notifications, crate::notify::hooks as notices,
        crate::pki::lease_key_sync as lease_key, crate::pki::renewal as certificate,
        crate::pki::rotation, crate::publishing,
    };
}
