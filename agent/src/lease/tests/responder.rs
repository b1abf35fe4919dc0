//! Tests the ARP and NDP responder, which answers for VIPs that are on `lo`.

use std::cell::Cell;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd as _;

use lvsmesh_core::model::{Attach, VrrpVersion};
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::packet::ndp::{self, Advertisement};
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use lvsmesh_kernel::raw::NeighbourRequestSocket;

use super::without_quorum::policy_command;
use super::*;
use crate::lease::arp_responder::{Request, Responder};

const VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 100);
const VIP6: &str = "fd00:3::64";
const CLIENT_MAC: Mac = [0x02, 0, 0, 0, 0, 9];
const HOLDER_MAC: Mac = [0x02, 0, 0, 0, 0, 0x65];
/// How long to wait before concluding that no reply will come.
const NO_REPLY_TIMEOUT: Duration = Duration::from_millis(300);

/// A host on the holder's link that sends requests over a packet socket, from a thread in its own network namespace.
struct Client {
    outgoing: Sender<Vec<u8>>,
    incoming: Receiver<Vec<u8>>,
}

impl Client {
    /// Creates a network namespace for this thread, with the VIPs on `lo` and no kernel ARP replies for them, and one
    /// for the client. Both have `eth0`.
    fn new() -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("these tests need root");
        let (tid_tx, tid) = channel();
        let (link_tx, link_rx) = channel::<()>();
        let (ready_tx, ready) = channel();
        let (outgoing, outgoing_rx) = channel::<Vec<u8>>();
        let (incoming_tx, incoming) = channel();
        std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            tid_tx.send(gettid()).unwrap();
            link_rx.recv().unwrap();
            ip_command("link set peer0 name eth0");
            ip_command("link set eth0 up");
            let index = if_nametoindex("eth0").unwrap();
            let listener = FrameListener::arp(index).unwrap();
            // A second packet socket, for IPv6 frames.
            let listener6 = nix::sys::socket::socket(
                nix::sys::socket::AddressFamily::Packet,
                nix::sys::socket::SockType::Raw,
                nix::sys::socket::SockFlag::SOCK_NONBLOCK,
                nix::sys::socket::SockProtocol::EthAll,
            )
            .unwrap();
            let (sender, target) = (FrameSender::open().unwrap(), LinkTarget::new(index).unwrap());
            ready_tx.send(()).unwrap();
            let mut buffer = [0; 2048];
            loop {
                match outgoing_rx.recv_timeout(Duration::from_millis(2)) {
                    Ok(frame) => sender.send(&target, &frame).unwrap(),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
                while let Ok(Some(frame)) = listener.receive(&mut buffer) {
                    drop(incoming_tx.send(frame.to_vec()));
                }
                while let Ok(length) = nix::unistd::read(&listener6, &mut buffer) {
                    if buffer[12..14] == ndp::ETHERTYPE.to_be_bytes() {
                        drop(incoming_tx.send(buffer[..length].to_vec()));
                    }
                }
            }
        });
        let tid = tid.recv().unwrap();
        for (name, value) in [("arp_ignore", "1"), ("arp_announce", "2")] {
            std::fs::write(format!("/proc/sys/net/ipv4/conf/all/{name}"), value).unwrap();
        }
        ip_command("link set lo up");
        ip_command("addr add 192.168.3.100/32 dev lo scope host");
        ip_command(&format!("addr add {VIP6}/128 dev lo nodad"));
        ip_command("link add eth0 type veth peer name peer0");
        ip_command("link set eth0 address 02:00:00:00:00:65");
        ip_command(&format!("link set peer0 netns {tid}"));
        ip_command("addr add 192.168.3.101/24 dev eth0");
        ip_command("link set eth0 up");
        link_tx.send(()).unwrap();
        ready.recv_timeout(TIMEOUT).unwrap();
        Self { outgoing, incoming }
    }

    fn send_arp_request(&self, sender: Ipv4Addr, target: Ipv4Addr, to: Mac) {
        let packet = Packet {
            operation: Operation::Request,
            sender_mac: CLIENT_MAC,
            sender,
            target_mac: [0; 6],
            target,
        };
        self.outgoing.send(packet.encode(to).to_vec()).unwrap();
    }

    /// Broadcasts an ARP request for `target` from 192.168.3.9.
    fn broadcast_arp_request(&self, target: Ipv4Addr) {
        self.send_arp_request(Ipv4Addr::new(192, 168, 3, 9), target, BROADCAST);
    }

    /// Returns the next ARP reply from `sender`, or `None` after `timeout`.
    fn wait_for_arp_reply(&self, sender: Ipv4Addr, timeout: Duration) -> Option<Packet> {
        let deadline = Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let frame = self.incoming.recv_timeout(left).ok()?;
            if let Ok(packet) = Packet::decode(&frame)
                && packet.operation == Operation::Reply
                && packet.sender == sender
            {
                return Some(packet);
            }
        }
    }

    /// Returns the next neighbour advertisement for `target` with this solicited flag, or `None` after `timeout`.
    fn wait_for_advertisement(
        &self,
        target: Ipv6Addr,
        solicited: bool,
        timeout: Duration,
    ) -> Option<Vec<u8>> {
        let deadline = Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let frame = self.incoming.recv_timeout(left).ok()?;
            if let Ok(advertisement) = Advertisement::decode(&frame)
                && (advertisement.target, advertisement.solicited) == (target, solicited)
            {
                return Some(frame);
            }
        }
    }

    fn assert_no_reply_for_vip(&self) {
        while self.incoming.try_recv().is_ok() {}
        self.broadcast_arp_request(VIP);
        assert_eq!(self.wait_for_arp_reply(VIP, NO_REPLY_TIMEOUT), None);
        // Verify that the link works: the holder's kernel answers for its own address.
        let own = Ipv4Addr::new(192, 168, 3, 101);
        self.broadcast_arp_request(own);
        assert!(self.wait_for_arp_reply(own, TIMEOUT).is_some());
    }
}

