//! The lease thread's command queue.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use lvsmesh_core::failover::Posture;
use lvsmesh_core::failover::{PeerSenders, SetConfig};
use lvsmesh_core::fleet::peer_paths::{Probe, VerifiedSpare};
use lvsmesh_core::lease::Input;
use lvsmesh_core::model::{NodeId, SetName, Vip};
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::MoveError;
use lvsmesh_core::vip_engine::hand_back_requests::HandBacks;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use nix::sys::eventfd::{EfdFlags, EventFd};

use super::report_inbox::is_urgent;
use crate::transport::lease_hmac::LeaseKey;

/// The parameters for holding VIPs without a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WithoutQuorum {
    /// The fleet's `no_quorum` policy, with `auto` resolved.
    pub policy: Policy,
    /// This node's position among the directors; 0 is the most preferred.
    pub rank: u8,
    /// The other voting directors.
    pub directors: BTreeSet<NodeId>,
}

/// Receives the one result of a planned move of a named failover set.
pub(super) type MoveReply = tokio::sync::mpsc::Sender<Result<(), MoveError>>;

/// A command to the lease thread.
#[derive(Clone, Debug)]
pub enum LeaseCommand {
    /// An input for the lease state machine.
    Input(Input),
    /// The VIP groups that this node may hold, from the applied state.
    Vips(Vec<Vip>),
    /// The sockets of new or changed VIP groups have been opened.
    Opened,
    /// The interface poller has a new result.
    InterfacesPolled,
    /// The accepted HMAC keys for lease datagrams. The first one signs.
    Keys(Vec<LeaseKey>),
    /// The address of each member's lease socket.
    Peers(BTreeMap<NodeId, SocketAddr>),
    /// The members' IP addresses. Adverts from these addresses are not foreign.
    Members(BTreeSet<IpAddr>),
    /// The addresses of each other director, for unicast adverts.
    Directors(Vec<BTreeSet<IpAddr>>),
    /// New parameters for holding VIPs without a quorum.
    WithoutQuorum(WithoutQuorum),
    /// The VIP groups that this node cannot currently serve. It does not claim them without a lease.
    Down(BTreeSet<String>),
    /// The result of attaching the egress filter to an interface.
    Gate {
        ifindex: u32,
        /// On failure, a one-line reason.
        outcome: Result<(), String>,
    },
    /// Another program removed a VIP from its interface. A holder restores all its VIPs immediately.
    Refresh,
    /// An interface's addresses have changed in a way that may allow or forbid a claim.
    AddressAdded,
    /// Send a probe to the other voters, so that they can verify that their lease port is reachable.
    Probe,
    /// Send an encoded fitness report to this voter.
    Report(NodeId, Vec<u8>),
    /// The interfaces of the named VIP groups have received frames since the given time.
    Received(BTreeSet<String>, Mono),
    /// Reports a split brain: another director held VIPs at the same time as this node.
    OtherMaster,
    /// A silent director answers again on the segments of the named VIP groups.
    SegmentRepaired(BTreeSet<String>),
    /// The named interface has another MAC address or switch port, so a holder announces its VIPs again.
    LinkMoved(String),
    /// Whether another VRRP daemon runs on this machine.
    LocalVrrpDaemon(bool),
    /// The VIP groups whose IPVS services are left to such a daemon.
    FoundGroups(BTreeSet<String>),
    /// The claimed groups whose routes and rules are installed or refused.
    RoutesInstalled(BTreeSet<String>),
    /// Like [`Self::Vips`], with the groups that this change hands back to another router.
    VipsWithHandBacks(Vec<Vip>, HandBacks),
    /// The addresses of the groups on trial, which must not become the source of an advert or a probe.
    TrialVips(BTreeSet<IpAddr>),
    /// The IPVS table is programmed for this tenure of a failover set.
    SetTableReady { set: SetName, epoch: u64 },
    /// This node's place in each named failover set. It must precede the [`Self::Vips`] of the same revision.
    NamedSets(BTreeMap<SetName, SetConfig>),
    /// The document revision that the preceding commands came from. Needed only with named failover sets.
    Revision(u64),
    /// The advert priority penalty and takeover rules from each set's failover controller.
    SetPostures(BTreeMap<SetName, Posture>),
    /// The MAC addresses and advert sources of the other directors whose fitness reports arrive.
    PeerSenders(PeerSenders),
    /// The MAC addresses of all interfaces of this machine.
    OwnMacs(BTreeSet<Mac>),
    /// Hand a named failover set over to another director.
    MoveSet { set: SetName, to: NodeId, reply: MoveReply },
    /// This run of the agent if it accepts copies of datagrams, and the spares to which it sends them.
    Spares { own_incarnation: Option<u64>, spares: BTreeMap<NodeId, VerifiedSpare> },
    /// Send each probe on the path that it names.
    PathProbes(Vec<(NodeId, Probe)>),
    /// Release the VIPs and stop the thread.
    Stop,
}

