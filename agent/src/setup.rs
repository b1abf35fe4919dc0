//! Commands that run without the agent: put this machine into a fleet, take it out, examine it, and go on after a lost majority.

pub mod authority;
pub mod bootstrap;
pub mod doctor;
pub mod enrol;
mod error;
pub mod leave;
pub mod machine;
pub mod recover;
pub(crate) mod rejoin;
