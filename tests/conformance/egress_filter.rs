//! The eBPF egress filter's deadlines, tested with real frames between two network namespaces.

use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use lvsmesh_core::packet::arp::{self, Mac, Operation, Packet};
use lvsmesh_core::packet::ndp;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::Errno;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::egress_filter::{EgressFilter, Guarded, Program, Slot};
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use lvsmesh_kernel::raw::{FrameSender, LinkTarget, VrrpSocket, VrrpSocketV6};
use lvsmesh_kernel::vip_netlink_socket::RouteSocket;
use lvsmesh_tests::{eventually, link};
use nix::sys::resource::{Resource, setrlimit};
use socket2::{Domain, Protocol, Socket, Type};

use super::lease_plane::{VethPair, interface_index};

const OWN_MAC: Mac = [2, 0, 0, 0, 0, 1];
const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 100);
const OTHER_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 101);
const VIP_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100);
const OTHER_ADDRESS_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x101);
const FAR_FUTURE: Mono = Mono(u64::MAX / 2);

/// A machine with an egress filter, and a peer that captures every frame that leaves it.
struct FilterTestbed {
    pair: VethPair,
    interface: &'static str,
    filter: EgressFilter,
    slot: Slot,
    capture: Socket,
    sender: FrameSender,
    arp_target: LinkTarget,
    ipv6_target: LinkTarget,
}

impl FilterTestbed {
    fn new() -> Self {
        Self::on_interface(VethPair::new(), "eth0")
    }

    fn on_interface(pair: VethPair, interface: &'static str) -> Self {
        let mut filter = EgressFilter::load().unwrap();
        let slot = filter.allocate_slot().unwrap();
        let (sender, arp_target, ipv6_target) = pair.local.run_inside(|| {
            let index = interface_index(interface);
            filter.program().attach(&mut RouteSocket::open().unwrap(), index).unwrap();
            let targets = (LinkTarget::new(index).unwrap(), LinkTarget::ipv6(index).unwrap());
            (FrameSender::open().unwrap(), targets.0, targets.1)
        });
        let all_protocols = Protocol::from(i32::from(0x0003_u16.to_be()));
        let capture =
            pair.peer.run_inside(|| Socket::new(Domain::PACKET, Type::RAW, Some(all_protocols)));
        let capture = capture.unwrap();
        capture.set_nonblocking(true).unwrap();
        Self { pair, interface, filter, slot, capture, sender, arp_target, ipv6_target }
    }

    fn ifindex(&self) -> u32 {
        self.pair.local.run_inside(|| interface_index(self.interface))
    }

    fn guarded_address(&self, address: impl Into<IpAddr>) -> Guarded {
        Guarded::Address { address: address.into(), ifindex: self.ifindex() }
    }

    fn add_to_filter(&self, entry: Guarded) {
        self.filter.guard(&self.slot, entry).unwrap();
    }

    /// Whether `frame` reaches the peer after `send`. An unfiltered marker frame follows it and ends the wait.
    fn reaches_peer(&self, frame: &[u8], send: impl FnOnce() -> Result<(), Errno>) -> bool {
        // A packet socket reports a dropped frame as `ENOBUFS`. A raw socket reports no error.
        let _ = send();
        let marker = arp::gratuitous(OWN_MAC, Ipv4Addr::new(192, 0, 2, 250));
        self.sender.send(&self.arp_target, &marker).unwrap();
        let mut arrived = false;
        let mut buffer = [0; 2048];
        loop {
            let deadline = raw_now().after(Duration::from_secs(20));
            let mut fds = [PollFd::new(self.capture.as_fd(), PollFlags::POLLIN)];
            assert!(poll::until(&mut fds, Some(deadline)).unwrap() > 0, "the marker is lost");
            let length = (&self.capture).read(&mut buffer).unwrap();
            if buffer[..length] == marker {
                return arrived;
            }
            arrived |= buffer[..length].ends_with(frame);
        }
    }

