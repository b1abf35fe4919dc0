//! Addresses and ports at which the agent listens.

use std::net::SocketAddr;

use super::finding::{Check, Finding};

/// What to do where another program has the port.
pub const TAKEN: &str = "stop the program that uses it, or set another port in agent.toml; a second agent on one machine needs its own addresses and directories";
/// What to do where the machine does not have the address.
pub const NO_ADDRESS: &str = "check `listen` in agent.toml, and that the network is up";

/// A listener that could not be had.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Its key in `agent.toml`.
    pub key: &'static str,
    /// `TCP` or `UDP`.
    pub protocol: &'static str,
    /// Where the agent is to listen.
    pub address: SocketAddr,
    /// Why it cannot.
    pub obstacle: Obstacle,
}

/// What keeps the agent from listening.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Another program listens there: its name and process, if they are known.
    Taken(Option<(String, u32)>),
    /// The machine does not have the address.
    NoAddress,
    /// Another reason, as the kernel has it.
    Other(String),
}

impl Port {
    pub(super) fn judge(&self) -> Finding {
        let Self { key, protocol, address, obstacle } = self;
        let (why, remedy) = match obstacle {
            Obstacle::Taken(Some((name, pid))) => {
                (format!("in use by {name} (process {pid})"), TAKEN)
            }
            Obstacle::Taken(None) => ("in use by another program".to_owned(), TAKEN),
            Obstacle::NoAddress => {
                ("this machine does not have that address".to_owned(), NO_ADDRESS)
            }
            Obstacle::Other(reason) => (reason.clone(), ""),
        };
        let what = format!("the agent cannot listen on {protocol} {address} ({key}): {why}");
        Finding::fault(Check::Port, what, remedy)
    }
}
