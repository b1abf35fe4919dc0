//! Channels to other agents, kept open, and what a failed call over one of them says.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::v1::control_client::ControlClient;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::Channel;

use super::authenticator::{Callee, PeerChannel};
use super::dial::Connector;
use super::trailers::REASON;

/// A channel that no call has started on for this long is closed; open streams keep their connection.
const IDLE: Duration = Duration::from_secs(20);
/// Longest answer: an IPVS table of a hundred thousand real servers with their counters has about 15 MiB.
const LONGEST_ANSWER: usize = 64 << 20;

/// One channel for each callee that was asked for.
#[derive(Clone, Debug)]
pub struct Channels {
    connector: Connector,
    channels: Arc<Mutex<BTreeMap<Callee, (PeerChannel, Instant)>>>,
}

impl Channels {
    /// No channel yet.
    #[must_use]
    pub fn new(connector: Connector) -> Self {
        Self { connector, channels: Arc::default() }
    }

    /// What operators may ask the agent there. The calls carry no node identity.
    #[must_use]
    pub fn control(&self, address: SocketAddr) -> ControlClient<Channel> {
        ControlClient::new(self.channel(address.into()).channel)
            .max_decoding_message_size(LONGEST_ANSWER)
    }

    /// The `Peer` calls that need no membership: joining, and renewing a certificate.
    #[must_use]
    pub fn peer(&self, address: SocketAddr) -> PeerClient<Channel> {
        PeerClient::new(self.channel(address.into()).channel)
            .max_decoding_message_size(LONGEST_ANSWER)
    }

    /// For forwarding an operator's call to another member.
    pub(crate) fn control_client(&self, callee: impl Into<Callee>) -> ControlClient<PeerChannel> {
        ControlClient::new(self.channel(callee.into())).max_decoding_message_size(LONGEST_ANSWER)
    }

    /// For calls between members.
    pub(crate) fn peer_client(&self, callee: impl Into<Callee>) -> PeerClient<PeerChannel> {
        PeerClient::new(self.channel(callee.into())).max_decoding_message_size(LONGEST_ANSWER)
    }

    fn channel(&self, callee: Callee) -> PeerChannel {
        // Nothing panics between two changes of the map.
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        let (channel, used) = channels
            .entry(callee)
            .or_insert_with(|| (self.connector.peer_channel(callee), Instant::now()));
        *used = Instant::now();
        channel.clone()
    }

    /// Closes idle channels until `shutdown` is cancelled. Otherwise each node that ever called all others would keep pinging them.
    pub(crate) async fn close_idle(self, shutdown: CancellationToken) {
        while shutdown.run_until_cancelled(sleep(IDLE / 2)).await.is_some() {
            self.retain(|used| used.elapsed() < IDLE);
        }
    }

    fn retain(&self, is_recent: impl Fn(Instant) -> bool) {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        channels.retain(|_, (_, used)| is_recent(*used));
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

    #[tokio::test]
    async fn only_idle_channels_are_closed_however_many_there_are() {
        let channels = Channels::new(Connector::new(None));
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let open = || channels.channels.lock().unwrap().len();
        (1..=2000).for_each(|port| drop(channels.peer(address(port))));
        assert_eq!(open(), 2000);
        sleep(Duration::from_millis(1)).await;
        let since = Instant::now();
        drop(channels.peer(address(1)));
        channels.retain(|used| used >= since);
        assert_eq!(open(), 1);
    }

    #[test]
    fn a_cause_is_said_once() {
        let late = Status::from_error(Box::new(std::io::Error::other("too late")));
        assert_eq!(one_line(&late), "too late");
    }
}
