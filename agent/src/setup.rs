//! Commands that run without the agent: init, join, leave, doctor, and recovery from a lost quorum.

mod address_checks;
pub mod bootstrap;
mod busy_agent;
mod config_edits;
mod config_file;
pub mod doctor;
pub mod enrol;
mod error;
pub(crate) mod fleet_timing;
mod hypervisor;
pub(crate) mod initial_ca;
mod instructions;
mod join;
pub mod leave;
pub mod machine_config;
mod own_address;
pub mod recover;
pub(crate) mod rejoin;
pub(crate) mod rejoin_token;
pub mod tracked_processes;

pub use config_edits::{ConfigEdit, SharedOptions};
pub use instructions::instructions_after_init;
pub use join::join;
pub(crate) use join::request_admission;
