//! A document that does not fit the machines' addresses is reported where it is applied, and afterwards.

use lvsmesh_tests::cluster::{Cluster, Software, Topology};
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::timing;

const A: &str = LVS_1.0;

fn run(cluster: &Cluster, command: &str) -> String {
    cluster.ctl(A).run(&command.split(' ').collect::<Vec<_>>()).expect_success()
}

#[test]
fn vip_on_the_wrong_interface_is_reported_and_the_advice_repairs_it() {
    let mut cluster = Cluster::new(Software::Lvsmesh("auto"), timing::profile());
    cluster.lab.run_on(LVS_2.0, "ip tuntap add tun0 mode tun");
    cluster.boot(Topology::Pair);
    let output =
        run(&cluster, "vip add shop addresses=[192.168.3.110] interface=eth2 vrrp.vrid=53");
    let warning = "the subnet of 192.168.3.110 (192.168.3.0/24) is on eth0";
    assert!(output.contains(warning), "{output}");
    cluster.wait_for_output(A, "doctor", 3, warning);
    cluster.wait_for_output(A, "status", 3, warning);
    let status = cluster.ctl(A).run(&["status"]).out;
    assert!(status.starts_with("DEGRADED"), "{status}");
    let advice = status.lines().find_map(|it| it.trim().strip_prefix("next: lvsctl "));
    assert!(!run(&cluster, advice.expect("a next step")).contains("warning"));
    cluster.wait_for_output(A, "status", 0, "SERVING");

    let output = run(&cluster, "vip set shop addresses=[203.0.113.10] --yes");
    assert!(!output.contains("warning"), "{output}");
    cluster.wait_for_output(A, "status", 0, "SERVING");
    assert!(
        cluster
            .ctl(A)
            .run(&["doctor"])
            .out
            .contains("203.0.113.10 of VIP group shop is in no subnet")
    );

    let output = run(&cluster, "vip set shop interface=tun0 --yes");
    assert!(output.contains("tun0 has no MAC address on lvs-2"), "{output}");
}

#[test]
fn real_server_sets_itself_up_for_an_address_that_it_did_not_join_with() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let servers = "real_servers=[{ address: 192.168.4.3, port: 80 }]";
    let add_pool = ["pool", "add", "web", servers, "check.kind=ping"];
    let _added = cluster.ctl(A).run(&add_pool).expect_success();
    let output = run(&cluster, "service add http vip=second port=80 pool=web --yes");
    assert!(!output.contains("sets up no VIP"), "{output}");
    cluster.wait_for_output(A, "explain http", 0, "rs-1 has reported this address");
    let has_vip = "ip -4 address show dev lo | grep -q 'inet 192.168.4.'";
    cluster
        .lab
        .run_on(RS_1.0, &format!("timeout 60 sh -c \"until {has_vip}; do sleep 0.1; done\""));

    cluster.lab.run_on(LVS_2.0, "ip address add 192.168.4.3/32 dev lo");
    let warning = "rs-1 sets up no VIP for it, because lvs-2 reports that address too";
    cluster.wait_for_status(A, warning, |it| it.warnings.iter().any(|it| it.contains(warning)));
}

#[test]
fn plain_address_selects_the_interface_of_its_subnet() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let add = |address| cluster.ctl(A).run(&["vip", "add", "shop", address, "vrrp.vrid=53"]);
    let mistyped = add("192.168.44.110");
    assert!(mistyped.code == 1 && mistyped.err.contains("eth2 (192.168.4.0/24"), "{mistyped:?}");
    let added = add("192.168.4.110");
    assert_eq!(added.err, "using interface eth2 (192.168.4.0/24 on lvs-1, lvs-2)\n");
    assert!(!added.expect_success().contains("warning"));
    assert!(run(&cluster, "get vips shop").contains("interface: eth2"));
}
