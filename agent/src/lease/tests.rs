//! Tests the lease thread on a real link: a veth pair between the holder's network namespace and an observer's.

mod keys;
mod named_sets;
mod responder;
mod sources_and_labels;
mod without_quorum;

use std::net::{IpAddr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use lvsmesh_core::lease::{GateRequest, Input, Message, Profile, RaftView, Standing};
use lvsmesh_core::model::{Coexist, Garp, NodeId, Peers, Vip};
use lvsmesh_core::node_fault::sentences;
use lvsmesh_core::packet::arp::{BROADCAST, Operation, Packet, gratuitous};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_core::vrrp::{Advert, GROUP};
use lvsmesh_kernel::raw::{FrameListener, FrameSender, LinkTarget, VrrpSocket};
use nix::net::if_::if_nametoindex;
use nix::sched::{CloneFlags, unshare};
use nix::unistd::gettid;
use tempfile::TempDir;

use super::*;
use crate::fixtures::{ip, reference_vip};
use crate::raft::Directive;
use crate::transport::lease_hmac::LeaseKey;

const TIMEOUT: Duration = Duration::from_secs(20);
const OWN_ID: NodeId = NodeId(1);
const CONFLICTING_MAC: [u8; 6] = [2, 0, 0, 0, 0, 0x66];

fn ip_command(arguments: &str) -> String {
    let output = Command::new("ip").args(arguments.split(' ')).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {arguments}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// A packet that the neighbour observed on the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Observed {
    /// A gratuitous ARP: the last byte of the VIP, and the announced MAC address.
    Announcement {
        vip: u8,
        mac: [u8; 6],
    },
    /// An ARP probe for the VIP (sender address 0.0.0.0).
    Question,
    /// An ARP request for the neighbour's own address, with its sender address.
    NeighbourRequest(IpAddr),
    /// An ARP reply for the VIP.
    Answer,
    Advert {
        priority: u8,
    },
    /// All packets that arrived before [`NeighbourCommand::Mark`] have been reported.
    Mark,
}

/// The host at the other end of the link. It observes packets and sends some on command.
struct Neighbour {
    observed_packets: Receiver<Observed>,
    commands: Sender<NeighbourCommand>,
}

#[derive(Clone, Copy, Debug)]
enum NeighbourCommand {
    SendAdvert(u8),
    /// Send adverts with this priority ten times a second, or stop if `None`.
    RepeatAdverts(Option<u8>),
    /// Send a gratuitous ARP for the VIP, without configuring it.
    AnnounceVip,
    SendArpRequest,
    /// Report all queued packets, then [`Observed::Mark`].
    Mark,
}

impl Neighbour {
    /// Creates one network namespace for this thread (`eth0` is .101) and one for the neighbour (`eth0` is .3).
    fn new() -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("these tests need root");
        let (tid_tx, tid) = channel();
        let (ready_tx, ready) = channel();
        let (link_tx, link_rx) = channel::<()>();
        let (observed_tx, observed_packets) = channel();
        let (commands, commands_rx) = channel();
        std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            tid_tx.send(gettid()).unwrap();
            link_rx.recv().unwrap();
            ip_command("link set peer0 name eth0");
            ip_command("addr add 192.168.3.3/24 dev eth0");
            ip_command("link set eth0 up");
            let index = if_nametoindex("eth0").unwrap();
            let arp = FrameListener::arp(index).unwrap();
            let vrrp = VrrpSocket::open("eth0", index, Some([192, 168, 3, 3].into())).unwrap();
            ready_tx.send(()).unwrap();
            run_neighbour(&arp, &vrrp, &observed_tx, &commands_rx);
        });
        let tid = tid.recv().unwrap();
        ip_command("link set lo up");
        ip_command("link add eth0 type veth peer name peer0");
        ip_command(&format!("link set peer0 netns {tid}"));
        ip_command("addr add 192.168.3.101/24 dev eth0");
        ip_command("link set eth0 up");
        link_tx.send(()).unwrap();
        ready.recv_timeout(TIMEOUT).unwrap();
        Self { observed_packets, commands }
    }

    fn wait_for(&self, expected: Observed) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if self
                .observed_packets
                .recv_timeout(left)
                .unwrap_or_else(|_| panic!("{expected:?} was not seen"))
                == expected
            {
                return;
            }
        }
    }

    /// Waits for an announcement that satisfies `predicate`. Returns the last byte of its VIP.
    fn wait_for_announcement(&self, predicate: impl Fn(u8, [u8; 6]) -> bool) -> u8 {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let observed = self.observed_packets.recv_timeout(left).expect("an announcement");
            if let Observed::Announcement { vip, mac } = observed
                && predicate(vip, mac)
            {
                return vip;
            }
        }
    }

    /// Asserts that no packet arrives for 1.2 s. Earlier packets, which a busy machine may read late, do not count.
    fn assert_silence(&self) {
        self.commands.send(NeighbourCommand::Mark).unwrap();
        self.wait_for(Observed::Mark);
        let received = self.observed_packets.recv_timeout(Duration::from_millis(1200));
        assert_eq!(received, Err(RecvTimeoutError::Timeout));
    }
}