fn responder_group() -> Vip {
    Vip { attach: Attach::Responder, ..reference_vip() }
}

#[test]
fn responder_answers_arp_without_adding_the_vip_to_the_interface() {
    let client = Client::new();
    let holder = Holder::start();
    client.assert_no_reply_for_vip();
    holder.elect_with_group(responder_group());
    assert!(!vip_is_on_interface(), "nothing is added to the interface");
    let status = holder.handle.status.borrow().clone();
    assert_eq!((status.answering, status.attached), ([ip(100)].into(), [].into()));

    client.broadcast_arp_request(VIP);
    let reply = client.wait_for_arp_reply(VIP, TIMEOUT).expect("the holder answers");
    assert_eq!((reply.sender_mac, reply.target_mac), (HOLDER_MAC, CLIENT_MAC));
    assert_eq!(reply.target, Ipv4Addr::new(192, 168, 3, 9));
    // An address probe gets a reply too (RFC 5227 section 2.1.1).
    client.send_arp_request(Ipv4Addr::UNSPECIFIED, VIP, BROADCAST);
    let reply = client.wait_for_arp_reply(VIP, TIMEOUT).expect("a probe is answered");
    assert_eq!((reply.sender_mac, reply.target), (HOLDER_MAC, Ipv4Addr::UNSPECIFIED));
    // A unicast request to the holder gets a reply. One to another host does not, even in promiscuous mode.
    client.send_arp_request(Ipv4Addr::new(192, 168, 3, 9), VIP, HOLDER_MAC);
    assert!(client.wait_for_arp_reply(VIP, TIMEOUT).is_some(), "asked alone");
    ip_command("link set eth0 promisc on");
    client.send_arp_request(Ipv4Addr::new(192, 168, 3, 9), VIP, [0x02, 0, 0, 0, 0, 0x66]);
    assert_eq!(client.wait_for_arp_reply(VIP, NO_REPLY_TIMEOUT), None, "another was asked");
    // A gratuitous ARP gets no reply.
    client.send_arp_request(VIP, VIP, BROADCAST);
    assert_eq!(
        client.wait_for_arp_reply(VIP, NO_REPLY_TIMEOUT),
        None,
        "an announcement is no question"
    );

    let counters = Arc::clone(&holder.handle.counters);
    assert_eq!(counters.answers_sent.get(), 3);
    assert_eq!((counters.address_refreshes.get(), counters.emission_errors.get()), (0, 0));
    holder.stop();
    client.assert_no_reply_for_vip();
    assert_eq!(counters.answers_sent.get(), 3);
}

