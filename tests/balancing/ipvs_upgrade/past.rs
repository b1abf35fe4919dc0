//! The README's promises, on a fleet that has been upgraded, deployed to, scaled, rebooted and failed over.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::agent::previous_release;
use lvsmesh_tests::cluster::{DIRECTORS, RS_2};
use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::year::{FleetSite, Layout, Operation, Setup, Site as _, Year};
use serde_json::{Value, json};

use super::TIMEOUT;
use crate::ipvs_year::assert_keeps_every_client;

const KEEPALIVED_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const KEEPALIVED_PORT: u16 = 2525;

fn lvsctl(site: &FleetSite, line: &str) -> CtlOutput {
    site.fleet.ctl.run(&Vec::from_iter(["--timeout", "60s"].into_iter().chain(line.split(' '))))
}

fn upgrade(site: &mut FleetSite) {
    for name in [RS_1.0, RS_2.0, "rs-3", LVS_2.0, LVS_1.0] {
        let agent = site.fleet.agent_mut(name);
        agent.set_release(None);
        agent.restart();
        site.wait_until_ready();
    }
    site.fleet.ctl.release_directory = None;
    let _finalized = lvsctl(site, "upgrade finalize --yes").expect_success();
}

/// The holder reaches the client, but hears neither the other voters nor their adverts.
fn assert_partition_leaves_one_holder(site: &FleetSite) {
    site.wait_until_ready();
    let (lab, holder) = (&site.fleet.lab, site.holder());
    let capture = lab.start_capture();
    let _requests = ArpProber::start(site.fleet.client(), VIP, Duration::from_millis(50));
    let responders = || Vec::from_iter(capture.responder_runs(VIP).into_iter().map(|it| it.0));
    eventually("the holder answers", TIMEOUT, || (responders() == [holder]).then_some(()));

    lab.cut_control_plane(holder, CLIENT.1);
    lab.run_on_switch("nft add rule bridge half forward ip protocol vrrp drop");
    eventually("the standby answers", TIMEOUT, || (responders().len() > 1).then_some(()));
    sleep(Duration::from_secs(10));
    assert_eq!(capture.double_answers(VIP), []);
    assert_eq!(responders().len(), 2, "{:?}", responders());
    lab.clear_switch_filter();
}

fn assert_changes_are_tried_and_undone(site: &FleetSite, old_revision: u64) {
    site.wait_until_ready();
    let document = || lvsctl(site, "get -o json").expect_success();
    let working = document();
    let refused = lvsctl(site, "pool set web check.port=1");
    assert!(refused.code == 1 && refused.err.contains("OUTAGE"), "{refused:?}");
    assert_eq!(document(), working);

    let _forced =
        lvsctl(site, "pool set web check.port=1 --yes --confirm-within 1h").expect_success();
    assert_ne!(document(), working);
    eventually("the fleet rolls back", TIMEOUT * 2, || (document() == working).then_some(()));
    site.wait_until_ready();
    assert_eq!(site.servers_by_port(20_000..20_010).len(), 10);

    let old = lvsctl(site, &format!("get -o json --revision {old_revision}")).expect_success();
    assert_ne!(old, working);
    let _restored = lvsctl(site, &format!("rollback {old_revision} --wait ready")).expect_success();
    assert_eq!(document(), old);
    assert_eq!(site.servers_by_port(20_010..20_020).len(), 10);
}

/// keepalived runs on the fleet's directors, for another VIP.
fn assert_trial_leaves_keepalived_serving(site: &FleetSite) {
    let lab = &site.fleet.lab;
    start_tcp_echo(lab.node(RS_2.0), KEEPALIVED_PORT);
    lab.run_on(RS_2.0, &format!("ip address add {KEEPALIVED_VIP}/32 dev lo"));
    let configuration = format!(
        "vrrp_instance mail {{\ninterface eth0\nvirtual_router_id 61\nvirtual_ipaddress {{\n{KEEPALIVED_VIP}\n}}\n}}\n\
         virtual_server {KEEPALIVED_VIP} {KEEPALIVED_PORT} {{\nlb_algo rr\nlb_kind DR\nprotocol TCP\n\
         real_server {} {KEEPALIVED_PORT} {{\n}}\n}}\n",
        RS_2.1
    );
    let standby = DIRECTORS.into_iter().find(|it| *it != site.holder()).expect("there are two");
    let keepalived = Keepalived::start_with_config(lab, lab.node(standby), &configuration);
    let address = SocketAddr::from((KEEPALIVED_VIP, KEEPALIVED_PORT));
    let connect = || Connections::open(site.fleet.client(), address, 5, TIMEOUT);
    eventually("keepalived is master", TIMEOUT, || {
        (keepalived.state_history_of("mail").last()? == "MASTER").then_some(())
    });
    let mut connections = connect();

    let file = site.fleet.ctl.directory.join("mail");
    std::fs::write(&file, &configuration).expect("the lab's directory is writable");
    let import = format!("import keepalived {} --trial --fleet {FLEET} -o json", file.display());
    let imported: Value =
        serde_json::from_str(&lvsctl(site, &import).expect_success()).expect("it is JSON");
    let objects = ["vips", "pools", "services"].map(|key| &imported[key]);
    let objects = json!({ "vips": objects[0], "pools": objects[1], "services": objects[2] });
    std::fs::write(&file, objects.to_string()).expect("the lab's directory is writable");
    let _applied =
        lvsctl(site, &format!("service set -f {} --wait ready", file.display())).expect_success();

    let status = lvsctl(site, "status").out;
    assert!(status.contains(&format!("another program on {standby} serves mail")), "{status}");
    let expected = [Some(RS_2.1.octets()[3]); 5];
    assert_eq!(connections.probe_servers(), expected);
    assert_eq!(connect().probe_servers(), expected);
    assert_eq!(site.servers_by_port(20_020..20_030).len(), 10);
}

#[test]
fn fleet_with_a_past_keeps_the_promises_of_the_readme() {
    let mut site = FleetSite::start(Setup::new(Layout::Direct), Some(previous_release()));
    let old_revision = site.fleet.wait_until_converged() - 1;
    site.wait_until_ready();
    upgrade(&mut site);

    let mut year = Year::start(site, 30);
    for operation in [
        Operation::MoveAfterDeployment,
        Operation::MoveAfterScaleOut,
        Operation::RollingReboot,
        Operation::HostCrash,
        Operation::RemoveServer,
    ] {
        assert_keeps_every_client(&mut year, operation);
    }
    year.forget_clients();
    assert_partition_leaves_one_holder(&year.site);
    assert_changes_are_tried_and_undone(&year.site, old_revision);
    assert_trial_leaves_keepalived_serving(&year.site);
}
