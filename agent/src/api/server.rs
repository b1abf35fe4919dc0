//! The gRPC services, and the limits that apply before a handler runs.

pub(crate) mod anonymous_callers;
pub(crate) mod control_service;
pub(crate) mod grpc_health;
pub(crate) mod handler_state;
pub(crate) mod http1_callers;
pub(crate) mod large_requests;
pub(crate) mod peer_service;
pub(crate) mod reflection;
pub(crate) mod service_macro;