fn run_neighbour(
    arp: &FrameListener,
    vrrp: &VrrpSocket,
    observed: &Sender<Observed>,
    command: &Receiver<NeighbourCommand>,
) {
    let own = std::net::Ipv4Addr::new(192, 168, 3, 3);
    let mut buffer = [0; 2048];
    let advertise = |priority| {
        let advert = Advert { priority, ..Advert::from_vip(&reference_vip()) };
        vrrp.send(&advert.encode(own, GROUP, reference_vip().vrrp.checksum)).unwrap();
    };
    let (mut repeated_priority, mut last_advert_at) = (None, Instant::now());
    loop {
        let mut marked = false;
        if let Some(priority) = repeated_priority
            && last_advert_at.elapsed() >= Duration::from_millis(100)
        {
            last_advert_at = Instant::now();
            advertise(priority);
        }
        match command.recv_timeout(Duration::from_millis(5)) {
            Ok(command @ (NeighbourCommand::AnnounceVip | NeighbourCommand::SendArpRequest)) => {
                let index = if_nametoindex("eth0").unwrap();
                let target = LinkTarget::new(index).unwrap();
                let vip = [192, 168, 3, 100].into();
                let request = Packet {
                    operation: Operation::Request,
                    sender_mac: [0x02, 0, 0, 0, 0, 3],
                    sender: own,
                    target_mac: [0; 6],
                    target: vip,
                };
                let frame = if matches!(command, NeighbourCommand::SendArpRequest) {
                    request.encode(BROADCAST)
                } else {
                    gratuitous(CONFLICTING_MAC, vip)
                };
                FrameSender::open().unwrap().send(&target, &frame).unwrap();
            }
            Ok(NeighbourCommand::Mark) => marked = true,
            Ok(NeighbourCommand::RepeatAdverts(priority)) => repeated_priority = priority,
            Ok(NeighbourCommand::SendAdvert(priority)) => advertise(priority),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        while let Ok(Some(frame)) = arp.receive(&mut buffer) {
            let packet = Packet::decode(frame).unwrap();
            let [.., vip] = packet.target.octets();
            if packet.operation == Operation::Reply && IpAddr::V4(packet.sender) == ip(100) {
                let _ = observed.send(Observed::Answer);
            } else if packet.is_gratuitous() && vip >= 100 {
                let _ = observed.send(Observed::Announcement { vip, mac: packet.sender_mac });
            } else if packet.sender.is_unspecified() && vip == 100 {
                let _ = observed.send(Observed::Question);
            } else if packet.operation == Operation::Request && packet.target == own {
                let _ = observed.send(Observed::NeighbourRequest(packet.sender.into()));
            }
        }
        while let Ok(Some(packet)) = vrrp.receive(&mut buffer) {
            let advert =
                Advert::decode(packet.payload, packet.source, packet.destination).unwrap().advert;
            let _ = observed.send(Observed::Advert { priority: advert.priority });
        }
        if marked {
            let _ = observed.send(Observed::Mark);
        }
    }
}

/// The lease thread under test, with a fake Raft that elects it.
struct Holder {
    _run_dir: TempDir,
    handle: LeaseHandle,
    thread: JoinHandle<()>,
    raft_directives: Receiver<Directive>,
}

impl Holder {
    fn start() -> Self {
        Self::start_on("127.0.0.1:0".parse().unwrap())
    }

    fn start_on(listen: SocketAddr) -> Self {
        let run_dir = tempfile::tempdir().unwrap();
        let (inputs, receiver) = queue().unwrap();
        let (directives_tx, raft_directives) = channel();
        let config = LeaseThreadConfig {
            own: OWN_ID,
            fleet: "blue".into(),
            term: 0,
            listen,
            keys: vec![LeaseKey { id: 1, secret: [7; 32] }],
            timing: Profile::Relaxed.timing(),
            run_dir: run_dir.path().to_owned(),
            voted_before: false,
            realtime: false,
            gate: false,
            guard: None,
            inputs,
        };
        let directives_tx = Box::new(move |directive| {
            let _ = directives_tx.send(directive);
        });
        let (handle, thread) = thread::spawn_with_sink(config, receiver, directives_tx).unwrap();
        Self { _run_dir: run_dir, handle, thread, raft_directives }
    }

    fn wait_for_directive(&self, expected: Directive) {
        loop {
            if self
                .raft_directives
                .recv_timeout(TIMEOUT)
                .unwrap_or_else(|_| panic!("no {expected:?}"))
                == expected
            {
                return;
            }
        }
    }

    /// Waits until the thread publishes this tenure. Uses its own runtime, because the tests are not async.
    fn wait_for_tenure(&self, expected: Tenure) {
        let mut tenure = self.handle.tenure.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let wait = async {
            tokio::time::timeout(TIMEOUT, tenure.wait_for(|now| *now == expected)).await.is_ok()
        };
        assert!(runtime.block_on(wait), "{expected:?}: {:?}", self.handle.tenure.borrow());
    }

    /// Elects the node as the sole voter, and waits until it holds the default VIP group.
    fn elect(&self) {
        self.elect_with_group(reference_vip());
    }

    /// Elects the node as the sole voter, and waits until it holds `vip`.
    fn elect_with_group(&self, vip: Vip) {
        let inputs = &self.handle.inputs;
        inputs.send_command(LeaseCommand::Vips(vec![vip]));
        inputs.send(Input::Voters([OWN_ID].into()));
        inputs.send(Input::Standing(Standing { eligible: true, rank: 0, witness: false }));
        self.wait_for_directive(Directive::Campaign);
        inputs.send(Input::Gate(GateRequest {
            ticket: 5,
            candidate: OWN_ID,
            term: 1,
            binding: true,
        }));
        self.wait_for_directive(Directive::Pass(5));
        inputs.send(Input::Raft(RaftView { term: 1, leader: Some(OWN_ID), settled: true }));
        self.wait_for_tenure(Tenure::Preparing { epoch: 1 });
        assert!(!vip_is_on_interface(), "not before the table stands");
        inputs.send(Input::TableReady { epoch: 1 });
        self.wait_for_tenure(Tenure::Holding { epoch: 1 });
    }

    fn stop(self) {
        self.handle.inputs.send_command(LeaseCommand::Stop);
        self.thread.join().unwrap();
        assert_eq!(*self.handle.tenure.borrow(), Tenure::None);
    }
}

fn vip_is_on_interface() -> bool {
    ip_command("-o -4 addr show dev eth0").contains("192.168.3.100/32")
}

fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "{description}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn holder_announces_the_vip_when_elected_and_sends_priority_zero_when_stopped() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.elect();
    wait_until("the VIP comes", vip_is_on_interface);
    let output = ip_command("-d -4 addr show dev eth0");
    assert!(output.contains("valid_lft 2sec") || output.contains("valid_lft 1sec"), "{output}");
    neighbour.wait_for(Observed::Advert { priority: 200 });
    neighbour.wait_for_announcement(|_, _| true);

    // A VIP that another program removes is restored.
    ip_command("addr del 192.168.3.100/32 dev eth0");
    wait_until("the VIP comes back", vip_is_on_interface);

    let counters = Arc::clone(&holder.handle.counters);
    holder.stop();
    neighbour.wait_for(Observed::Advert { priority: 0 });
    assert!(!vip_is_on_interface());
    neighbour.assert_silence();
    assert_eq!((counters.claims.get(), counters.releases.get()), (1, 1));
    assert_eq!((counters.withheld.get(), counters.emission_errors.get()), (0, 0));
}

