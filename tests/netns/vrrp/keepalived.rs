//! A real keepalived as backup for the fleet's virtual router.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::{Lab, eventually, link, timing};
use nix::sys::signal::Signal;

fn assert_keepalived_backs_up_fleet(
    version: u8,
    advert_interval: &'static str,
    keepalived_interval: &'static str,
) {
    let peer = ("peer", std::net::Ipv4Addr::new(192, 168, 3, 104));
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, peer]);
    let mut fleet = Fleet::start_on(lab, &Options::default());
    let extra_vrrp_keys = ", coexist: contest".to_owned();
    fleet.apply(&Document {
        vrrp_version: version,
        advert_interval,
        extra_vrrp_keys,
        ..Document::vip_only()
    });
    fleet.wait_until_held_by(LVS_1.0);

    let peer_node = fleet.lab.node(peer.0);
    let keepalived = Keepalived::start_backup(
        &fleet.lab,
        peer_node,
        version,
        keepalived_interval,
        &[VIP.into()],
    );
    keepalived.wait_for_state("BACKUP", Duration::from_secs(20));
    // Longer than three advert intervals plus the skew time, so keepalived would take over if it rejected the adverts.
    timing::assert_no_fault_for("keepalived stays BACKUP", Duration::from_secs(5), || {
        let states = keepalived.state_history();
        (states != ["BACKUP"]).then(|| format!("{states:?}\n{}", keepalived.output()))
    });
    assert!(fleet.nodes_with_vip() == [LVS_1.0]);

    // Stop the standby first, because a handover to it would race with keepalived.
    for name in [LVS_2.0, LVS_1.0, RS_1.0] {
        fleet.agent_mut(name).stop_with(Signal::SIGTERM);
    }
    keepalived.wait_for_state("MASTER", Duration::from_secs(20));
    let peer_node = fleet.lab.node(peer.0).namespace.clone();
    eventually("keepalived has the VIP", Duration::from_secs(10), || {
        link::has_address(&peer_node, "eth0", VIP).then_some(())
    });
    assert_eq!(fleet.nodes_with_vip(), Vec::<String>::new());

    for name in fleet.node_names() {
        fleet.agent_mut(&name).start();
    }
    keepalived.wait_for_state("BACKUP", Duration::from_secs(30));
    fleet.wait_for_holder();
    eventually("keepalived has let go", Duration::from_secs(10), || {
        (!link::has_address(&peer_node, "eth0", VIP)).then_some(())
    });
    assert_eq!(
        keepalived.state_history(),
        ["BACKUP", "MASTER", "BACKUP"],
        "{}",
        keepalived.output()
    );
}

#[test]
fn keepalived_backs_a_fleet_up_with_version_2_and_a_password() {
    assert_keepalived_backs_up_fleet(2, "1s", "1");
}

#[test]
fn keepalived_backs_a_fleet_up_with_version_3() {
    assert_keepalived_backs_up_fleet(3, "500ms", "0.5");
}
