//! A director's own packets and restarts raise no warning.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, Software, Topology};
use lvsmesh_tests::document::{Document, LVS_1, LVS_2};
use lvsmesh_tests::timing::{self, assert_no_fault_for};

fn assert_no_warning(cluster: &Cluster, text: &str, seconds: u64) {
    assert_no_fault_for("status has no such warning", Duration::from_secs(seconds), || {
        std::thread::sleep(Duration::from_millis(500));
        Some(cluster.ctl(LVS_1.0).run(&["status"]).out).filter(|it| it.contains(text))
    });
    cluster.wait_for_output(LVS_1.0, "status", 0, "SERVING");
}

#[test]
fn second_interface_on_the_segment_is_no_other_host() {
    let mut cluster = Cluster::new(Software::Lvsmesh("auto"), timing::profile());
    cluster.lab.add_network("eth3", [192, 168, 5]);
    for name in DIRECTORS {
        cluster.lab.run_on_switch(&format!("ip link set eth3-{name} master br-eth2"));
    }
    cluster.boot(Topology::Pair);
    let mut document = Document { attach: "address", ..cluster.document() };
    document.extra_vip_groups = document.extra_vip_groups.replace("responder", "address");
    let _applied = cluster.ctl(LVS_1.0).apply(&document.to_yaml(), &["--wait"]).expect_success();
    for name in DIRECTORS {
        cluster.lab.run_on(name, "echo 0 >/proc/sys/net/ipv4/conf/all/arp_ignore");
    }
    assert_no_warning(&cluster, "another host", 14);
}

#[test]
fn restarts_of_the_standby_are_no_congestion() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    for stop in [Cluster::stop, Cluster::kill, Cluster::stop] {
        stop(&mut cluster, LVS_2.0);
        std::thread::sleep(Duration::from_secs(2));
        cluster.start(LVS_2.0);
        cluster.converge_on_first_director();
        cluster.wait_for_output(LVS_1.0, "node can-stop lvs-1", 0, "");
    }
    assert_no_warning(&cluster, "lease has expired", 2);
}