    fn frame_reaches_peer(&self, frame: &[u8]) -> bool {
        self.reaches_peer(frame, || {
            let ipv6 = frame[12..14] == [0x86, 0xdd];
            self.sender.send(if ipv6 { &self.ipv6_target } else { &self.arp_target }, frame)
        })
    }

    /// Asserts that packets pass before the deadline, and are dropped and counted after it. `passes` sends one packet.
    fn assert_filtered(&self, description: &str, passes: impl Fn() -> bool) {
        let dropped = self.filter.dropped_packets();
        self.filter.close(&self.slot);
        assert!(!passes(), "{description} is stopped");
        assert_eq!(self.filter.dropped_packets(), dropped + 1, "{description} is counted");
        self.filter.open_until(&self.slot, FAR_FUTURE);
        assert!(passes(), "{description} passes");
        self.filter.open_until(&self.slot, raw_now());
        assert!(!passes(), "{description} is stopped when its time is over");
        assert_eq!(self.filter.dropped_packets(), dropped + 2);
    }

    fn assert_not_filtered(&self, description: &str, passes: impl Fn() -> bool) {
        self.filter.close(&self.slot);
        let dropped = self.filter.dropped_packets();
        assert!(passes(), "{description} passes");
        assert_eq!(self.filter.dropped_packets(), dropped, "{description}");
    }
}

#[test]
fn linux_arp_and_ndp_for_a_vip_pass_only_until_the_deadline() {
    let testbed = FilterTestbed::new();
    let announcement = arp::gratuitous(OWN_MAC, VIP);
    testbed.assert_not_filtered("what nobody guards", || testbed.frame_reaches_peer(&announcement));
    testbed.add_to_filter(testbed.guarded_address(VIP));
    testbed.add_to_filter(testbed.guarded_address(VIP_V6));
    testbed.assert_filtered("gratuitous ARP", || testbed.frame_reaches_peer(&announcement));
    let arp_packet = |operation, sender| Packet {
        operation,
        sender_mac: OWN_MAC,
        sender,
        target_mac: [2, 0, 0, 0, 0, 9],
        target: Ipv4Addr::new(192, 0, 2, 9),
    };
    let reply = arp_packet(Operation::Reply, VIP).encode([2, 0, 0, 0, 0, 9]);
    testbed.assert_filtered("an ARP reply", || testbed.frame_reaches_peer(&reply));
    let request = arp_packet(Operation::Request, VIP).encode(arp::BROADCAST);
    testbed.assert_filtered("an ARP request from the address", || {
        testbed.frame_reaches_peer(&request)
    });
    let other = arp_packet(Operation::Reply, OTHER_ADDRESS).encode([2, 0, 0, 0, 0, 9]);
    testbed.assert_not_filtered("an answer for another address", || {
        testbed.frame_reaches_peer(&other)
    });
    testbed.assert_not_filtered("a question for the address", || {
        testbed.frame_reaches_peer(&arp::probe(OWN_MAC, VIP))
    });

    let announcement = ndp::unsolicited(OWN_MAC, VIP_V6, false);
    testbed
        .assert_filtered("a neighbour advertisement", || testbed.frame_reaches_peer(&announcement));
    let group = ndp::solicited_node(OTHER_ADDRESS_V6);
    let solicitation = ndp::solicitation(OWN_MAC, VIP_V6, group, OTHER_ADDRESS_V6);
    testbed.assert_filtered("a solicitation from the address", || {
        testbed.frame_reaches_peer(&solicitation)
    });
    let other = ndp::unsolicited(OWN_MAC, OTHER_ADDRESS_V6, false);
    testbed.assert_not_filtered("an advertisement for another address", || {
        testbed.frame_reaches_peer(&other)
    });
    testbed.assert_not_filtered("a question over IPv6", || {
        testbed.frame_reaches_peer(&ndp::probe(OWN_MAC, VIP_V6))
    });

    // A link-local address is specific to its interface.
    let link_local = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x100);
    let announcement = ndp::unsolicited(OWN_MAC, link_local, false);
    let other_ifindex = testbed.ifindex() + 1;
    testbed.add_to_filter(Guarded::Address { address: link_local.into(), ifindex: other_ifindex });
    testbed.assert_not_filtered("the address of another link", || {
        testbed.frame_reaches_peer(&announcement)
    });
    testbed.add_to_filter(testbed.guarded_address(link_local));
    testbed.assert_filtered("an advertisement for a link's address", || {
        testbed.frame_reaches_peer(&announcement)
    });
    testbed.add_to_filter(Guarded::Address {
        address: OTHER_ADDRESS_V6.into(),
        ifindex: other_ifindex,
    });
    let announcement = ndp::unsolicited(OWN_MAC, OTHER_ADDRESS_V6, false);
    testbed.assert_filtered("any other address is one on all links", || {
        testbed.frame_reaches_peer(&announcement)
    });

    testbed.filter.release(testbed.guarded_address(VIP)).unwrap();
    testbed.filter.release(testbed.guarded_address(VIP)).unwrap();
    testbed.assert_not_filtered("what is not guarded any more", || {
        testbed.frame_reaches_peer(&arp::gratuitous(OWN_MAC, VIP))
    });
}

