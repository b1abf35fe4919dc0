//! Reception of ARP requests and neighbour solicitations on packet sockets with a kernel filter.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use lvsmesh_core::packet::arp::{BROADCAST, Mac, Operation, Packet};
use lvsmesh_core::packet::ndp::{solicitation, solicited_node};
use lvsmesh_kernel::Errno;
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use lvsmesh_kernel::raw::{FrameSender, LinkTarget, NeighbourRequestSocket};
use lvsmesh_tests::{eventually, link};
use std::os::fd::AsFd as _;

use super::lease_plane::{VethPair, interface_index};

const REQUESTER_MAC: Mac = [2, 0, 0, 0, 0, 9];
const VIPS: [Ipv4Addr; 3] =
    [Ipv4Addr::new(192, 0, 2, 100), Ipv4Addr::new(192, 0, 2, 101), Ipv4Addr::new(192, 0, 2, 102)];

fn ipv6_address(last_segment: u16) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0x1, last_segment)
}

fn arp_packet(target: Ipv4Addr, operation: Operation) -> Packet {
    let sender = Ipv4Addr::new(192, 0, 2, 9);
    Packet { operation, sender_mac: REQUESTER_MAC, sender, target_mac: [0; 6], target }
}

/// Receives frames until none arrives for 200 ms.
fn receive_until_idle(socket: &NeighbourRequestSocket) -> Vec<Vec<u8>> {
    let mut frames = Vec::new();
    let mut buffer = [0; 256];
    loop {
        let deadline = lvsmesh_kernel::clock::raw_now().after(Duration::from_millis(200));
        let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
        if poll::until(&mut fds, Some(deadline)).unwrap() == 0 {
            return frames;
        }
        while let Some(frame) = socket.receive(&mut buffer).unwrap() {
            frames.push(frame.to_vec());
        }
    }
}

#[test]
fn linux_arp_socket_receives_only_requests_for_its_vips_while_listening() {
    let pair = VethPair::new();
    let socket = pair
        .local
        .run_inside(|| NeighbourRequestSocket::arp(interface_index("eth0"), &VIPS).unwrap());
    let mac = link::eth0_mac(&pair.local);
    let (sender, target) = pair.peer.run_inside(|| {
        (FrameSender::open().unwrap(), LinkTarget::new(interface_index("eth0")).unwrap())
    });
    let send_arp = |target_address, operation, to: Mac| {
        sender.send(&target, &arp_packet(target_address, operation).encode(to)).unwrap();
    };
    send_arp(VIPS[0], Operation::Request, BROADCAST);
    assert_eq!(receive_until_idle(&socket), Vec::<Vec<u8>>::new(), "it starts deaf");

    socket.listen().unwrap();
    let request_all_vips = || {
        for vip in VIPS {
            send_arp(vip, Operation::Request, BROADCAST);
        }
        send_arp(VIPS[1], Operation::Request, mac);
    };
    send_arp(Ipv4Addr::new(192, 0, 2, 77), Operation::Request, BROADCAST);
    send_arp(VIPS[0], Operation::Reply, BROADCAST);
    link::enable_promiscuous_mode(&pair.local, "eth0");
    send_arp(VIPS[0], Operation::Request, [2, 0, 0, 0, 0, 0x77]);
    request_all_vips();
    let targets: Vec<Ipv4Addr> = receive_until_idle(&socket)
        .iter()
        .map(|frame| Packet::decode(frame).unwrap().target)
        .collect();
    assert_eq!(targets, [VIPS[0], VIPS[1], VIPS[2], VIPS[1]]);

    // Frames that are still queued when the socket stops listening are discarded.
    request_all_vips();
    eventually("they have come in", Duration::from_secs(10), || {
        let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
        (poll::until(&mut fds, None).unwrap() > 0).then_some(())
    });
    socket.ignore().unwrap();
    request_all_vips();
    assert_eq!(receive_until_idle(&socket), Vec::<Vec<u8>>::new());
    socket.listen().unwrap();
    assert_eq!(receive_until_idle(&socket), Vec::<Vec<u8>>::new());
    request_all_vips();
    assert_eq!(receive_until_idle(&socket).len(), 4);
}

