//! Notifications: mail and webhooks from the leader, and notify scripts and FIFOs on each director.

pub mod delivery;
pub mod hooks;
pub(crate) mod mail;
pub(crate) mod message;
pub(crate) mod webhook;
