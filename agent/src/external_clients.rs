//! Clients for servers outside the fleet, shared by health checks, discovery, publishing and notifications.

pub mod consul;
pub mod delivery_failures;
pub mod error;
pub mod etcd;
pub mod http;
pub mod http2_executor;
pub mod http_exchange;
pub mod secret_files;
pub mod tls;