impl LeaseCommand {
    /// Whether the command repeats several times a second, and may wait for the thread's next heartbeat.
    fn is_routine(&self) -> bool {
        matches!(self, Self::PathProbes(_) | Self::Probe | Self::InterfacesPolled)
            || matches!(self, Self::Report(_, report) if !is_urgent(report))
    }
}

/// What the lease thread tells the senders of commands.
#[derive(Debug, Default)]
struct Rhythm {
    are_holds_flowing: AtomicBool,
    wakes_soon: AtomicBool,
}

/// The sending end of the lease thread's command queue. The queue is unbounded, because only the Raft thread and a few
/// tasks send, and the lease thread drains it at every wake-up.
#[derive(Clone, Debug)]
pub struct LeaseInputs {
    queue: mpsc::Sender<LeaseCommand>,
    wakeup_fd: Arc<EventFd>,
    rhythm: Arc<Rhythm>,
}

/// The receiving end of the lease thread's command queue.
#[derive(Debug)]
pub struct LeaseReceiver {
    pub queue: mpsc::Receiver<LeaseCommand>,
    /// Becomes readable when a command is sent. A non-blocking read resets it.
    pub wake: Arc<EventFd>,
    rhythm: Arc<Rhythm>,
}

impl LeaseReceiver {
    /// Records whether HOLDs flow, and whether the next one wakes the thread soon enough for routine commands.
    pub(super) fn set_rhythm(&self, are_holds_flowing: bool, wakes_soon: bool) {
        self.rhythm.are_holds_flowing.store(are_holds_flowing, Ordering::Relaxed);
        if self.rhythm.wakes_soon.swap(wakes_soon, Ordering::SeqCst) && !wakes_soon {
            // A command may have been queued since the last read.
            let _ = self.wake.write(1);
        }
    }
}

/// Creates the command queue. Call it before starting the lease thread.
///
/// # Errors
///
/// If the process is out of file descriptors.
pub fn queue() -> std::io::Result<(LeaseInputs, LeaseReceiver)> {
    let (sender, receiver) = mpsc::channel();
    let wake = Arc::new(EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?);
    let rhythm = Arc::<Rhythm>::default();
    let inputs =
        LeaseInputs { queue: sender, wakeup_fd: Arc::clone(&wake), rhythm: Arc::clone(&rhythm) };
    Ok((inputs, LeaseReceiver { queue: receiver, wake, rhythm }))
}

impl LeaseInputs {
    /// Queues an input for the lease state machine, like [`Self::send_command`].
    pub fn send(&self, input: Input) {
        self.send_command(LeaseCommand::Input(input));
    }

    /// Whether this node sends HOLDs as the holder, or receives them.
    pub(crate) fn are_holds_flowing(&self) -> bool {
        self.rhythm.are_holds_flowing.load(Ordering::Relaxed)
    }

    /// Queues a command, and wakes the thread unless that can wait. Never blocks, and does nothing after the thread has
    /// exited.
    pub(crate) fn send_command(&self, order: LeaseCommand) {
        let is_routine = order.is_routine();
        if self.queue.send(order).is_ok()
            && !(is_routine && self.rhythm.wakes_soon.load(Ordering::SeqCst))
        {
            // Fails only on counter overflow (2^64 - 2 unread wake-ups), and then the thread is already awake.
            let _ = self.wakeup_fd.write(1);
        }
    }

    /// Hands a named failover set over, and waits for the result. Dropping the future does not cancel the move.
    pub(crate) async fn move_set(&self, set: SetName, to: NodeId) -> Result<(), MoveError> {
        let (reply, mut result) = tokio::sync::mpsc::channel(1);
        self.send_command(LeaseCommand::MoveSet { set, to, reply });
        // A thread that has exited holds nothing.
        result.recv().await.unwrap_or(Err(MoveError::NotHolder))
    }
}
