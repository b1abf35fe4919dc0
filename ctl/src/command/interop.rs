//! Commands that speak keepalived's and ipvsadm's formats.

pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod snmp;
mod strictness;