#[test]
fn request_for_a_non_vip_is_ignored_even_if_the_socket_filter_passes_it() {
    let client = Client::new();
    // More addresses than fit into a socket filter.
    let extra_vips = (1..=1500).map(|n: u16| Ipv4Addr::from(0x0a00_0000 + u32::from(n)).into());
    let vips = extra_vips.chain([VIP.into()]).collect();
    let mut responder = Responder::open(if_nametoindex("eth0").unwrap(), vips).unwrap();
    responder.set_receiving(true).unwrap();
    client.broadcast_arp_request(Ipv4Addr::new(192, 168, 3, 77));
    client.broadcast_arp_request(VIP);
    let deadline = Instant::now() + TIMEOUT;
    let mut targets: Vec<IpAddr> = Vec::new();
    while targets.is_empty() {
        assert!(Instant::now() < deadline, "no request was received");
        std::thread::sleep(Duration::from_millis(5));
        targets.extend(responder.receive_requests(10).iter().map(Request::target));
    }
    assert_eq!(targets, [IpAddr::V4(VIP)]);
}

#[test]
fn request_that_was_queued_before_a_claim_is_discarded() {
    let client = Client::new();
    let socket = NeighbourRequestSocket::arp(if_nametoindex("eth0").unwrap(), &[VIP]).unwrap();
    socket.listen().unwrap();
    client.broadcast_arp_request(VIP);
    let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
    assert_eq!(poll::until(&mut fds, Some(raw_now().after(TIMEOUT))), Ok(1));
    socket.listen().unwrap();
    assert_eq!(socket.receive(&mut [0; 64]), Ok(None));
}

#[test]
fn reply_uses_the_current_mac_address() {
    let client = Client::new();
    let holder = Holder::start();
    holder.elect_with_group(responder_group());
    let new_mac: Mac = [0x02, 0, 0, 0, 0, 0x77];
    ip_command("link set eth0 address 02:00:00:00:00:77");
    client.broadcast_arp_request(VIP);
    assert_eq!(
        client.wait_for_arp_reply(VIP, TIMEOUT).map(|reply| reply.sender_mac),
        Some(new_mac)
    );
    holder.stop();
}

#[test]
fn deposed_holder_stops_answering_arp() {
    let client = Client::new();
    let holder = Holder::start();
    holder.elect_with_group(responder_group());
    client.broadcast_arp_request(VIP);
    assert!(client.wait_for_arp_reply(VIP, TIMEOUT).is_some());
    let next = RaftView { term: 2, leader: Some(NodeId(2)), settled: false };
    holder.handle.inputs.send(Input::Raft(next));
    holder.wait_for_tenure(Tenure::None);
    assert!(holder.handle.status.borrow().answering.is_empty());
    client.assert_no_reply_for_vip();
    holder.stop();
}

/// Lets a lease expire without renewal. Returns its expiry time, and when the holder was seen to give it up.
fn expiry_and_release_times(vip: Vip, policy: Policy) -> (Mono, Mono) {
    let _neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.handle.inputs.send_command(policy_command(policy));
    holder.elect_with_group(vip);
    holder.handle.inputs.send(Input::Voters([OWN_ID, NodeId(2)].into()));
    let counters = Arc::clone(&holder.handle.counters);
    let until = Cell::new(Mono(0));
    wait_until("the lease runs out", || {
        let now = counters.lease_expires_at.get();
        until.set(until.get().max(now));
        now == Mono(0)
    });
    let released_at = raw_now();
    holder.stop();
    (until.get(), released_at)
}

#[test]
fn vips_are_released_before_lease_expiry_unless_in_strict_responder_mode() {
    let (until, released_at) = expiry_and_release_times(responder_group(), Policy::Strict);
    assert!(released_at >= until, "it let go {:?} too early", until.remaining(released_at));
    // Removing addresses, and continuing without a lease, both start 10 ms before expiry. Retry, because a busy machine
    // may observe the release late.
    let address_group = || Vip { attach: Attach::Address, ..reference_vip() };
    for (vip, policy) in [(address_group(), Policy::Strict), (responder_group(), Policy::Sticky)] {
        let releases_early = || {
            let (until, released_at) = expiry_and_release_times(vip.clone(), policy);
            released_at < until
        };
        assert!(
            (0..10).any(|_| releases_early()),
            "{:?}, {policy:?}: not before the end",
            vip.attach
        );
    }
}

