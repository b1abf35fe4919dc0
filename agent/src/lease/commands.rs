//! The lease thread's queue.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc;

use lvsmesh_core::failover::Posture;
use lvsmesh_core::lease::Input;
use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use nix::sys::eventfd::{EfdFlags, EventFd};

use crate::transport::lease_hmac::LeaseKey;

/// What this node may do without a quorum, and who else may.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithoutQuorum {
    /// The fleet's policy, with `auto` resolved.
    pub policy: Policy,
    /// This node's position among the directors, the most preferred first.
    pub rank: u8,
    /// The other directors that vote.
    pub directors: BTreeSet<NodeId>,
}

/// What can be put into the lease thread's queue.
#[derive(Clone, Debug)]
pub enum Order {
    /// An input of the lease machine.
    Input(Input),
    /// The VIP groups to hold under a lease, from the applied state.
    Vips(Vec<Vip>),
    /// The sockets of changed VIP groups are open.
    Opened,
    /// The interfaces of the VIP groups were read.
    InterfacesPolled,
    /// The keys of lease datagrams that count, the one first that seals.
    Keys(Vec<LeaseKey>),
    /// Where the lease sockets of the members listen.
    Peers(BTreeMap<NodeId, SocketAddr>),
    /// The members' addresses. Adverts from these are not foreign.
    Members(BTreeSet<IpAddr>),
    /// The addresses of each other director, for adverts by unicast.
    Directors(Vec<BTreeSet<IpAddr>>),
    /// What this node may do without a quorum.
    WithoutQuorum(WithoutQuorum),
    /// VIP groups that this node cannot serve at the moment. It takes none of them without a lease.
    Down(BTreeSet<String>),
    /// The kernel now keeps the lease's end on that interface, or cannot.
    Gate {
        /// Index of the interface.
        ifindex: u32,
        /// Why not, in one line.
        outcome: Result<(), String>,
    },
    /// Someone removed a VIP from its interface. If this node holds, it puts all of them back at once.
    Refresh,
    /// Show the other voters that the way to their lease port is open.
    Probe,
    /// Send an encoded fitness report to that voter.
    Report(NodeId, Vec<u8>),
    /// What the failover controller has decided.
    Posture(Posture),
    /// The interfaces of these VIP groups have received frames since that time.
    Received(BTreeSet<String>, Mono),
    /// Another director has held VIPs at the same time as this one.
    OtherMaster,
    /// Release the VIPs and end the thread.
    Stop,
}

/// The sending end. The queue needs no bound: only the raft thread and a few tasks send, and the lease thread empties it at every wake-up.
#[derive(Clone, Debug)]
pub struct LeaseInputs {
    queue: mpsc::Sender<Order>,
    wake: Arc<EventFd>,
}

/// The lease thread's end.
#[derive(Debug)]
pub struct LeaseReceiver {
    /// What was sent.
    pub queue: mpsc::Receiver<Order>,
    /// Readable when something was sent; a non-blocking read resets it.
    pub wake: Arc<EventFd>,
}

/// Makes the queue, before the lease thread is started.
///
/// # Errors
///
/// If the process is out of file descriptors.
pub fn queue() -> std::io::Result<(LeaseInputs, LeaseReceiver)> {
    let (sender, receiver) = mpsc::channel();
    let wake = Arc::new(EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?);
    Ok((
        LeaseInputs { queue: sender, wake: Arc::clone(&wake) },
        LeaseReceiver { queue: receiver, wake },
    ))
}

impl LeaseInputs {
    /// Queues an input of the lease machine and wakes the thread. Never blocks; does nothing once the thread has ended.
    pub fn send(&self, input: Input) {
        self.order(Order::Input(input));
    }

    /// Queues any order and wakes the thread. Never blocks; does nothing once the thread has ended.
    pub fn order(&self, order: Order) {
        if self.queue.send(order).is_ok() {
            // Only a counter overflow (2^64 - 2 unread wake-ups) can fail it, and then the thread is awake.
            let _ = self.wake.write(1);
        }
    }
}
