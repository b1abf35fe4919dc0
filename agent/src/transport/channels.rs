//! Channels to other agents, kept open, and what a failed call over one of them says.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::v1::control_client::ControlClient;
use tonic::Status;
use tonic::transport::Channel;

use super::dial::Connector;
use super::trailers::REASON;

/// More channels than this are not kept: the fleet's members change, and addresses that no member has any more are never asked for again.
const MOST: usize = 1024;
/// Longest answer: an IPVS table of a hundred thousand real servers with their counters has about 15 MiB.
const LONGEST_ANSWER: usize = 64 << 20;

/// One channel for each address that was asked for.
#[derive(Clone, Debug)]
pub struct Channels {
    connector: Connector,
    channels: Arc<Mutex<BTreeMap<SocketAddr, Channel>>>,
}

impl Channels {
    /// No channel yet.
    #[must_use]
    pub fn new(connector: Connector) -> Self {
        Self { connector, channels: Arc::default() }
    }

    /// What operators may ask the agent there.
    #[must_use]
    pub fn control(&self, address: SocketAddr) -> ControlClient<Channel> {
        ControlClient::new(self.channel(address)).max_decoding_message_size(LONGEST_ANSWER)
    }

    /// What agents may ask the agent there.
    #[must_use]
    pub fn peer(&self, address: SocketAddr) -> PeerClient<Channel> {
        PeerClient::new(self.channel(address))
    }

    fn channel(&self, address: SocketAddr) -> Channel {
        // Nothing panics between two changes of the map.
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if channels.len() >= MOST && !channels.contains_key(&address) {
            channels.clear();
        }
        channels.entry(address).or_insert_with(|| self.connector.channel(address)).clone()
    }
}

/// The word for programs in another agent's refusal, if it has one.
#[must_use]
pub fn reason(status: &Status) -> Option<&str> {
    status.metadata().get(REASON)?.to_str().ok()
}

/// A failed call as one line, with the deepest cause that the transport knows.
#[must_use]
pub fn one_line(status: &Status) -> String {
    let source = std::error::Error::source(status);
    let deepest = std::iter::successors(source, |error| error.source()).last();
    match deepest.map(ToString::to_string).filter(|deepest| deepest != status.message()) {
        Some(deepest) => format!("{}: {deepest}", status.message()),
        None => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_said_once() {
        let late = Status::from_error(Box::new(std::io::Error::other("too late")));
        assert_eq!(one_line(&late), "too late");
    }
}
