//! VRRP, ARP and neighbour advertisements between two network namespaces joined by a veth pair.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd as _};
use std::time::Duration;

use lvsmesh_core::packet::{arp, ndp};
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use lvsmesh_kernel::raw::{
    FrameListener, FrameSender, GROUP, GROUP_V6, LinkTarget, VrrpSocket, VrrpSocketV6,
};
use lvsmesh_kernel::{Errno, sysctl};
use lvsmesh_tests::link::{
    add_address_with_prefix, all_addresses, configure_node, neighbour_mac, run_rtnetlink,
};
use lvsmesh_tests::netns::Namespace;
use rtnetlink::{LinkUnspec, LinkVeth};

const LOCAL_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const PEER_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);

/// Two network namespaces whose `eth0` interfaces form a veth pair.
pub(super) struct VethPair {
    pub(super) local: Namespace,
    pub(super) peer: Namespace,
}

impl VethPair {
    pub(super) fn new() -> Self {
        let local = Namespace::new().unwrap();
        let peer = Namespace::new().unwrap();
        let other_end = peer.clone();
        run_rtnetlink(&local, "make a wire", async |handle| {
            handle.link().add(LinkVeth::new("near", "eth0").build()).execute().await?;
            let fd = other_end.with_descriptor(|file| file.as_raw_fd());
            let far = LinkUnspec::new_with_name("eth0").setns_by_fd(fd).build();
            handle.link().set(far).execute().await?;
            let near = LinkUnspec::new_with_ifindex(interface_index("near")).name("eth0").build();
            handle.link().set(near).execute().await
        });
        configure_node(&local, LOCAL_ADDRESS);
        configure_node(&peer, PEER_ADDRESS);
        for node in [&local, &peer] {
            node.run_inside(|| wait_until_interface_can_send("eth0"));
        }
        Self { local, peer }
    }
}

fn wait_until_interface_can_send(name: &str) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut events = lvsmesh_kernel::address::Events::subscribe().unwrap();
        let addresses = lvsmesh_kernel::address::Addresses::open().unwrap();
        while !addresses.links().await.unwrap()[name].usable() {
            tokio::time::timeout(Duration::from_secs(20), events.next()).await.unwrap().unwrap();
        }
    });
}

pub(super) fn interface_index(name: &str) -> u32 {
    nix::net::if_::if_nametoindex(name).unwrap()
}

fn wait_until_readable(socket: &impl AsFd) {
    let mut fds = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
    let deadline = raw_now().after(Duration::from_secs(20));
    assert_eq!(poll::until(&mut fds, Some(deadline)), Ok(1), "nothing came within 20 s");
}

#[test]
fn linux_advert_is_multicast_to_the_vrrp_group_with_ttl_255() {
    let pair = VethPair::new();
    let open = |source| move || VrrpSocket::open("eth0", interface_index("eth0"), source).unwrap();
    let local = pair.local.run_inside(open(Some(LOCAL_ADDRESS)));
    let peer = pair.peer.run_inside(open(None));

    let mut buffer = [0; 256];
    for message in [&b"\x21first"[..], b"\x31second"] {
        local.send(message).unwrap();
        wait_until_readable(&peer);
        let received = peer.receive(&mut buffer).unwrap().unwrap();
        assert_eq!(received.payload, message);
        assert_eq!((received.source, received.destination), (LOCAL_ADDRESS.into(), GROUP.into()));
        assert_eq!(received.ttl, 255);
    }
    assert_eq!(peer.receive(&mut buffer), Ok(None), "each once");
    assert_eq!(local.receive(&mut buffer), Ok(None), "a sender does not hear itself");

    peer.send(b"\x21answer").unwrap();
    wait_until_readable(&local);
    let received = local.receive(&mut buffer).unwrap().unwrap();
    assert_eq!((received.source, received.payload), (PEER_ADDRESS.into(), &b"\x21answer"[..]));
}

/// Waits until `eth0` has a link-local address and returns it. Does not wait for duplicate address detection.
fn link_local_address(node: &Namespace) -> Ipv6Addr {
    let as_link_local = |address: &IpAddr| match address {
        IpAddr::V6(address) if address.is_unicast_link_local() => Some(*address),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    };
    lvsmesh_tests::eventually("a link-local address", Duration::from_secs(20), || {
        all_addresses(node, "eth0").iter().find_map(as_link_local)
    })
}