#[test]
fn holder_releases_the_vip_without_a_priority_zero_advert_when_deposed() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.elect();
    neighbour.wait_for(Observed::Advert { priority: 200 });
    let next = RaftView { term: 2, leader: Some(NodeId(2)), settled: false };
    holder.handle.inputs.send(Input::Raft(next));
    holder.wait_for_tenure(Tenure::None);
    assert!(!vip_is_on_interface());
    neighbour.assert_silence();
    holder.stop();
}

#[test]
fn holder_yields_to_a_higher_priority_foreign_master_until_it_stops() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.elect();
    neighbour.wait_for(Observed::Advert { priority: 200 });

    neighbour.commands.send(NeighbourCommand::SendAdvert(250)).unwrap();
    wait_until("the VIP goes", || !vip_is_on_interface());
    wait_until("an operator is told", || {
        holder.handle.status.borrow().groups["web"].foreign.as_ref().is_some_and(|it| it.yielding)
    });
    assert_eq!(*holder.handle.tenure.borrow(), Tenure::Holding { epoch: 1 }, "the lease stays");
    assert!(holder.handle.status.borrow().attached.is_empty());
    neighbour.assert_silence();

    neighbour.commands.send(NeighbourCommand::SendAdvert(0)).unwrap();
    neighbour.wait_for(Observed::Advert { priority: 200 });
    wait_until("the VIP is back", vip_is_on_interface);

    // A lower-priority advert immediately restarts the announcements.
    let before = holder.handle.counters.garps_sent.get();
    neighbour.commands.send(NeighbourCommand::SendAdvert(100)).unwrap();
    wait_until("it is answered", || holder.handle.counters.garps_sent.get() > before + 1);
    assert!(vip_is_on_interface());
    holder.stop();
}

