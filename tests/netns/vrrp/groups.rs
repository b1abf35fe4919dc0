//! Several VIP groups with different VRIDs, versions, families and interfaces share one holder. One group has addresses
//! that its adverts do not list.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::capture::Frame;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::{Lab, eventually, link, timing};

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));
const API_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 120);
const ETH1_VIP: Ipv4Addr = Ipv4Addr::new(10, 4, 0, 100);
const IPV6_VIP: &str = "fd00:3::200";

/// Adds `eth1`, a macvlan on the same link with its own subnet.
fn add_second_interface(node: &Node) {
    let [.., last] = node.address.octets();
    for arguments in [
        "link add link eth0 name eth1 type macvlan mode bridge".to_owned(),
        format!("addr add 10.4.0.{last}/24 dev eth1"),
        "link set eth1 up".to_owned(),
    ] {
        let output = node
            .namespace
            .run_inside(|| Command::new("ip").args(arguments.split(' ')).output())
            .expect("iproute2 is installed");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "ip {arguments}: {errors}");
    }
}

/// Returns addresses that the group holds but excludes from its adverts.
fn excluded_addresses() -> Vec<IpAddr> {
    (1..=30).map(|last| IpAddr::from([192, 168, 30, last])).collect()
}

#[test]
fn groups_of_every_kind_are_advertised_and_fail_over_together() {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]);
    for (name, _) in [LVS_1, LVS_2] {
        add_second_interface(lab.node(name));
    }
    let mut fleet = Fleet::start_on(lab, &Options::default());
    let listed: Vec<_> = excluded_addresses().iter().map(ToString::to_string).collect();
    let extra_vip_groups = format!(
        "  - name: api
    addresses: [{API_VIP}]
    excluded: [{}]
    interface: eth0
    attach: address
    preference: [{}]
    vrrp: {{ vrid: 52, version: 3, advert_interval: 1s }}
  - name: other
    addresses: [{ETH1_VIP}]
    interface: eth1
    attach: address
    preference: [{}]
    vrrp: {{ vrid: 51, version: 3, advert_interval: 500ms, priority: 190 }}
  - name: six
    addresses: ['{IPV6_VIP}']
    interface: eth0
    attach: address
    preference: [{}]
    vrrp: {{ vrid: 51, version: 3, advert_interval: 500ms, priority: 180 }}
",
        listed.join(", "),
        LVS_1.0,
        LVS_1.0,
        LVS_1.0,
    );
    fleet.apply(&Document { extra_vip_groups, ..Document::vip_only() });
    let capture = fleet.lab.start_capture();
    let wait_for_holder = |fleet: &Fleet, name: &str| {
        let has_address = |node: &str, interface: &str, address: IpAddr| {
            link::has_address(&fleet.lab.node(node).namespace, interface, address)
        };
        let mut expected: Vec<(&str, IpAddr)> =
            excluded_addresses().into_iter().map(|it| ("eth0", it)).collect();
        expected.extend([
            ("eth0", VIP.into()),
            ("eth0", API_VIP.into()),
            ("eth1", ETH1_VIP.into()),
        ]);
        expected.push(("eth0", IPV6_VIP.parse().expect("an address")));
        eventually(&format!("{name} alone holds everything"), Duration::from_secs(30), || {
            let others = [LVS_1.0, LVS_2.0].into_iter().filter(|other| *other != name);
            let all = expected.iter().all(|(interface, vip)| has_address(name, interface, *vip));
            let none = others.into_iter().all(|other| {
                !expected.iter().any(|(interface, vip)| has_address(other, interface, *vip))
            });
            (all && none).then_some(())
        });
    };
    wait_for_holder(&fleet, LVS_1.0);

    // keepalived backs up two of the groups, with the same excluded addresses. It drops adverts with a different
    // address list or count.
    let api = Instance {
        name: "api",
        vrid: 52,
        excluded_vips: excluded_addresses(),
        ..Instance::backup(3, "1", &[API_VIP.into()])
    };
    let web = Instance::backup(2, "1", &[VIP.into()]);
    let keepalived = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[web, api]);
    eventually("keepalived has read both", Duration::from_secs(20), || {
        let has_started = |name: &str| !keepalived.state_history_of(name).is_empty();
        (has_started("web") && has_started("api")).then_some(())
    });
    timing::assert_no_fault_for("keepalived backs both up", Duration::from_secs(5), || {
        let states = [keepalived.state_history_of("web"), keepalived.state_history_of("api")];
        states.iter().any(|states| *states != ["BACKUP"]).then(|| keepalived.output())
    });

    let captured = |from: &str| -> BTreeSet<(u8, u8, u8)> {
        let adverts = capture.recent_adverts(Duration::from_secs(3)).into_iter();
        let advert_fields = |frame| match frame {
            Frame::Advert { version, vrid, priority } => Some((version, vrid, priority)),
            Frame::Arp { .. } | Frame::Solicitation { .. } | Frame::Neighbour { .. } => None,
        };
        adverts
            .filter(|captured| captured.sender == from)
            .filter_map(|captured| advert_fields(captured.frame))
            .collect()
    };
    let all = BTreeSet::from([(2, 51, 200), (3, 52, 200), (3, 51, 190), (3, 51, 180)]);
    eventually("all four are announced", Duration::from_secs(10), || {
        (captured(LVS_1.0) == all).then_some(())
    });
    assert_eq!(captured(LVS_2.0), BTreeSet::new());

    // All groups fail over together.
    fleet.kill(LVS_1.0);
    wait_for_holder(&fleet, LVS_2.0);
    eventually("the new holder announces all four", Duration::from_secs(10), || {
        (captured(LVS_2.0) == all).then_some(())
    });
    for instance in ["web", "api"] {
        let states = keepalived.state_history_of(instance);
        assert_eq!(states, ["BACKUP"], "{instance}: {}", keepalived.output());
    }
}