#[test]
fn linux_advert_passes_only_until_the_deadline_but_priority_0_always_passes() {
    let testbed = FilterTestbed::new();
    let ifindex = testbed.ifindex();
    // VRRPv3 with one address and a 1 s interval. It has no checksum because no receiver parses it.
    let advert = |vrid: u8, priority: u8| [0x31, vrid, priority, 1, 0, 100, 0, 0, 192, 0, 2, 100];
    let socket = testbed
        .pair
        .local
        .run_inside(|| VrrpSocket::open("eth0", interface_index("eth0"), None).unwrap());
    let passes_v4 = |advert: [u8; 12]| testbed.reaches_peer(&advert, || socket.send(&advert));
    let link_local = eventually("a link-local address", Duration::from_secs(20), || {
        let addresses = link::all_addresses(&testbed.pair.local, "eth0");
        addresses.into_iter().find_map(|address| match address {
            IpAddr::V6(address) if address.is_unicast_link_local() => Some(address),
            IpAddr::V4(_) | IpAddr::V6(_) => None,
        })
    });
    let socket_v6 = eventually("it is usable", Duration::from_secs(20), || {
        let open = || VrrpSocketV6::open("eth0", interface_index("eth0"), link_local).ok();
        testbed.pair.local.run_inside(open)
    });
    let passes_v6 = |advert: [u8; 12]| {
        // The kernel fills in a raw socket's checksum only for ICMPv6.
        testbed.reaches_peer(&advert, || socket_v6.send(&advert))
    };
    testbed.add_to_filter(Guarded::Router { ifindex, vrid: 51, ipv6: false });
    testbed.assert_filtered("an advert", || passes_v4(advert(51, 100)));
    testbed.assert_not_filtered("an advert that gives up", || passes_v4(advert(51, 0)));
    testbed.assert_not_filtered("another router's advert", || passes_v4(advert(52, 100)));
    testbed.assert_not_filtered("the same number over IPv6", || passes_v6(advert(51, 100)));
    testbed.add_to_filter(Guarded::Router { ifindex, vrid: 51, ipv6: true });
    testbed.assert_filtered("an advert over IPv6", || passes_v6(advert(51, 100)));
    testbed.assert_not_filtered("one that gives up over IPv6", || passes_v6(advert(51, 0)));
    testbed.filter.release(Guarded::Router { ifindex, vrid: 51, ipv6: false }).unwrap();
    testbed.assert_not_filtered("an advert that is not guarded", || passes_v4(advert(51, 100)));
    testbed.add_to_filter(Guarded::Router { ifindex: ifindex + 1, vrid: 51, ipv6: false });
    testbed.assert_not_filtered("that number on another interface", || passes_v4(advert(51, 100)));
}

