//! Routers outside the fleet that use a group's VRID, but other addresses or settings.

use std::io::Read as _;
use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_core::vrrp::GROUP;
use lvsmesh_tests::capture::Frame;
use lvsmesh_tests::cluster::NewClients;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Lab, eventually, timing};
use socket2::{Domain, Protocol, Socket, Type};

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));
const PEER_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 200);
/// keepalived restarts its timer at each advert that it rejects, so it must be faster than the fleet.
const PEER_ADVERT_INTERVAL: &str = "0.2";
const TIMEOUT: Duration = Duration::from_secs(30);

fn start_fleet() -> Fleet {
    // A long lease prevents a failover on a busy machine.
    let options = Options { timing_profile: "wan".to_owned(), ..Options::default() };
    Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]), &options)
}

/// Starts keepalived with VRRP version 3 and the fleet's VRID, and waits until it is master of `address`.
fn start_master(fleet: &Fleet, address: Ipv4Addr) -> Keepalived {
    let instance = Instance::backup(3, PEER_ADVERT_INTERVAL, &[address.into()]);
    let keepalived = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[instance]);
    keepalived.wait_for_state("MASTER", TIMEOUT);
    keepalived
}

fn wait_for_vrid_hint(fleet: &Fleet) {
    eventually("status says what to change", TIMEOUT, || {
        let run = fleet.ctl.run(&["status"]);
        [run.out, run.err].iter().any(|text| text.contains("change `vrrp.vrid`")).then_some(())
    });
}

/// Records the adverts that reach a machine, by multicast or by unicast.
struct AdvertListener {
    socket: Socket,
    /// The source and destination of each advert.
    received: Vec<(Ipv4Addr, Ipv4Addr)>,
}

impl AdvertListener {
    fn start(node: &Node) -> Self {
        let open = || Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(112)));
        let socket = node.namespace.run_inside(open).expect("root may open a raw socket");
        socket.join_multicast_v4(&GROUP, &node.address).expect("the machine has this address");
        socket.set_nonblocking(true).expect("any socket can be non-blocking");
        Self { socket, received: Vec::new() }
    }

    /// Returns the destination of each advert from `source` so far.
    fn destinations(&mut self, source: Ipv4Addr) -> Vec<Ipv4Addr> {
        let mut header = [0_u8; 20];
        while self.socket.read(&mut header).is_ok_and(|length| length == 20) {
            let [.., a, b, c, d, e, f, g, h] = header;
            self.received.push((Ipv4Addr::new(a, b, c, d), Ipv4Addr::new(e, f, g, h)));
        }
        self.received.iter().filter(|(from, _)| *from == source).map(|(_, to)| *to).collect()
    }
}

/// Since version 2.3.3, keepalived yields to a higher priority even if the advert lists other addresses.
#[test]
fn new_group_advertises_by_unicast_beside_an_unrelated_master_with_its_vrid() {
    let fleet = start_fleet();
    let _echoes = [LVS_1.0, LVS_2.0, PEER.0].map(|name| Echo::start(fleet.lab.node(name)));
    let _master = start_master(&fleet, PEER_VIP);
    let mut standby = AdvertListener::start(fleet.lab.node(LVS_2.0));

    fleet.apply(&Document { vrrp_version: 3, ..Document::vip_only() });
    NewClients::start(fleet.client(), VIP).wait_until_served_by(LVS_1.0);
    eventually("the standby receives the holder's adverts", TIMEOUT, || {
        (standby.destinations(LVS_1.1).len() >= 4).then_some(())
    });
    wait_for_vrid_hint(&fleet);
    assert!(standby.destinations(PEER.1).contains(&GROUP), "multicast reaches the standby");
    let destinations = standby.destinations(LVS_1.1);
    assert!(destinations.iter().all(|to| *to == LVS_2.1), "{destinations:?}");
    NewClients::start(fleet.client(), PEER_VIP).wait_until_served_by(PEER.0);
}

/// The other master may use the same virtual MAC, so unicast adverts would not keep the two apart.
#[test]
fn new_group_with_a_virtual_mac_is_not_claimed_beside_an_unrelated_master_with_its_vrid() {
    let fleet = start_fleet();
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::start(fleet.lab.node(name)));
    let _master = start_master(&fleet, PEER_VIP);
    let capture = fleet.lab.start_capture();
    let document = Document {
        vrrp_version: 3,
        attach: "responder",
        extra_vrrp_keys: ", virtual_mac: true".into(),
        ..Document::vip_only()
    };

    fleet.apply(&document);
    wait_for_vrid_hint(&fleet);
    timing::assert_no_fault_for("nobody serves the VIP", Duration::from_secs(4), || {
        probe_once(fleet.client(), VIP)
    });
    let claim = capture.frames().into_iter().find(|seen| {
        seen.sender != PEER.0
            && matches!(seen.frame, Frame::Advert { .. } | Frame::Arp { sender: VIP, .. })
    });
    assert_eq!(claim, None);

    let corrected = document.to_yaml().replace("vrid: 51", "vrid: 52");
    let _applied = fleet.ctl.apply(&corrected, &[]).expect_success();
    eventually("a director serves the VIP", TIMEOUT, || probe_once(fleet.client(), VIP));
}

/// keepalived drops adverts with the other kind of checksum, and becomes a second master.
#[test]
fn checksum_that_differs_from_a_peers_is_reported() {
    let fleet = start_fleet();
    let extra_vrrp_keys = ", checksum: plain".to_owned();
    fleet.apply(&Document { vrrp_version: 3, extra_vrrp_keys, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    let _master = start_master(&fleet, VIP);
    fleet.wait_for_status("a warning names the key", TIMEOUT, |status| {
        status.all_warnings().contains("vrrp.checksum")
    });
}
