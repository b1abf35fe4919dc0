//! Commands that run without the agent: init, join, leave, doctor, and recovery from a lost quorum.

mod address_checks;
pub mod bootstrap;
mod busy_agent;
mod config_edits;
mod config_file;
pub mod doctor;
pub mod enrol;
mod error;
pub mod initial_ca;
mod instructions;
pub mod leave;
pub mod machine_config;
mod own_address;
pub mod recover;
pub(crate) mod rejoin;
#[doc(hidden)]
pub mod tracked_processes;

/// Items that the program `lvs-agent` needs. They may change in any release.
pub mod internal {
    pub use super::config_edits::{ConfigEdit, SharedOptions};
    pub use super::instructions::instructions_after_init;
}

pub use crate::released_paths::aliases::setup::*;
