//! Runs the administrator's programs: in the agent's sandbox, or outside it through the script runner.
//!
//! The runner is a separate process, `lvs-agent scripts`. It reads `agent.toml` itself, so the agent can only select a
//! script by name and pass typed values for its placeholders.

mod client;
pub(crate) mod program;
pub(crate) mod protocol;
mod runner;
#[cfg(test)]
mod tests;

pub(crate) use client::Runner;
pub(crate) use client::ScriptError;
pub(crate) use program::Ended;
pub use protocol::Request;
pub use runner::{config_errors, serve};