#[test]
fn linux_ipv6_advert_is_multicast_from_link_local_with_hop_limit_255() {
    let pair = VethPair::new();
    let open = |node: &Namespace| {
        let source = link_local_address(node);
        // The address cannot be bound until duplicate address detection ends.
        let socket = lvsmesh_tests::eventually("a VRRP socket", Duration::from_secs(20), || {
            node.run_inside(|| VrrpSocketV6::open("eth0", interface_index("eth0"), source).ok())
        });
        (socket, source)
    };
    let (mut local, source) = open(&pair.local);
    let (mut peer, peer_source) = open(&pair.peer);
    // A link-local VIP on the same interface must not change the source address.
    add_address_with_prefix(&pair.local, Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1), 128);

    let mut buffer = [0; 256];
    for message in [&b"\x31first"[..], b"\x31second"] {
        local.send(message).unwrap();
        wait_until_readable(&peer);
        let received = peer.receive(&mut buffer).unwrap().unwrap();
        assert_eq!(received.payload, message);
        let expected = (IpAddr::V6(source), IpAddr::V6(GROUP_V6));
        assert_eq!((received.source, received.destination), expected);
        assert_eq!(received.ttl, 255);
    }
    assert_eq!(peer.receive(&mut buffer), Ok(None), "each once");
    assert_eq!(local.receive(&mut buffer), Ok(None), "a sender does not hear itself");

    peer.send(b"\x31answer").unwrap();
    wait_until_readable(&local);
    let received = local.receive(&mut buffer).unwrap().unwrap();
    assert_eq!((received.source, received.payload), (IpAddr::V6(peer_source), &b"\x31answer"[..]));

    let error = pair.local.run_inside(|| VrrpSocketV6::open("nosuch0", 9999, source).unwrap_err());
    assert_eq!(error.errno(), Some(Errno::ENODEV), "{error}");
}

#[test]
fn linux_unsolicited_advertisement_updates_the_neighbour_cache() {
    const VIP_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0x100);
    let pair = VethPair::new();
    add_address_with_prefix(&pair.peer, Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 2), 64);
    let old_mac = [2, 0, 0, 0, 0, 9];
    let new_mac = [2, 0, 0, 0, 0, 1];
    run_rtnetlink(&pair.peer, "add a stale neighbour", async |handle| {
        let entry = rtnetlink::NeighbourMessageBuilder::new()
            .ifindex(interface_index("eth0"))
            .destination(VIP_V6.into())
            .link_layer_address(&old_mac)
            .state(netlink_packet_route::neighbour::NeighbourState::Stale);
        handle.neighbour().add(entry.build()).execute().await
    });
    assert_eq!(neighbour_mac(&pair.peer, VIP_V6), Some(old_mac));
    let (sender, target) = pair.local.run_inside(|| {
        (FrameSender::open().unwrap(), LinkTarget::ipv6(interface_index("eth0")).unwrap())
    });
    sender.send(&target, &ndp::unsolicited(new_mac, VIP_V6, false)).unwrap();
    lvsmesh_tests::eventually("the cache follows", Duration::from_secs(10), || {
        (neighbour_mac(&pair.peer, VIP_V6) == Some(new_mac)).then_some(())
    });
}

#[test]
fn linux_advert_source_is_unchanged_when_a_vip_is_added() {
    let pair = VethPair::new();
    let local = pair.local.run_inside(|| {
        VrrpSocket::open("eth0", interface_index("eth0"), Some(LOCAL_ADDRESS)).unwrap()
    });
    let peer =
        pair.peer.run_inside(|| VrrpSocket::open("eth0", interface_index("eth0"), None).unwrap());
    pair.local.run_inside(|| {
        use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};
        let mut vip = PreparedAddress::new(interface_index("eth0"), VIP, Duration::from_secs(60));
        RouteSocket::open().unwrap().claim(&mut vip).unwrap();
    });

    local.send(b"\x21").unwrap();
    wait_until_readable(&peer);
    assert_eq!(peer.receive(&mut [0; 64]).unwrap().unwrap().source, IpAddr::V4(LOCAL_ADDRESS));
}

#[test]
fn linux_vrrp_socket_fails_to_open_when_interface_or_source_address_is_missing() {
    let node = Namespace::new().unwrap();
    let open = |name: &str, index, source| VrrpSocket::open(name, index, source).unwrap_err();
    node.run_inside(|| {
        let error = open("nosuch0", 9999, None);
        assert_eq!(error.errno(), Some(Errno::ENODEV), "{error}");
        assert!(error.to_string().ends_with("a VRRP socket on nosuch0"), "{error}");
        let error = open("lo", 1, Some(LOCAL_ADDRESS));
        assert_eq!(error.errno(), Some(Errno::EADDRNOTAVAIL), "{error}");
    });
}

