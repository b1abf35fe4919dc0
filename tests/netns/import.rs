//! Importing from keepalived, and replacing it.

mod active_active;
mod checks;
mod differential;
mod generated;
mod imported;
mod interchange;
mod large_adverts;
mod migration;
mod refused_takeover;
mod trial;
