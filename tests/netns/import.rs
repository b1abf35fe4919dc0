//! Importing from keepalived, and replacing it.

mod active_active;
mod differential;
mod generated;
mod imported;
mod interchange;
mod migration;
mod refused_takeover;
mod trial;
