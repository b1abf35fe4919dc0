//! A fleet on trial beside a keepalived pair that synchronizes its connections.

use std::net::SocketAddr;
use std::process::Command;
use std::thread::sleep;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::copy_site::{A, B, TIMEOUT};
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::{Fleet, Lab, eventually};

use super::KERNEL_DELAY;

const CONNECTION_COUNT: usize = 10;

fn start_keepalived(lab: &Lab, name: &str, priority: u8) -> Keepalived {
    let servers =
        [RS_1, RS_2].map(|(_, address)| format!("real_server {address} 80 {{\n}}\n")).concat();
    let config = format!(
        "global_defs {{\nlvs_sync_daemon eth0 inst web\n}}\n\
         vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority {priority}\n\
         virtual_ipaddress {{\n{VIP}\n}}\n}}\n\
         virtual_server {VIP} 80 {{\nlb_algo rr\nlb_kind DR\nprotocol TCP\n{servers}}}\n"
    );
    Keepalived::start_with_config(lab, lab.node(name), &config)
}

/// Returns a director's sync daemons, and everything else that the copy would change.
fn sync_settings(lab: &Lab, name: &str) -> String {
    let script = "ipvsadm -L --daemon; nft list tables; cd /proc/sys/net/ipv4/vs; grep . backup_only sloppy_tcp sync_*";
    let run = || Command::new("sh").args(["-ec", script]).output().expect("the shell starts");
    String::from_utf8_lossy(&lab.node(name).namespace.run_inside(run).stdout).into_owned()
}

/// Opens connections, and uses them often enough for the kernel's default threshold. Returns them with their servers.
fn connect(fleet: &Fleet) -> (Connections, Vec<Option<u8>>) {
    let mut connections =
        Connections::open(fleet.client(), SocketAddr::from((VIP, 80)), CONNECTION_COUNT, TIMEOUT);
    let servers = connections.probe_servers();
    assert_eq!(connections.count_survivors(&servers), CONNECTION_COUNT);
    (connections, servers)
}

#[test]
fn sync_daemons_of_keepalived_keep_working_until_the_fleet_takes_over_with_its_copy() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    for (name, _) in [RS_1, RS_2] {
        start_tcp_echo(lab.node(name), 80);
        let suppress_arp =
            "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
        lab.run_on(name, &format!("{suppress_arp}; ip address add {VIP}/32 dev lo"));
    }
    let (master, backup) = (start_keepalived(&lab, A, 150), start_keepalived(&lab, B, 100));
    master.wait_for_state("MASTER", TIMEOUT);
    let fleet = Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() });
    let settings = || [A, B].map(|name| sync_settings(&fleet.lab, name));
    let before = settings();
    assert!(before.iter().all(|it| it.contains("sync daemon (mcast=eth0")), "{before:?}");

    let document = format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: [{VIP}], interface: eth0, trial: true, vrrp: {{ vrid: 51, version: 2 }} }}]
pools: [{{ name: web, check: {{ kind: tcp, port: 80 }}, real_servers: [{{ address: {} }}, {{ address: {} }}] }}]
services: [{{ name: web, vip: web, port: 80, scheduler: rr, pool: web }}]\n",
        RS_1.1, RS_2.1
    );
    let _applied = fleet.ctl.apply(&document, &["--wait", "ready"]).expect_success();
    let (mut connections, servers) = connect(&fleet);
    sleep(KERNEL_DELAY);
    assert_eq!(settings(), before);
    master.stop();
    fleet.wait_until_held_by(B);
    assert_eq!(connections.count_survivors(&servers), CONNECTION_COUNT, "in keepalived's failover");

    for command in ["vip set web trial=false --yes --wait ready", "vip take web"] {
        let arguments = Vec::from_iter(["--timeout", "60s"].into_iter().chain(command.split(' ')));
        let _done = fleet.ctl.run(&arguments).expect_success();
    }
    backup.stop();
    let standby = eventually("the standby has the connections", TIMEOUT, || {
        let status = fleet.ctl.status()?;
        let is_complete = |name: &&str| {
            status
                .node(name)
                .and_then(|it| it.connections.as_ref())
                .is_some_and(|it| it.state == "complete")
        };
        [A, B].into_iter().find(is_complete)
    });
    let (mut connections, servers) = connect(&fleet);
    fleet.ctl.fail_over(&["--to", standby]);
    assert_eq!(connections.count_survivors(&servers), CONNECTION_COUNT, "in the fleet's failover");
}
