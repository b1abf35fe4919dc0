//! Invalid and mismatched adverts are counted by reason and reported in the status.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_core::vrrp::Advert;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::{Lab, eventually, timing};
use socket2::{Domain, Protocol, Socket, Type};

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));
const CHECKSUM: std::ops::Range<usize> = 6..8;

fn fleet_with_keepalived_master(instance: Instance) -> (Fleet, Keepalived) {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]);
    let fleet = Fleet::start_on(lab, &Options::default());
    let keepalived = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[instance]);
    keepalived.wait_for_state("MASTER", Duration::from_secs(20));
    (fleet, keepalived)
}

#[test]
fn master_with_another_password_is_reported_and_keeps_the_vip() {
    let auth_pass = Some("2222");
    let (fleet, keepalived) = fleet_with_keepalived_master(Instance {
        auth_pass,
        ..Instance::backup(2, "1", &[VIP.into()])
    });
    fleet.apply(&Document { extra_vrrp_keys: ", coexist: contest".into(), ..Document::vip_only() });
    fleet.wait_for_status("the status says why", Duration::from_secs(30), |status| {
        let complaints = status.all_warnings();
        complaints.contains("VRRP adverts from 192.168.3.104 do not match this group's configuration: a different password")
            && complaints
                .contains("192.168.3.104 ignores our higher-priority adverts: a different password")
    });
    // The fleet contests the VIP only with adverts and keepalived ignores them, so there are never two holders.
    assert_eq!(fleet.nodes_with_vip(), Vec::<String>::new());
    assert_eq!(keepalived.state_history().last().map(String::as_str), Some("MASTER"));
    eventually("the metric says it, too", Duration::from_secs(10), || {
        let metrics = fleet.metrics(LVS_1.0);
        metrics
            .lines()
            .any(|line| {
                line.starts_with("lvsmesh_vrrp_odd_adverts_total{reason=\"authentication\"} ")
                    && !line.ends_with(" 0.0")
            })
            .then_some(())
    });
}

/// Sends `message` to the VRRP multicast group with the given TTL.
fn send_vrrp(node: &Node, ttl: u32, message: &[u8]) {
    let group = std::net::SocketAddrV4::new(lvsmesh_core::vrrp::GROUP, 0);
    node.namespace
        .run_inside(|| {
            let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(112)))?;
            socket.set_multicast_if_v4(&node.address)?;
            socket.set_multicast_ttl_v4(ttl)?;
            socket.send_to(message, &group.into())
        })
        .expect("root may send");
}

/// Returns a version 2 advert for the VIP with priority 255.
fn owners_advert(password: &[u8; 4]) -> Vec<u8> {
    let mut wire = [&[0x21, 51, 255, 1, 1, 1, 0, 0][..], &VIP.octets(), password, &[0; 4]].concat();
    let decoded = Advert::decode(&wire, PEER.1, lvsmesh_core::vrrp::GROUP);
    let Err(lvsmesh_core::vrrp::DecodeError::Checksum { expected, .. }) = decoded else {
        panic!("{decoded:?}");
    };
    wire[CHECKSUM].copy_from_slice(&expected.to_be_bytes());
    wire
}

#[test]
fn adverts_with_wrong_ttl_or_checksum_are_dropped_and_reported() {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]);
    let fleet = Fleet::start_on(lab, &Options::default());
    let document = Document::vip_only();
    fleet.apply(&document);
    fleet.wait_until_held_by(LVS_1.0);
    let peer = fleet.lab.node(PEER.0);
    // If the advert were valid, the holder would yield.
    let valid = owners_advert(b"1111");
    let mut wire = valid.clone();
    wire[CHECKSUM].fill(0);
    for _ in 0..3 {
        send_vrrp(peer, 254, &valid);
        send_vrrp(peer, 255, &wire);
    }
    fleet.wait_for_status("both are shown", Duration::from_secs(20), |status| {
        let complaints = status.all_warnings();
        complaints.contains("VRRP adverts from 192.168.3.104 are dropped: TTL 254 instead of 255")
            && complaints.contains("VRRP adverts from 192.168.3.104 are dropped: checksum 0x0000")
    });
    assert_eq!(fleet.nodes_with_vip(), [LVS_1.0]);
    let metrics = fleet.metrics(LVS_1.0);
    for reason in ["ttl", "malformed"] {
        let line = format!("lvsmesh_vrrp_odd_adverts_total{{reason=\"{reason}\"}} 3.0");
        assert!(metrics.lines().any(|found| found == line), "{line}\n{metrics}");
    }
    // With a correct checksum and TTL 255, the same advert makes the holder yield.
    send_vrrp(peer, 255, &valid);
    eventually("the holder is silent", Duration::from_secs(10), || {
        fleet.nodes_with_vip().is_empty().then_some(())
    });
}

#[test]
fn wrong_password_takes_the_vip_only_if_its_sender_has_the_address() {
    let lab =
        Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]).allow_double_answers(&[PEER.0, LVS_1.0]);
    let fleet = Fleet::start_on(lab, &Options::default());
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let advert = owners_advert(b"2222");
    let holders_after_advert = || {
        send_vrrp(fleet.lab.node(PEER.0), 255, &advert);
        fleet.nodes_with_vip()
    };
    timing::assert_no_fault_for("the holder keeps the VIP", Duration::from_secs(4), || {
        let holders = holders_after_advert();
        (holders != [LVS_1.0]).then(|| format!("{holders:?}"))
    });
    fleet.wait_for_status("the adverts are reported", Duration::from_secs(20), |status| {
        status.all_warnings().contains("a different password")
    });

    fleet.lab.run_on(PEER.0, &format!("ip address add {VIP}/32 dev eth0"));
    eventually("the holder yields", Duration::from_secs(10), || {
        holders_after_advert().is_empty().then_some(())
    });
    fleet.lab.run_on(PEER.0, &format!("ip address delete {VIP}/32 dev eth0"));
    eventually("the holder serves again", Duration::from_secs(20), || {
        (holders_after_advert() == [LVS_1.0]).then_some(())
    });
}
