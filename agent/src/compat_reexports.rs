//! Module paths of earlier releases. Nothing in this repository uses them.

pub mod wire {
    pub use crate::transport::*;
    pub use {
        crate::external_clients::consul, crate::external_clients::etcd,
        crate::external_clients::http_exchange as web,
        crate::external_clients::http2_executor as tasks,
        crate::external_clients::secret_files as secrets, crate::external_clients::tls as public,
        crate::node::private_file as disk, crate::pki::anonymous_client as stranger,
        crate::pki::issuer, crate::pki::join_token as token, crate::tls::certificate_info as shown,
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
        crate::controllers::cluster_event_recorder as lookout,
        crate::controllers::election_priority as standing,
        crate::controllers::failover_trace as takeover,
        crate::controllers::hash_scheduler_sync as order,
        crate::controllers::override_expiry as overrides,
        crate::controllers::real_server_readiness as report, crate::discovery, crate::health,
        crate::health::slow_start, crate::notify::delivery as notifications,
        crate::notify::hooks as notices, crate::pki::lease_key_sync as lease_key,
        crate::pki::renewal as certificate, crate::pki::rotation, crate::service_registration,
    };
}
