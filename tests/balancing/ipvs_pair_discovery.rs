//! The survivor of a pair follows a replacement of all real servers, and its peer's return resets no connection.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::{Lab, eventually, timing};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn new_clients_get_the_new_server_and_open_connections_go_on() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    for (name, _) in [RS_1, RS_2] {
        lab.run_on(
            name,
            "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce",
        );
        lab.run_on(name, &format!("ip address add {VIP}/32 dev lo"));
        start_tcp_echo(lab.node(name), 80);
    }
    let (file, client) = (lab.directory("discovery").join("web.json"), lab.node(CLIENT.0).clone());
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let mut fleet = Fleet::start_on(lab, &options);
    let pools_and_services = format!(
        "pools: [{{ name: web, check: none, discovery: {{ drain: 1h, file: {{ path: {file:?}, interval: 500ms }} }} }}]
services: [{{ name: web, vip: web, port: 80, scheduler: rr, forwarding: dr, pool: web }}]");
    let extra_fleet_keys = ", no_quorum: auto".to_owned();
    fleet.apply(&Document { extra_fleet_keys, pools_and_services, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    let open =
        || Connections::open(&client, (VIP, 80).into(), 2, timing::scaled(Duration::from_secs(3)));
    let switch_to = |fleet: &Fleet, server: Ipv4Addr| {
        std::fs::write(&file, format!(r#"[{{"targets": ["{server}:80"]}}]"#)).unwrap();
        eventually("the holder's kernel has the server", TIMEOUT, || {
            let read = || std::fs::read_to_string("/proc/thread-self/net/ip_vs");
            let table = fleet.lab.node(LVS_1.0).namespace.run_inside(read).ok()?;
            let mut connections =
                table.contains(&format!("{:08X}", server.to_bits())).then(open)?;
            (connections.probe_servers() == [Some(server.octets()[3]); 2]).then_some(connections)
        })
    };
    let mut old = switch_to(&fleet, RS_1.1);
    fleet.kill(LVS_2.0);
    fleet.wait_for_status("the lease has expired", TIMEOUT, |it| it.vips[0].authority == "sticky");
    let mut new = switch_to(&fleet, RS_2.1);

    fleet.agent_mut(LVS_2.0).start();
    fleet.wait_for_status("the pair has a leader", TIMEOUT, |status| {
        assert_eq!(open().probe_servers(), [Some(4); 2]);
        status.quorum && status.vips[0].authority == "lease"
    });
    fleet.wait_until_converged();
    assert_eq!((old.probe_servers(), new.probe_servers()), (vec![Some(3); 2], vec![Some(4); 2]));
    let _moved = fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    assert_eq!(open().probe_servers(), [Some(4); 2]);
}