/// Without VLAN offload, the space for the tag shifts a packet socket's frame by four bytes. Needs a kernel with VLAN
/// support, such as the virtual machine's.
#[test]
fn ipvs_kernel_announcements_on_a_vlan_pass_only_until_the_deadline() {
    for reorder in ["on", "off"] {
        let pair = VethPair::new();
        pair.local.run_inside(|| {
            for line in [
                "ethtool -K eth0 txvlan off".to_owned(),
                format!("ip link add link eth0 name lan type vlan id 5 reorder_hdr {reorder}"),
                "ip address add 198.51.100.1/24 dev lan".to_owned(),
                "ip link set lan up".to_owned(),
            ] {
                let mut words = line.split(' ');
                let program = words.next().unwrap();
                let status = std::process::Command::new(program).args(words).status().unwrap();
                assert!(status.success(), "{line}");
            }
        });
        let testbed = FilterTestbed::on_interface(pair, "lan");
        let ifindex = testbed.ifindex();
        testbed.add_to_filter(testbed.guarded_address(VIP));
        testbed.add_to_filter(testbed.guarded_address(VIP_V6));
        testbed.add_to_filter(Guarded::Router { ifindex, vrid: 51, ipv6: false });
        testbed.assert_filtered("gratuitous ARP", || {
            testbed.frame_reaches_peer(&arp::gratuitous(OWN_MAC, VIP))
        });
        testbed.assert_not_filtered("of another address", || {
            testbed.frame_reaches_peer(&arp::gratuitous(OWN_MAC, OTHER_ADDRESS))
        });
        let announcement = ndp::unsolicited(OWN_MAC, VIP_V6, false);
        testbed.assert_filtered("a neighbour advertisement", || {
            testbed.frame_reaches_peer(&announcement)
        });
        let advert = [0x31, 51, 100, 1, 0, 100, 0, 0, 192, 0, 2, 100];
        let socket =
            testbed.pair.local.run_inside(|| VrrpSocket::open("lan", ifindex, None).unwrap());
        testbed.assert_filtered("an advert", || {
            testbed.reaches_peer(&advert, || socket.send(&advert))
        });
    }
}

/// The filter's main purpose: the kernel answers ARP for an address on an interface without checking the lease.
#[test]
fn linux_kernel_arp_replies_stop_at_the_deadline_without_the_agent() {
    let testbed = FilterTestbed::new();
    link::add_address(&testbed.pair.local, "eth0", VIP);
    testbed.add_to_filter(testbed.guarded_address(VIP));
    let (sender, target) = testbed.pair.peer.run_inside(|| {
        (FrameSender::open().unwrap(), LinkTarget::new(interface_index("eth0")).unwrap())
    });
    let request = Packet {
        operation: Operation::Request,
        sender_mac: link::eth0_mac(&testbed.pair.peer),
        sender: Ipv4Addr::new(192, 0, 2, 2),
        target_mac: [0; 6],
        target: VIP,
    };
    // The kernel always replies. The reply either arrives or is counted as dropped.
    let is_answered = || {
        let dropped = testbed.filter.dropped_packets();
        sender.send(&target, &request.encode(arp::BROADCAST)).unwrap();
        eventually("an answer, or none", Duration::from_secs(20), || {
            let mut buffer = [0; 2048];
            while let Ok(length) = (&testbed.capture).read(&mut buffer) {
                let packet = Packet::decode(&buffer[..length]);
                if packet.is_ok_and(|packet| {
                    packet.operation == Operation::Reply && packet.sender == VIP
                }) {
                    return Some(true);
                }
            }
            (testbed.filter.dropped_packets() > dropped).then_some(false)
        })
    };
    assert!(!is_answered(), "closed");
    let dropped = testbed.filter.dropped_packets();
    assert!(dropped > 0);
    testbed.filter.open_until(&testbed.slot, FAR_FUTURE);
    assert!(is_answered(), "open");
    // The filter must close at this deadline without any further call.
    testbed.filter.open_until(&testbed.slot, raw_now().after(Duration::from_millis(300)));
    std::thread::sleep(Duration::from_millis(300));
    assert!(!is_answered(), "it is silent by its deadline");
    assert!(testbed.filter.dropped_packets() > dropped);

    // Another process's filter replaces this one, which then has no effect. After a detach, nothing is filtered.
    testbed.pair.local.run_inside(|| {
        let mut routes = RouteSocket::open().unwrap();
        EgressFilter::load()
            .unwrap()
            .program()
            .attach(&mut routes, interface_index("eth0"))
            .unwrap();
        assert!(is_answered(), "nothing is guarded by the new one");
        testbed.filter.program().attach(&mut routes, interface_index("eth0")).unwrap();
        assert!(!is_answered(), "and by this one it is");
        Program::detach(&mut routes, interface_index("eth0")).unwrap();
        assert!(is_answered(), "without a gate");
        Program::detach(&mut routes, interface_index("eth0")).unwrap();
        Program::detach(&mut routes, 9999).unwrap();
        let error = testbed.filter.program().attach(&mut routes, 9999).unwrap_err();
        assert_eq!(error.errno(), Some(Errno::ENODEV), "{error}");
    });
}

