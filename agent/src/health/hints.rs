//! The sources of hints: a listener that closes on a real server, and a real server whose agent goes silent.
//!
//! A hint that is lost costs only time, because the regular health checks go on.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::{NodeId, Protocol};
use lvsmesh_core::probes::{Hint, watched_ports};
use lvsmesh_kernel::socket_listing::listening;
use lvsmesh_proto::internal::v1::{ListenerHint, PingRequest};
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::FailoverState;

/// Interval at which a real server lists its listeners. The kernel has no cheap notification for them.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// Time in which a new leader hears from every running node.
const LEADER_WARM_UP: Duration = Duration::from_secs(2);
const QUEUE_CAPACITY: usize = 1024;

/// Passes hints to this node's health checks, and drops them while it runs none. Clones share the queue.
#[derive(Clone, Debug)]
pub(crate) struct Hints(broadcast::Sender<(NodeId, Hint)>);

impl Default for Hints {
    fn default() -> Self {
        Self(broadcast::Sender::new(QUEUE_CAPACITY))
    }
}

impl Hints {
    pub(super) fn subscribe(&self) -> broadcast::Receiver<(NodeId, Hint)> {
        self.0.subscribe()
    }

    fn send(&self, node: NodeId, hint: Hint) {
        let _unused = self.0.send((node, hint));
    }

    pub(crate) fn receive(&self, ListenerHint { node, closed }: ListenerHint) {
        self.send(NodeId(node), if closed { Hint::ListenerClosed } else { Hint::Recovered });
    }
}

/// Tells the nodes that may run the health checks when a listener of this real server closes, and when one opens again.
pub(crate) async fn watch_listeners(fleet: FleetHandle, hints: Hints) {
    let (mut applied, mut calls) = (fleet.raft.state.clone(), JoinSet::new());
    let (mut ports, mut listeners, mut has_closed) = (BTreeSet::new(), None, false);
    applied.mark_changed();
    while let Ok(has_changed) = applied.has_changed() {
        if has_changed {
            let state = applied.borrow_and_update().state.clone();
            let own = state.member(fleet.identity.id);
            let watched = own.map_or_default(|own| watched_ports(&state, own));
            listeners = listeners.filter(|_| watched == ports);
            ports = watched;
        }
        let previous = std::mem::replace(&mut listeners, listeners_on(&ports));
        if let Some((previous, current)) =
            previous.as_ref().zip(listeners.as_ref()).filter(|(old, new)| old != new)
        {
            let closed = !previous.is_subset(current);
            has_closed |= closed;
            if has_closed {
                let hint = ListenerHint { node: fleet.identity.id.0, closed };
                hints.receive(hint);
                send_hint(&fleet, hint, &mut calls);
            }
        }
        sleep(POLL_INTERVAL).await;
        if ports.is_empty() && applied.changed().await.is_ok() {
            applied.mark_changed();
        }
    }
    std::future::pending::<()>().await;
}

/// Returns the listening sockets on `ports`, or `None` if they cannot be listed.
fn listeners_on(ports: &BTreeSet<(Protocol, u16)>) -> Option<BTreeSet<(Protocol, SocketAddr)>> {
    let mut found = BTreeSet::new();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        if ports.range((protocol, 0)..=(protocol, u16::MAX)).next().is_some() {
            let sockets = listening(protocol == Protocol::Tcp)?.into_iter();
            let watched = sockets.filter(|it| ports.contains(&(protocol, it.port())));
            found.extend(watched.map(|it| (protocol, it)));
        }
    }
    Some(found)
}

/// Without a quorum any director may run the checks, so all of them get the hint.
fn send_hint(fleet: &FleetHandle, hint: ListenerHint, calls: &mut JoinSet<bool>) {
    while calls.try_join_next().is_some() {}
    let (state, leader) = (fleet.applied_state(), fleet.raft.status.borrow().leader);
    let others = state.members().filter(|it| it.id != fleet.identity.id);
    for member in others.filter(|it| it.is_director() || Some(it.id) == leader) {
        let (mut peer, patience) = (fleet.channels.peer_client(member), fleet.timeouts.answer);
        let request = PingRequest { hint: Some(hint), padding: Vec::new() };
        calls.spawn(async move { timeout(patience, peer.ping(request)).await.is_ok() });
    }
}

/// Hints at each real server whose agent goes silent or returns. The leader hears all nodes, and a holder without a
/// quorum only the voters.
pub(crate) async fn watch_for_silence(
    fleet: FleetHandle,
    mut failover: watch::Receiver<FailoverState>,
    hints: Hints,
) {
    let (mut silent, mut leading_since) = (BTreeSet::new(), None);
    while failover.changed().await.is_ok() {
        let reporting: BTreeSet<NodeId> = failover.borrow().reports().map(|(id, _)| *id).collect();
        let state = fleet.applied_state();
        let status = fleet.raft.status.borrow();
        leading_since = status.leading.then(|| leading_since.unwrap_or_else(Instant::now));
        let hears_all = leading_since.is_some_and(|since| since.elapsed() >= LEADER_WARM_UP);
        let is_silent = |id: &NodeId| {
            let is_expected = hears_all || status.voters.contains(id);
            is_expected && !status.heard.contains(id) && !reporting.contains(id)
        };
        let real_servers = state.members().filter(|it| it.is_real_server()).map(|it| it.id);
        let current: BTreeSet<NodeId> = real_servers.filter(is_silent).collect();
        current.difference(&silent).for_each(|id| hints.send(*id, Hint::Silent));
        silent.difference(&current).for_each(|id| hints.send(*id, Hint::Recovered));
        silent = current;
    }
    std::future::pending::<()>().await;
}