#[test]
fn linux_gratuitous_arp_reaches_peer_and_send_socket_receives_nothing() {
    let pair = VethPair::new();
    let mac = [2, 0, 0, 0, 0, 1];
    let frame = arp::gratuitous(mac, VIP);
    let listener = pair.peer.run_inside(|| FrameListener::arp(interface_index("eth0")).unwrap());
    let (sender, target) = pair.local.run_inside(|| {
        (FrameSender::open().unwrap(), LinkTarget::new(interface_index("eth0")).unwrap())
    });
    let (peer_sender, peer_target) = pair.peer.run_inside(|| {
        (FrameSender::open().unwrap(), LinkTarget::new(interface_index("eth0")).unwrap())
    });

    let mut buffer = [0; 128];
    sender.send(&target, &frame).unwrap();
    // Skip the kernel's own ARP requests. Only the test frame has the VIP as its sender.
    let received = loop {
        wait_until_readable(&listener);
        let Some(bytes) = listener.receive(&mut buffer).unwrap() else { continue };
        if bytes.get(28..32) == Some(&VIP.octets()) {
            break bytes.to_vec();
        }
    };
    assert_eq!(received.get(..arp::FRAME_LEN), Some(&frame[..]));

    // Send a frame in the opposite direction. A listener on the same interface receives it, but the sending socket must
    // not.
    let local_listener =
        pair.local.run_inside(|| FrameListener::arp(interface_index("eth0")).unwrap());
    peer_sender.send(&peer_target, &arp::gratuitous([2, 0, 0, 0, 0, 2], VIP)).unwrap();
    wait_until_readable(&local_listener);
    let queued = pair.local.run_inside(packet_socket_queue_sizes);
    assert!(queued.iter().any(|(protocol, bytes)| protocol == "0806" && *bytes > 0), "{queued:?}");
    assert!(queued.iter().all(|(protocol, bytes)| protocol != "0000" || *bytes == 0), "{queued:?}");
    assert!(
        queued.iter().any(|(protocol, _)| protocol == "0000"),
        "{queued:?}: the sender is there"
    );
}

#[test]
fn linux_listener_does_not_receive_outgoing_frames() {
    let pair = VethPair::new();
    let (listener, sender, target) = pair.local.run_inside(|| {
        let index = interface_index("eth0");
        (
            FrameListener::arp(index).unwrap(),
            FrameSender::open().unwrap(),
            LinkTarget::new(index).unwrap(),
        )
    });
    let peer_listener =
        pair.peer.run_inside(|| FrameListener::arp(interface_index("eth0")).unwrap());
    sender.send(&target, &arp::gratuitous([2, 0, 0, 0, 0, 1], VIP)).unwrap();
    // Once the peer has the frame, any local copy would already be queued.
    wait_until_readable(&peer_listener);
    let mut buffer = [0; 128];
    while let Some(frame) = listener.receive(&mut buffer).unwrap() {
        assert_ne!(frame.get(28..32), Some(&VIP.octets()[..]), "{frame:02x?}");
    }
}

#[test]
fn linux_unicast_advert_uses_the_bound_source_address_and_ttl_255() {
    let pair = VethPair::new();
    let local = pair.local.run_inside(|| {
        VrrpSocket::open("eth0", interface_index("eth0"), Some(LOCAL_ADDRESS)).unwrap()
    });
    let peer =
        pair.peer.run_inside(|| VrrpSocket::open("eth0", interface_index("eth0"), None).unwrap());
    pair.local.run_inside(|| {
        use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};
        let mut vip = PreparedAddress::new(interface_index("eth0"), VIP, Duration::from_secs(60));
        RouteSocket::open().unwrap().claim(&mut vip).unwrap();
    });
    local.send_to(b"\x21one", PEER_ADDRESS).unwrap();
    wait_until_readable(&peer);
    let mut buffer = [0; 64];
    let received = peer.receive(&mut buffer).unwrap().unwrap();
    assert_eq!(
        (received.source, received.destination),
        (LOCAL_ADDRESS.into(), PEER_ADDRESS.into())
    );
    assert_eq!((received.ttl, received.payload), (255, &b"\x21one"[..]));

    let ipv6_address = |last| Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, last);
    add_address_with_prefix(&pair.local, ipv6_address(1), 64);
    add_address_with_prefix(&pair.peer, ipv6_address(2), 64);
    let open = |node: &Namespace, address| {
        lvsmesh_tests::eventually("a VRRP socket", Duration::from_secs(20), || {
            node.run_inside(|| VrrpSocketV6::open("eth0", interface_index("eth0"), address).ok())
        })
    };
    let (local, mut peer) = (open(&pair.local, ipv6_address(1)), open(&pair.peer, ipv6_address(2)));
    local.send_to(b"\x31one", ipv6_address(2)).unwrap();
    wait_until_readable(&peer);
    let received = peer.receive(&mut buffer).unwrap().unwrap();
    assert_eq!(
        (received.source, received.destination),
        (ipv6_address(1).into(), ipv6_address(2).into())
    );
    assert_eq!((received.ttl, received.payload), (255, &b"\x31one"[..]));
}