/// An `ingress` qdisc would silently apply the filter to incoming packets.
#[test]
fn linux_attach_fails_when_an_ingress_qdisc_is_present() {
    let pair = VethPair::new();
    pair.local.run_inside(|| {
        let tc = |arguments: &str| {
            let arguments = arguments.split(' ');
            let status = std::process::Command::new("tc").args(arguments).status().unwrap();
            assert!(status.success());
        };
        tc("qdisc add dev eth0 ingress");
        let (filter, mut routes) = (EgressFilter::load().unwrap(), RouteSocket::open().unwrap());
        let error = filter.program().attach(&mut routes, interface_index("eth0")).unwrap_err();
        assert_eq!(error.errno(), Some(Errno::EINVAL), "{error}");
        tc("qdisc del dev eth0 ingress");
        tc("qdisc add dev eth0 clsact");
        // The second attach finds the filter already in place.
        for _ in 0..2 {
            filter.program().attach(&mut routes, interface_index("eth0")).unwrap();
        }
    });
}

#[test]
fn linux_filter_has_256_reusable_deadline_slots() {
    let mut filter = EgressFilter::load().unwrap();
    let mut slots: Vec<Slot> = std::iter::from_fn(|| filter.allocate_slot()).collect();
    assert_eq!(slots.len(), 256);
    let slot = slots.pop().unwrap();
    filter.open_until(&slot, FAR_FUTURE);
    filter.free_slot(slot);
    assert!(filter.allocate_slot().is_some());
    assert!(filter.allocate_slot().is_none());
}

/// Without `CAP_PERFMON` the verifier is stricter. Runs `test` again with only the packaged unit's capabilities.
fn load_with_systemd_unit_capabilities(test: &str) {
    const RESTRICTED: &str = "LVSMESH_TEST_RESTRICTED";
    if std::env::var_os(RESTRICTED).is_some() {
        return drop(EgressFilter::load().unwrap());
    }
    let unit = include_str!("../../deploy/systemd/lvs-agent.service");
    let set = unit.lines().find_map(|line| line.strip_prefix("CapabilityBoundingSet=")).unwrap();
    let set = format!(
        "--bounding-set=-all,{}",
        set.to_lowercase().replace("cap_", "+").replace(' ', ",")
    );
    // The unit's `LimitMEMLOCK`, which matters before Linux 5.11. In a container, root may be unable to raise it.
    assert!(unit.contains("\nLimitMEMLOCK=infinity\n"));
    let _unchanged = setrlimit(Resource::RLIMIT_MEMLOCK, libc::RLIM_INFINITY, libc::RLIM_INFINITY);
    let mut command = std::process::Command::new("setpriv");
    command
        .args([&set, "--inh-caps=-all"])
        .arg(std::env::current_exe().unwrap())
        .arg(test)
        .env(RESTRICTED, "1");
    let output = command.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
}

#[test]
fn linux_loads_the_filter_with_the_units_capabilities() {
    load_with_systemd_unit_capabilities("egress_filter::linux_loads_the_filter");
}

/// Runs on the virtual machine's kernel.
#[test]
fn ipvs_kernel_loads_the_filter_with_the_units_capabilities() {
    load_with_systemd_unit_capabilities("egress_filter::ipvs_kernel_loads_the_filter");
}