#[test]
fn linux_arp_socket_misses_no_request_when_vips_exceed_the_filter_limit() {
    let pair = VethPair::new();
    // Each address needs three BPF instructions, and the limit is 4096.
    let vips: Vec<Ipv4Addr> =
        (1..=1500).map(|n: u16| Ipv4Addr::from(0x0a00_0000 + u32::from(n))).collect();
    let socket = pair
        .local
        .run_inside(|| NeighbourRequestSocket::arp(interface_index("eth0"), &vips).unwrap());
    let (sender, target) = pair.peer.run_inside(|| {
        (FrameSender::open().unwrap(), LinkTarget::new(interface_index("eth0")).unwrap())
    });
    let send_arp = |address, operation| {
        sender.send(&target, &arp_packet(address, operation).encode(BROADCAST)).unwrap();
    };
    send_arp(vips[0], Operation::Request);
    assert_eq!(receive_until_idle(&socket), Vec::<Vec<u8>>::new(), "it starts deaf");
    socket.listen().unwrap();
    send_arp(vips[0], Operation::Reply);
    send_arp(vips[1499], Operation::Request);
    let targets: Vec<Ipv4Addr> = receive_until_idle(&socket)
        .iter()
        .map(|frame| Packet::decode(frame).unwrap().target)
        .collect();
    assert_eq!(targets, [vips[1499]], "a request, and no reply");
}

#[test]
fn linux_ndp_socket_receives_only_solicitations_for_its_vips() {
    let pair = VethPair::new();
    let vips = [ipv6_address(0x100), ipv6_address(0x101)];
    let groups: BTreeSet<Ipv6Addr> = vips.iter().copied().map(solicited_node).collect();
    let socket = pair.local.run_inside(|| {
        NeighbourRequestSocket::ndp(interface_index("eth0"), &vips, &groups).unwrap()
    });
    socket.listen().unwrap();
    let (sender, target) = pair.peer.run_inside(|| {
        (FrameSender::open().unwrap(), LinkTarget::ipv6(interface_index("eth0")).unwrap())
    });
    // Each of these differs from a VIP in only one 32-bit word.
    let others = [ipv6_address(0x102), Ipv6Addr::new(0x2001, 0xdb9, 0, 0, 0, 0, 0x1, 0x100)];
    for vip in others.into_iter().chain(vips) {
        let group = solicited_node(vip);
        sender.send(&target, &solicitation(REQUESTER_MAC, ipv6_address(9), group, vip)).unwrap();
    }
    let targets: Vec<Vec<u8>> =
        receive_until_idle(&socket).iter().map(|frame| frame[62..78].to_vec()).collect();
    assert_eq!(targets, vips.map(|vip| vip.octets().to_vec()));
}

#[test]
fn linux_arp_socket_reports_the_current_mac_address() {
    let pair = VethPair::new();
    let socket = pair
        .local
        .run_inside(|| NeighbourRequestSocket::arp(interface_index("eth0"), &VIPS).unwrap());
    assert_eq!(socket.hardware_address().unwrap(), Some(link::eth0_mac(&pair.local)));
    let new = [2, 0, 0, 0, 0, 0x42];
    link::set_mac(&pair.local, "eth0", new);
    assert_eq!(socket.hardware_address().unwrap(), Some(new));
}

#[test]
fn linux_opening_arp_or_ndp_socket_on_a_missing_interface_fails() {
    let node = lvsmesh_tests::netns::Namespace::new().unwrap();
    node.run_inside(|| {
        let refused = NeighbourRequestSocket::arp(9999, &VIPS).unwrap_err();
        assert_eq!(refused.errno(), Some(Errno::ENODEV), "{refused}");
        let refused = NeighbourRequestSocket::ndp(
            9999,
            &[ipv6_address(1)],
            &[solicited_node(ipv6_address(1))].into(),
        );
        assert_eq!(refused.unwrap_err().errno(), Some(Errno::ENODEV));
    });
}