#[test]
fn linux_filtered_listener_receives_only_frames_for_its_addresses() {
    const OTHER: Ipv4Addr = Ipv4Addr::new(192, 168, 77, 7);
    let pair = VethPair::new();
    let ipv6_address = |last| Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, last);
    let (arp, neighbours, unfiltered) = pair.peer.run_inside(|| {
        let index = interface_index("eth0");
        (
            FrameListener::arp_from(index, &[VIP, OTHER]).unwrap(),
            FrameListener::neighbours(index, &[ipv6_address(0x100)]).unwrap(),
            FrameListener::arp(index).unwrap(),
        )
    });
    let (sender, target, target_v6) = pair.local.run_inside(|| {
        let index = interface_index("eth0");
        let targets = (LinkTarget::new(index).unwrap(), LinkTarget::ipv6(index).unwrap());
        (FrameSender::open().unwrap(), targets.0, targets.1)
    });
    let mac = [2, 0, 0, 0, 0, 1];
    for address in [Ipv4Addr::new(192, 168, 77, 8), OTHER, Ipv4Addr::new(192, 168, 77, 9), VIP] {
        sender.send(&target, &arp::gratuitous(mac, address)).unwrap();
    }
    // A probe has no sender address, so the listener must not receive it.
    sender.send(&target, &arp::probe(mac, VIP)).unwrap();
    for address in [ipv6_address(0x101), ipv6_address(0x100)] {
        sender.send(&target_v6, &ndp::unsolicited(mac, address, false)).unwrap();
    }
    sender.send(&target_v6, &ndp::probe(mac, ipv6_address(0x100))).unwrap();
    wait_until_readable(&unfiltered);
    let mut received = Vec::new();
    for listener in [&arp, &neighbours] {
        let mut buffer = [0; 128];
        wait_until_readable(listener);
        while let Some(frame) = listener.receive(&mut buffer).unwrap() {
            if let Ok(packet) = arp::Packet::decode(frame) {
                received.push(IpAddr::from(packet.sender));
            } else {
                received.push(ndp::Advertisement::decode(frame).unwrap().target.into());
            }
        }
    }
    assert_eq!(received, [IpAddr::from(OTHER), VIP.into(), ipv6_address(0x100).into()]);
}

#[test]
fn linux_listener_reports_the_current_mac_address() {
    let pair = VethPair::new();
    let listener = pair.local.run_inside(|| FrameListener::arp(interface_index("eth0")).unwrap());
    assert_eq!(listener.hardware_address(), Ok(Some(lvsmesh_tests::link::eth0_mac(&pair.local))));
    let new_mac = [2, 0, 0, 0, 0, 0x77];
    let output = pair.local.run_inside(|| {
        let arguments = ["link", "set", "eth0", "address", "02:00:00:00:00:77"];
        std::process::Command::new("ip").args(arguments).output().unwrap()
    });
    assert!(output.status.success(), "{output:?}");
    assert_eq!(listener.hardware_address(), Ok(Some(new_mac)));
}

#[test]
fn linux_sending_on_a_missing_or_down_interface_fails() {
    let node = Namespace::new().unwrap();
    node.run_inside(|| {
        let sender = FrameSender::open().unwrap();
        let frame = arp::gratuitous([2, 0, 0, 0, 0, 1], VIP);
        assert_eq!(sender.send(&LinkTarget::new(9999).unwrap(), &frame), Err(Errno::ENXIO));
        assert_eq!(sender.send(&LinkTarget::new(1).unwrap(), &frame), Err(Errno::ENETDOWN));
        assert_eq!(LinkTarget::new(u32::MAX).unwrap_err(), Errno::ENODEV);
    });
}

#[test]
fn linux_each_namespace_has_sysctls_of_its_own() {
    let [first, second] = [(); 2].map(|()| Namespace::new().unwrap());
    let ignore = sysctl::interface("lo", "arp_ignore").unwrap();
    let before = second.run_inside(|| sysctl::read(&ignore).unwrap());
    let value = before.unwrap_or(0) + 1;
    first.run_inside(|| sysctl::write(&ignore, value).unwrap());
    assert_eq!(first.run_inside(|| sysctl::read(&ignore).unwrap()), Some(value));
    assert_eq!(second.run_inside(|| sysctl::read(&ignore).unwrap()), before);
}

/// Returns the protocol, in hexadecimal, and the queued bytes of each packet socket in this thread's namespace
/// (`packet_seq_show`, net/packet/af_packet.c).
fn packet_socket_queue_sizes() -> Vec<(String, u64)> {
    let text = std::fs::read_to_string("/proc/thread-self/net/packet").unwrap();
    let rows = text.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.map(|row| (row[3].to_owned(), row[6].parse().unwrap())).collect()
}
