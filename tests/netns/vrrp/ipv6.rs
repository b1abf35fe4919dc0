//! IPv6 VIPs: neighbour solicitations, the client's neighbour cache, and interoperation with a real keepalived.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use lvsmesh_tests::capture::{Capture, Frame};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP, VIP_V6};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::probe::{ArpProber, Echo, Prober, probe_once};
use lvsmesh_tests::{Lab, eventually, link, scaled, timing};
use nix::sys::signal::Signal;

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));

/// RFC 9568 requires a link-local address first in an IPv6 advert.
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x64);

fn dual_stack_document() -> Document {
    Document { addresses: format!("{VIP}, '{VIP_V6}'"), ..Document::vip_only() }
}

/// Starts a fleet whose first director holds a VIP of each family. The real server has the IPv6 VIP on `lo`, as it
/// would behind a director.
fn dual_stack_fleet() -> Fleet {
    let fleet =
        Fleet::start_on(Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]), &Options::default());
    link::add_address(&fleet.lab.node(RS_1.0).namespace, "lo", VIP_V6);
    fleet.apply(&dual_stack_document());
    wait_for_holder(&fleet, LVS_1.0);
    fleet
}

fn wait_for_holder(fleet: &Fleet, name: &str) {
    fleet.wait_until_held_by(name);
    eventually(&format!("{name} alone holds the IPv6 VIP"), Duration::from_secs(20), || {
        (fleet.nodes_with_address(VIP_V6) == [name]).then_some(())
    });
}

/// Waits until a node answers both datagrams and neighbour solicitations for the VIP, after `since`.
fn wait_until_answered_by(name: &str, prober: &Prober, capture: &Capture, since: Instant) {
    eventually(&format!("{name} answers for {VIP_V6}"), Duration::from_secs(20), || {
        let last = prober.replies().pop()?;
        let (node, count) = capture.responder_runs(VIP_V6).pop()?;
        (last.by == name && last.at >= since && node == name && count > 3).then_some(())
    });
}

#[test]
fn one_node_answers_for_an_ipv6_vip_before_and_after_the_holder_is_killed() {
    let mut fleet = dual_stack_fleet();
    let echoes: Vec<_> =
        fleet.node_names().iter().map(|name| Echo::dual_stack(fleet.lab.node(name))).collect();
    let capture = fleet.lab.start_capture();
    let prober = Prober::start(fleet.client(), VIP_V6);
    let ndp_prober = ArpProber::start(fleet.client(), VIP_V6, Duration::from_millis(10));
    wait_until_answered_by(LVS_1.0, &prober, &capture, Instant::now());
    let status =
        fleet.wait_for_status("the status names the holder", Duration::from_secs(10), |status| {
            status.vips.iter().any(|vip| vip.holder == LVS_1.0)
        });
    assert_eq!(status.vips[0].also_on, Vec::<String>::new());

    let killed_at = fleet.kill(LVS_1.0);
    wait_until_answered_by(LVS_2.0, &prober, &capture, killed_at);
    wait_for_holder(&fleet, LVS_2.0);
    let silence = prober.longest_outage(killed_at).expect("there were answers before and after");
    timing::log_line(&format!("dark for {:?}", silence.duration));
    assert!(silence.duration <= scaled(Duration::from_secs(2)), "dark for {silence:?}");
    let answering: Vec<_> =
        capture.responder_runs(VIP_V6).into_iter().map(|(node, _)| node).collect();
    assert_eq!(answering, [LVS_1.0, LVS_2.0], "who answers changes once, and is never {}", RS_1.0);
    drop((echoes, ndp_prober));
}

#[test]
fn unsolicited_advertisement_updates_the_clients_neighbour_cache() {
    let mut fleet = dual_stack_fleet();
    let _echoes: Vec<_> =
        fleet.node_names().iter().map(|name| Echo::dual_stack(fleet.lab.node(name))).collect();
    let client = fleet.client().namespace.clone();
    let mac = |fleet: &Fleet, name: &str| fleet.lab.node(name).mac;
    eventually("the client reaches the VIP", Duration::from_secs(10), || {
        probe_once(fleet.client(), VIP_V6).filter(|by| by == LVS_1.0)
    });
    assert_eq!(link::neighbour_mac(&client, VIP_V6), Some(mac(&fleet, LVS_1.0)));

    // The client sends nothing more to the VIP, so only an unsolicited advertisement can update its cache.
    let capture = fleet.lab.start_capture();
    fleet.kill(LVS_1.0);
    eventually("the client's cache has the new holder", Duration::from_secs(20), || {
        (link::neighbour_mac(&client, VIP_V6) == Some(mac(&fleet, LVS_2.0))).then_some(())
    });
    let announced = Frame::Neighbour { target: VIP_V6, solicited: false };
    // The client may process the advertisement before the capture does.
    let frames = eventually("the announcement is captured", Duration::from_secs(5), || {
        let frames = capture.frames();
        frames
            .iter()
            .any(|seen| seen.sender == LVS_2.0 && seen.frame == announced)
            .then_some(frames)
    });
    let solicited = frames
        .iter()
        .any(|seen| seen.sender == CLIENT.0 && seen.frame.is_request_for(VIP_V6.into()));
    assert!(!solicited, "{frames:?}");
    // The same node has also taken over the IPv4 VIP.
    wait_for_holder(&fleet, LVS_2.0);
}

