//! Cache of gRPC channels to other agents, and helpers for the status of a failed call.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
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
use super::peer_routes::PeerRoutes;
use super::trailers::REASON;

/// A channel is closed if no call has started on it for this long. Open streams keep their connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum response size. An IPVS table of 100,000 real servers with counters takes about 15 MiB.
const MAX_RESPONSE_LEN: usize = 64 << 20;

/// Caches one channel per callee.
#[derive(Clone, Debug)]
pub struct Channels {
    connector: Connector,
    channels: Arc<Mutex<BTreeMap<Callee, (PeerChannel, Instant)>>>,
}

impl Channels {
    #[must_use]
    pub fn new(connector: Connector) -> Self {
        Self { connector, channels: Arc::default() }
    }

    /// Returns a client for the operator API of the agent at `address`. Its calls carry no node identity.
    #[must_use]
    pub fn control(&self, address: SocketAddr) -> ControlClient<Channel> {
        ControlClient::new(self.channel(address.into()).channel.registered())
            .max_decoding_message_size(MAX_RESPONSE_LEN)
    }

    /// Returns a client for the `Peer` RPCs that need no membership: joining and certificate renewal.
    #[must_use]
    pub fn peer(&self, address: SocketAddr) -> PeerClient<Channel> {
        PeerClient::new(self.channel(address.into()).channel.registered())
            .max_decoding_message_size(MAX_RESPONSE_LEN)
    }

    /// Returns a client for forwarding an operator's call to another member.
    pub(crate) fn control_client(&self, callee: impl Into<Callee>) -> ControlClient<PeerChannel> {
        ControlClient::new(self.channel(callee.into())).max_decoding_message_size(MAX_RESPONSE_LEN)
    }

    /// Returns a client for calls between members.
    pub(crate) fn peer_client(&self, callee: impl Into<Callee>) -> PeerClient<PeerChannel> {
        PeerClient::new(self.channel(callee.into())).max_decoding_message_size(MAX_RESPONSE_LEN)
    }

    /// Like [`Self::peer_client`], but never uses a spare path, at which a clone could answer.
    pub(crate) fn registered_client(&self, callee: impl Into<Callee>) -> PeerClient<PeerChannel> {
        PeerClient::new(PeerChannel { avoids_spare: true, ..self.channel(callee.into()) })
            .max_decoding_message_size(MAX_RESPONSE_LEN)
    }

    /// Like [`Self::peer_client`], with a new connection that no other call uses.
    pub(crate) fn unshared_client(&self, callee: impl Into<Callee>) -> PeerClient<PeerChannel> {
        PeerClient::new(self.connector.peer_channel(callee.into()))
    }

    /// Like [`Self::unshared_client`], with segments as large as the interface allows.
    pub(crate) fn full_segment_client(&self, callee: impl Into<Callee>) -> PeerClient<PeerChannel> {
        PeerClient::new(self.connector.clone().with_full_segments().peer_channel(callee.into()))
    }

    /// Returns a client with a new connection to the member's spare `address`.
    pub(crate) fn spare_test_client(
        &self,
        callee: impl Into<Callee>,
        address: IpAddr,
    ) -> PeerClient<PeerChannel> {
        PeerClient::new(self.connector.spare_test_channel(callee.into(), address))
    }

    pub(crate) fn routes(&self) -> PeerRoutes {
        self.connector.routes()
    }

    fn channel(&self, callee: Callee) -> PeerChannel {
        // Ignoring lock poisoning is safe, because nothing panics partway through an update of the map.
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        let (channel, last_used_at) = channels
            .entry(callee)
            .or_insert_with(|| (self.connector.peer_channel(callee), Instant::now()));
        *last_used_at = Instant::now();
        channel.clone()
    }

    /// Closes idle channels until `shutdown` is cancelled. Otherwise a node that once called all other nodes would send
    /// them keepalive pings forever.
    pub(crate) async fn close_idle(self, shutdown: CancellationToken) {
        while shutdown.run_until_cancelled(sleep(IDLE_TIMEOUT / 2)).await.is_some() {
            self.retain_recently_used(|used| used.elapsed() < IDLE_TIMEOUT);
            self.routes().forget_unused();
        }
    }

    fn retain_recently_used(&self, is_recent: impl Fn(Instant) -> bool) {
        let mut channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        channels.retain(|_, (_, last_used_at)| is_recent(*last_used_at));
    }
}

/// Returns the machine-readable reason in another agent's error status, if any.
#[must_use]
pub fn reason(status: &Status) -> Option<&str> {
    status.metadata().get(REASON)?.to_str().ok()
}

/// Formats an error status as one line, including its root cause.
#[must_use]
pub(crate) fn one_line(status: &Status) -> String {
    let source = std::error::Error::source(status);
    let root_cause = std::iter::successors(source, |error| error.source()).last();
    match root_cause.map(ToString::to_string).filter(|root_cause| root_cause != status.message()) {
        Some(root_cause) => format!("{}: {root_cause}", status.message()),
        None => status.message().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn channel_cache_evicts_by_idle_time_and_not_by_size() {
        let channels = Channels::new(Connector::new(None));
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let open_count = || channels.channels.lock().unwrap().len();
        (1..=2000).for_each(|port| drop(channels.peer(address(port))));
        assert_eq!(open_count(), 2000);
        sleep(Duration::from_millis(1)).await;
        let since = Instant::now();
        drop(channels.peer(address(1)));
        channels.retain_recently_used(|used| used >= since);
        assert_eq!(open_count(), 1);
    }

    #[test]
    fn one_line_status_does_not_repeat_its_root_cause() {
        let status = Status::from_error(Box::new(std::io::Error::other("too late")));
        assert_eq!(one_line(&status), "too late");
    }
}
