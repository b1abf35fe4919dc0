//! Requests for the fleet's state and for a node's kernel.

pub(crate) mod backup;
pub(crate) mod connections;
pub(crate) mod diagnostics;
pub(crate) mod events;
pub(crate) mod explain_weights;
pub(crate) mod ipvs;
pub(crate) mod probe_service;
pub(crate) mod read_desired_state;
