//! Importing from keepalived, and replacing it.

mod differential;
mod imported;
mod interchange;
mod migration;
