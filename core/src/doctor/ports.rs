//! Doctor checks for the addresses and ports that the agent listens on.

use std::net::SocketAddr;

use super::finding::{Check, Finding};

/// The remedy for a port that another program uses.
pub const TAKEN: &str = "stop the program that uses it, or set another port in agent.toml; a second agent on one machine needs its own network namespace and directories";
/// The remedy for a listen address that the machine does not have.
pub const NO_ADDRESS: &str = "check `listen` in agent.toml, and that the network is up";

/// A listen address that the agent cannot bind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// The setting's key in `agent.toml`.
    pub key: &'static str,
    /// `TCP` or `UDP`.
    pub protocol: &'static str,
    pub address: SocketAddr,
    /// The reason why binding fails.
    pub obstacle: Obstacle,
}

/// The reason why the agent cannot bind a listen address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Another program uses the port. Holds its name and PID, if known.
    Taken(Option<(String, u32)>),
    /// The machine does not have the address.
    NoAddress,
    /// Any other error, with the kernel's message.
    Other(String),
}

impl Port {
    pub(super) fn to_finding(&self) -> Finding {
        let Self { key, protocol, address, obstacle } = self;
        let (cause, remedy) = match obstacle {
            Obstacle::Taken(Some((name, pid))) => {
                (format!("in use by {name} (process {pid})"), TAKEN)
            }
            Obstacle::Taken(None) => ("in use by another program".to_owned(), TAKEN),
            Obstacle::NoAddress => {
                ("this machine does not have that address".to_owned(), NO_ADDRESS)
            }
            Obstacle::Other(reason) => (reason.clone(), ""),
        };
        let problem = format!("the agent cannot listen on {protocol} {address} ({key}): {cause}");
        Finding::fault(Check::Port, problem, remedy)
    }
}
