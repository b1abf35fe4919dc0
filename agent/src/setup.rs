//! Commands that run without the agent: init, join, leave, doctor, and recovery from a lost quorum.

pub mod bootstrap;
pub mod doctor;
pub mod enrol;
mod error;
pub mod initial_ca;
pub mod leave;
pub mod machine_config;
pub mod recover;
pub(crate) mod rejoin;

pub use crate::released_paths::aliases::setup::*;
