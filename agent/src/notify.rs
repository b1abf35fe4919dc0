//! Notifications: mail and webhooks from the leader, and notify scripts and FIFOs on each director.

pub(crate) mod delivery;
pub(crate) mod hooks;
pub(crate) mod mail;
pub(crate) mod message;
pub(crate) mod webhook;