#[test]
fn next_announcement_uses_a_changed_mac_address() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.elect();
    neighbour.wait_for_announcement(|vip, _| vip == 100);
    let new_mac = [2, 0, 0, 0, 0, 0x77];
    ip_command("link set eth0 address 02:00:00:00:00:77");
    // Discard the announcements that were sent before the change.
    std::thread::sleep(Duration::from_millis(50));
    while neighbour.observed_packets.try_recv().is_ok() {}
    // The MAC address is read at send time, so the very next announcement has the new one.
    neighbour.wait_for_announcement(|_, mac| {
        assert_eq!(mac, new_mac);
        true
    });
    wait_until("the VIP stays", vip_is_on_interface);
    holder.stop();
}

#[test]
fn foreign_gratuitous_arp_triggers_a_new_announcement() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    let once = Garp { repeat: 1, refresh: Duration::ZERO, ..Garp::default() };
    holder.elect_with_group(Vip { garp: once, ..reference_vip() });
    neighbour.wait_for_announcement(|_, _| true);
    neighbour.commands.send(NeighbourCommand::AnnounceVip).unwrap();
    neighbour.wait_for_announcement(|vip, mac| vip == 100 && mac != CONFLICTING_MAC);
    assert!(vip_is_on_interface());
    assert_eq!(holder.handle.counters.sightings.get(), 1);
    holder.stop();
}

#[test]
fn announcements_respect_the_garp_interval_and_cover_every_vip() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    let interval = Duration::from_millis(400);
    let mut group = reference_vip();
    group.addresses.extend([ip(110), ip(120)]);
    group.garp = Garp { repeat: 1, refresh: Duration::ZERO, interval };
    holder.elect_with_group(group);
    let (mut vips, mut received_at) = (Vec::new(), Vec::new());
    while vips.len() < 3 {
        vips.push(neighbour.wait_for_announcement(|_, _| true));
        received_at.push(Instant::now());
    }
    assert_eq!(vips, [100, 110, 120]);
    // A delayed reader sees the announcements closer together than they were sent, so require only one interval.
    assert!(received_at[2] - received_at[0] >= interval, "{received_at:?}");
    holder.stop();
}

#[test]
fn holder_in_contest_mode_claims_the_vip_only_after_the_foreign_master_stops() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    let mut group = reference_vip();
    group.vrrp.coexist = Coexist::Contest;
    holder.handle.inputs.send_command(LeaseCommand::Vips(vec![group.clone()]));
    neighbour.commands.send(NeighbourCommand::RepeatAdverts(Some(100))).unwrap();
    wait_until("it is heard", || {
        holder
            .handle
            .status
            .borrow()
            .has_group_where(|it| it.foreign.as_ref().is_some_and(|it| it.priority == 100))
    });
    holder.elect_with_group(group);
    neighbour.wait_for(Observed::Question);
    neighbour.wait_for(Observed::Advert { priority: 200 });
    assert!(!vip_is_on_interface(), "by adverts alone");
    assert_eq!(holder.handle.counters.garps_sent.get(), 0);
    // Once the foreign master stops advertising, the holder claims the VIP.
    neighbour.commands.send(NeighbourCommand::RepeatAdverts(None)).unwrap();
    neighbour.wait_for_announcement(|vip, _| vip == 100);
    wait_until("the VIP comes", vip_is_on_interface);
    holder.stop();
}

