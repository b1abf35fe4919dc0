//! Commands that run without the agent: put this machine into a fleet, take it out, examine it, and go on after a lost majority.

pub mod bootstrap;
pub mod doctor;
pub mod enrol;
mod error;
pub mod initial_ca;
pub mod leave;
pub mod machine_config;
pub mod recover;
pub(crate) mod rejoin;

// Paths of earlier releases.
#[doc(hidden)]
pub use {crate::setup::initial_ca as authority, crate::setup::machine_config as machine};
