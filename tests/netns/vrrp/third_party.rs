//! Third-party VRRP implementations: FRR's vrrpd as a peer, and Wireshark's dissector as a validator.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP, VIP_V6};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::{DecodedAdvert, Frr, Tshark};
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::{Lab, eventually, timing};
use nix::sys::signal::Signal;

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));

/// Asserts that the fleet preempts an FRR master with no request answered twice, that a restarted FRR stays backup, and
/// that FRR takes over when the fleet stops.
fn assert_interoperates_with_frr(
    version: u8,
    vip: IpAddr,
    interval: &'static str,
    centiseconds: u16,
) {
    let machines = [LVS_1, LVS_2, RS_1, CLIENT, PEER];
    let lab = if vip.is_ipv4() { Lab::new(&machines) } else { Lab::dual_stack(&machines) };
    Frr::create_macvlan(lab.node(PEER.0), vip);
    let mut fleet = Fleet::start_on(lab, &Options::default());
    let first = Frr::start(fleet.lab.node(PEER.0), version, centiseconds, vip);
    first.wait_for_state("Master", Duration::from_secs(20));
    let capture = fleet.lab.start_capture();
    let arp_prober = ArpProber::start(fleet.client(), vip, Duration::from_millis(10));
    let document = Document {
        addresses: format!("'{vip}'"),
        vrrp_version: version,
        advert_interval: interval,
        extra_vrrp_keys: ", coexist: contest".into(),
        ..Document::vip_only()
    };
    // FRR does not support VRRP authentication.
    let text = document.to_yaml().replace(", auth: { pass: \"1111\" }", "");
    let _printed = fleet.ctl.apply(&text, &[]).expect_success();
    eventually("the fleet has the VIP", Duration::from_secs(30), || {
        (fleet.nodes_with_address(vip).len() == 1).then_some(())
    });
    first.wait_for_state("Backup", Duration::from_secs(10));
    timing::assert_no_fault_for("vrrpd stays Backup", Duration::from_secs(5), || {
        (first.state_history().last().map(String::as_str) != Some("Backup")).then(|| first.output())
    });
    eventually("the new holder is asked and answers", Duration::from_secs(10), || {
        let (node, count) = capture.responder_runs(vip).pop()?;
        (node != PEER.0 && count > 10).then_some(())
    });
    drop(first);

    let second = Frr::start(fleet.lab.node(PEER.0), version, centiseconds, vip);
    second.wait_for_state("Backup", Duration::from_secs(20));
    timing::assert_no_fault_for("vrrpd stays Backup", Duration::from_secs(5), || {
        (second.state_history() != ["Backup"]).then(|| second.output())
    });
    assert_eq!(fleet.nodes_with_address(vip).len(), 1);
    drop(arp_prober);

    for name in fleet.node_names() {
        fleet.agent_mut(&name).stop_with(Signal::SIGTERM);
    }
    second.wait_for_state("Master", Duration::from_secs(20));
}

#[test]
fn frr_with_vrrp_v2_is_preempted_stays_backup_and_takes_over() {
    assert_interoperates_with_frr(2, VIP.into(), "1s", 100);
}

#[test]
fn frr_with_vrrp_v3_is_preempted_stays_backup_and_takes_over() {
    assert_interoperates_with_frr(3, VIP.into(), "300ms", 30);
}

#[test]
fn frr_over_ipv6_is_preempted_stays_backup_and_takes_over() {
    assert_interoperates_with_frr(3, VIP_V6.into(), "300ms", 30);
}

#[test]
fn wireshark_finds_every_advert_well_formed() {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]);
    let mut fleet = Fleet::start_on(lab, &Options::default());
    // Capture on the unicast groups' only external peer, so that their adverts are seen too.
    let peer = fleet.lab.node(PEER.0);
    let tshark = Tshark::start(&fleet.lab, peer);
    let group = |name: &str, (version, vrid): (u8, u8), addresses: &str, extra_keys: &str| {
        // VRRP version 2 supports only whole seconds.
        let interval = if version == 2 { "1s" } else { "200ms" };
        format!(
            "  - name: {name}
    addresses: [{addresses}]
    interface: eth0
    attach: address
    preference: [{}]
    vrrp: {{ vrid: {vrid}, version: {version}, advert_interval: {interval}{extra_keys} }}
",
            LVS_1.0
        )
    };
    let unicast = format!(", peers: unicast, unicast_peers: [{}]", PEER.1);
    let extra_vip_groups = group("third", (3, 52), "192.168.3.120, 192.168.3.121", "")
        + &group("single", (3, 53), "192.168.3.130", &unicast)
        + &group("six", (3, 54), "'fe80::64', 'fd00:3::200'", "")
        + &group("second", (2, 55), "192.168.3.140", &unicast);
    fleet.apply(&Document { extra_vip_groups, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);

    let kinds = |adverts: &[DecodedAdvert]| -> BTreeSet<(String, String, bool)> {
        let kind = |advert: &DecodedAdvert| {
            (advert.version.clone(), advert.vrid.clone(), advert.priority == "0")
        };
        adverts.iter().map(kind).collect()
    };
    let expected_kinds = |is_priority_zero: bool| {
        [("2", "51"), ("3", "52"), ("3", "53"), ("3", "54"), ("2", "55")]
            .map(|(version, vrid)| (version.to_owned(), vrid.to_owned(), is_priority_zero))
    };
    eventually("adverts of all five groups", Duration::from_secs(30), || {
        kinds(&tshark.adverts()).is_superset(&expected_kinds(false).into()).then_some(())
    });
    fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    eventually("and their goodbyes", Duration::from_secs(30), || {
        kinds(&tshark.adverts()).is_superset(&expected_kinds(true).into()).then_some(())
    });

    let adverts = tshark.adverts();
    for advert in &adverts {
        assert_eq!((advert.ttl.as_str(), advert.checksum.as_str()), ("255", "1"), "{advert:?}");
        assert_eq!(advert.expert_messages, "", "{advert:?}");
        let (destination, count) = match advert.vrid.as_str() {
            "51" => ("224.0.0.18", "1"),
            "52" => ("224.0.0.18", "2"),
            "53" | "55" => ("192.168.3.104", "1"),
            "54" => ("ff02::12", "2"),
            other => panic!("VRID {other}"),
        };
        assert_eq!((advert.destination.as_str(), advert.count.as_str()), (destination, count));
    }
}
