//! Clients for servers outside the fleet, shared by health checks, discovery, publishing and notifications.

pub(crate) mod consul;
pub(crate) mod delivery_failures;
pub mod error;
pub(crate) mod etcd;
pub mod http;
pub(crate) mod http2_executor;
pub mod http_exchange;
pub(crate) mod secret_files;
pub mod tls;