#[test]
fn dual_stack_group_advertises_over_ipv4_and_ipv6_only_group_over_ipv6() {
    let fleet = dual_stack_fleet();
    let capture = fleet.lab.start_capture();
    let advert = |version| Frame::Advert { version, vrid: 51, priority: 200 };
    let seen = |version| {
        eventually(&format!("adverts of version {version}"), Duration::from_secs(15), || {
            let adverts = capture.recent_adverts(Duration::from_millis(2500));
            let all = adverts.iter().all(|seen| seen.frame == advert(version));
            (all && adverts.len() >= 2).then_some(())
        });
    };
    seen(2);
    fleet.apply(&Document {
        addresses: format!("'{VIP_V6}'"),
        vrrp_version: 3,
        ..Document::vip_only()
    });
    seen(3);
    assert_eq!(fleet.nodes_with_address(VIP_V6), [LVS_1.0], "it stays where it is");
    eventually("the IPv4 address goes", Duration::from_secs(10), || {
        fleet.nodes_with_vip().is_empty().then_some(())
    });
    // Standbys receive the holder's adverts from a link-local address, and must not report a foreign router.
    let ask = || Some(fleet.ctl.status()?.all_warnings());
    timing::assert_no_faulty_answer_for(
        "nobody is foreign",
        Duration::from_secs(3),
        ask,
        |complaints| complaints.contains("VRRP").then_some(complaints),
    );
}

fn assert_keepalived_backs_up_fleet(addresses: &[Ipv6Addr]) {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]);
    let mut fleet = Fleet::start_on(lab, &Options::default());
    let listed: Vec<_> = addresses.iter().map(|address| format!("'{address}'")).collect();
    fleet.apply(&Document {
        addresses: listed.join(", "),
        vrrp_version: 3,
        advert_interval: "500ms",
        extra_vrrp_keys: ", coexist: contest".into(),
        ..Document::vip_only()
    });
    let wait_until_all_held = |fleet: &Fleet, name: &str| {
        eventually(&format!("{name} holds all"), Duration::from_secs(20), || {
            addresses
                .iter()
                .all(|address| fleet.nodes_with_address(*address) == [name])
                .then_some(())
        });
    };
    wait_until_all_held(&fleet, LVS_1.0);

    let vips: Vec<IpAddr> = addresses.iter().map(|address| (*address).into()).collect();
    let keepalived = Keepalived::start_backup(&fleet.lab, fleet.lab.node(PEER.0), 3, "0.5", &vips);
    keepalived.wait_for_state("BACKUP", Duration::from_secs(20));
    // Longer than three advert intervals plus the skew time, so keepalived would take over if it rejected the adverts.
    timing::assert_no_fault_for("keepalived stays BACKUP", Duration::from_secs(4), || {
        let states = keepalived.state_history();
        (states != ["BACKUP"]).then(|| format!("{states:?}\n{}", keepalived.output()))
    });
    wait_until_all_held(&fleet, LVS_1.0);

    // Stop the standby first, because it would otherwise take the VIP from keepalived.
    for name in [LVS_2.0, LVS_1.0, RS_1.0] {
        fleet.agent_mut(name).stop_with(Signal::SIGTERM);
    }
    keepalived.wait_for_state("MASTER", Duration::from_secs(20));
    for address in addresses {
        assert_eq!(fleet.nodes_with_address(*address), Vec::<String>::new());
    }
    // A foreign master of lower priority does not keep the fleet from taking over.
    for name in fleet.node_names() {
        fleet.agent_mut(&name).start();
    }
    keepalived.wait_for_state("BACKUP", Duration::from_secs(30));
    eventually("one node holds the VIP", Duration::from_secs(20), || {
        (fleet.nodes_with_address(VIP_V6).len() == 1).then_some(())
    });
    assert_eq!(
        keepalived.state_history(),
        ["BACKUP", "MASTER", "BACKUP"],
        "{}",
        keepalived.output()
    );
}

#[test]
fn keepalived_backup_takes_over_an_ipv6_vip_only_when_the_fleet_stops() {
    assert_keepalived_backs_up_fleet(&[VIP_V6]);
}

#[test]
fn keepalived_backup_takes_over_link_local_and_global_vips_only_when_fleet_stops() {
    assert_keepalived_backs_up_fleet(&[LINK_LOCAL, VIP_V6]);
}