#[test]
fn unicast_group_warns_of_missing_recipients_until_a_director_is_added() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    let mut group = reference_vip();
    group.vrrp.peers = Peers::Unicast(vec![]);
    holder.elect_with_group(group);
    wait_until("the VIP comes", vip_is_on_interface);
    wait_until("it is said that nobody hears it", || {
        holder
            .handle
            .status
            .borrow()
            .faults
            .iter()
            .any(|fault| fault.sentence.contains("have no recipient"))
    });
    while neighbour.observed_packets.try_recv().is_ok() {}
    holder.handle.inputs.send_command(LeaseCommand::Directors(vec![[ip(3)].into()]));
    neighbour.wait_for(Observed::Advert { priority: 200 });
    assert_eq!(holder.handle.status.borrow().faults, []);
    holder.stop();
    neighbour.wait_for(Observed::Advert { priority: 0 });
}

#[test]
fn new_holder_does_not_preempt_a_foreign_master_of_lower_priority() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.handle.inputs.send_command(LeaseCommand::Vips(vec![reference_vip()]));
    neighbour.commands.send(NeighbourCommand::RepeatAdverts(Some(1))).unwrap();
    wait_until("it is heard", || {
        holder.handle.status.borrow().has_group_where(|it| it.foreign.is_some())
    });
    holder.elect();
    neighbour.assert_silence();
    assert!(!vip_is_on_interface());
    neighbour.commands.send(NeighbourCommand::RepeatAdverts(None)).unwrap();
    neighbour.commands.send(NeighbourCommand::SendAdvert(0)).unwrap();
    wait_until("the VIP comes", vip_is_on_interface);
    holder.stop();
}

#[test]
fn vips_can_be_added_and_removed_while_the_lease_is_kept() {
    let _neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.elect();
    let mut extended_group = reference_vip();
    extended_group.addresses.push(ip(110));
    holder.handle.inputs.send_command(LeaseCommand::Vips(vec![extended_group]));
    let has_both_vips = || {
        let output = ip_command("-o -4 addr show dev eth0");
        output.contains("192.168.3.100/32") && output.contains("192.168.3.110/32")
    };
    wait_until("both are there", has_both_vips);
    holder.handle.inputs.send_command(LeaseCommand::Vips(vec![]));
    wait_until("none is", || !ip_command("-o -4 addr show dev eth0").contains("/32"));
    assert_eq!(
        *holder.handle.tenure.borrow(),
        Tenure::Holding { epoch: 1 },
        "a lease needs no VIP"
    );
    holder.stop();
}

#[test]
fn missing_interface_is_reported_and_used_once_it_appears() {
    unshare(CloneFlags::CLONE_NEWNET).expect("these tests need root");
    ip_command("link set lo up");
    let holder = Holder::start();
    let inputs = &holder.handle.inputs;
    inputs.send_command(LeaseCommand::Vips(vec![reference_vip()]));
    wait_until("it is named", || {
        sentences(&holder.handle.status.borrow().faults)
            == ["vips/web: this machine has no interface eth0"]
    });
    ip_command("link add eth0 type veth peer name peer0");
    ip_command("addr add 192.168.3.101/24 dev eth0");
    ip_command("link set peer0 up");
    ip_command("link set eth0 up");
    inputs.send_command(LeaseCommand::Refresh);
    wait_until("it is used", || holder.handle.status.borrow().faults.is_empty());
    holder.elect();
    wait_until("the VIP comes", vip_is_on_interface);
    holder.stop();
}

#[test]
fn arbiter_is_probed_from_the_interfaces_own_address() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.elect_with_group(Vip { arbiters: vec![ip(3)], ..reference_vip() });
    neighbour.wait_for(Observed::NeighbourRequest(ip(101)));
    holder.stop();
}
