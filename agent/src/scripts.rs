//! Runs the administrator's programs: in the agent's sandbox, or outside it through the script runner.
//!
//! The runner is a process of its own, `lvs-agent scripts`. It reads `agent.toml` itself, so the agent can only name a script there and give typed
//! values for its placeholders.

mod client;
mod executed_files;
mod permissions;
pub(crate) mod program;
pub(crate) mod protocol;
mod runner;
#[cfg(test)]
mod tests;
mod writers;

pub use client::Runner;
pub(crate) use client::ScriptError;
pub use program::Ended;
pub use protocol::Request;
pub use runner::{RunnerError, refused, serve};