#[test]
fn holder_does_not_answer_arp_while_yielding_to_a_foreign_master() {
    let neighbour = Neighbour::new();
    let holder = Holder::start();
    holder.elect_with_group(responder_group());
    neighbour.wait_for(Observed::Advert { priority: 200 });
    assert_eq!(holder.handle.status.borrow().answering, [ip(100)].into());
    neighbour.commands.send(NeighbourCommand::SendAdvert(250)).unwrap();
    wait_until("it is silent", || holder.handle.status.borrow().answering.is_empty());
    neighbour.commands.send(NeighbourCommand::SendArpRequest).unwrap();
    neighbour.assert_silence();
    assert_eq!(holder.handle.counters.answers_sent.get(), 0);
    neighbour.commands.send(NeighbourCommand::SendAdvert(0)).unwrap();
    neighbour.wait_for(Observed::Advert { priority: 200 });
    neighbour.commands.send(NeighbourCommand::SendArpRequest).unwrap();
    wait_until("it answers again", || holder.handle.counters.answers_sent.get() > 0);
    holder.stop();
}

#[test]
fn neighbour_solicitations_are_answered() {
    let client = Client::new();
    let target: Ipv6Addr = VIP6.parse().unwrap();
    let holder = Holder::start();
    let mut group = responder_group();
    group.addresses = vec![ip(100), target.into()];
    group.vrrp.version = VrrpVersion::V3;
    let solicit = |source: Ipv6Addr, destination: Ipv6Addr| {
        let frame = ndp::solicitation(CLIENT_MAC, source, destination, target);
        client.outgoing.send(frame.to_vec()).unwrap();
    };
    let from: Ipv6Addr = "fd00:3::9".parse().unwrap();
    let multicast = ndp::solicited_node(target);
    solicit(from, multicast);
    assert_eq!(
        client.wait_for_advertisement(target, true, NO_REPLY_TIMEOUT),
        None,
        "nobody holds, the kernel is quiet"
    );

    holder.elect_with_group(group);
    solicit(from, multicast);
    let reply = client.wait_for_advertisement(target, true, TIMEOUT).expect("the holder answers");
    assert_eq!(reply[..6], CLIENT_MAC);
    assert_eq!(Advertisement::decode(&reply).unwrap().mac, HOLDER_MAC);
    // The reply to duplicate address detection is multicast like an announcement, so use the counter to identify it.
    let before = holder.handle.counters.answers_sent.get();
    solicit(Ipv6Addr::UNSPECIFIED, multicast);
    wait_until("a test for duplicates is answered", || {
        holder.handle.counters.answers_sent.get() == before + 1
    });
    assert!(client.wait_for_advertisement(target, false, TIMEOUT).is_some());
    let groups = std::fs::read_to_string("/proc/thread-self/net/igmp6").unwrap();
    let joined =
        |line: &str| line.contains("eth0") && line.contains("ff0200000000000000000001ff000064");
    assert!(groups.lines().any(joined), "switches that look forward the question: {groups}");
    holder.stop();
}

/// The VIP is on the interface exactly while the group has `attach: address`.
#[test]
fn attach_mode_can_be_changed_while_holding() {
    let _client = Client::new();
    let holder = Holder::start();
    holder.elect_with_group(responder_group());
    let inputs = &holder.handle.inputs;
    inputs.send_command(LeaseCommand::Vips(vec![reference_vip()]));
    wait_until("the kernel has it", vip_is_on_interface);
    wait_until("the agent is unreachable", || {
        let status = holder.handle.status.borrow();
        status.answering.is_empty() && status.attached == [ip(100)].into()
    });
    inputs.send_command(LeaseCommand::Vips(vec![responder_group()]));
    wait_until("the kernel does not have it", || !vip_is_on_interface());
    wait_until("the agent answers", || {
        let status = holder.handle.status.borrow();
        status.attached.is_empty() && status.answering == [ip(100)].into()
    });
    holder.stop();
}

#[test]
fn arp_flood_does_not_stop_lease_renewals_or_adverts() {
    let client = Client::new();
    let holder = Holder::start();
    holder.elect_with_group(responder_group());
    let counters = Arc::clone(&holder.handle.counters);
    let until = Instant::now() + Duration::from_secs(3);
    let before = counters.adverts_sent.get();
    while Instant::now() < until {
        for _ in 0..50 {
            client.broadcast_arp_request(VIP);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(*holder.handle.tenure.borrow(), Tenure::Holding { epoch: 1 });
    assert!(counters.adverts_sent.get() >= before + 2);
    assert_eq!(counters.releases.get(), 0);
    assert!(counters.answers_sent.get() > 100, "{}", counters.answers_sent.get());
    holder.stop();
}
