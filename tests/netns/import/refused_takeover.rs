//! `vip take` beside a keepalived that does not accept the fleet's adverts.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Lab, eventually};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Matches [`Document::vip_only`].
const MASTER: &str = "
vrrp_instance web {
    interface eth0
    virtual_router_id 51
    authentication {
        auth_type PASS
        auth_pass 1111
    }
    virtual_ipaddress {
        192.168.3.100 dev eth0
    }
}
";

/// Runs keepalived on the first director. Asserts that `vip take` fails with `cause`, adds that many `revisions` and
/// keeps the document, and that stopping keepalived works instead.
/// The group is first on trial, which only an attempt ends.
fn assert_refused(config: &str, extra_vrrp_keys: &str, cause: &str, revisions: u64) {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]);
    lab.add_network("eth1", [10, 0, 0]);
    let master = Keepalived::start_with_config(&lab, lab.node(LVS_1.0), config);
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    let _echoes = [LVS_1, LVS_2].map(|(name, _)| Echo::start(fleet.lab.node(name)));
    let responder = || eventually("the VIP answers", TIMEOUT, || probe_once(fleet.client(), VIP));
    assert_eq!(responder(), LVS_1.0);
    let document = Document { extra_vrrp_keys: extra_vrrp_keys.to_owned(), ..Document::vip_only() };
    let on_trial = Document {
        extra_vip_keys: "
    trial: true"
            .to_owned(),
        ..document.clone()
    };
    let _ready = fleet.ctl.apply(&on_trial.to_yaml(), &["--wait", "ready"]).expect_success();
    let status = fleet.ctl.run(&["status"]).out;
    assert!(["SERVING", "DEGRADED"].iter().any(|it| status.starts_with(it)), "{status}");
    let take = fleet.ctl.run(&["vip", "take", "web"]);
    assert!(take.code == 1 && take.err.contains(cause), "{take:?}");
    let is_tried = revisions > 0;
    assert_eq!(take.err.contains("the group now has `coexist: yield`"), is_tried, "{take:?}");
    assert_eq!(fleet.ctl.run(&["get"]).expect_success().contains("trial: true"), !is_tried);
    assert_eq!(fleet.wait_until_converged(), if is_tried { 2 + revisions } else { 1 });

    fleet.apply(&document);
    let before = fleet.wait_for_status("lvs-2 has the lease", TIMEOUT, |status| {
        status.vips.iter().any(|vip| vip.holder == LVS_2.0)
    });

    let take = fleet.ctl.run(&["vip", "take", "web"]);
    assert!(take.code == 1 && take.err.contains(cause), "{take:?}");
    fleet.wait_for_status("the revision is as expected", TIMEOUT, |it| {
        it.revision == before.revision + revisions
    });
    let document = fleet.ctl.run(&["get"]).expect_success();
    assert!(!document.contains("contest") && !document.contains("priority: 254"), "{document}");
    assert_eq!(responder(), LVS_1.0);

    master.stop();
    eventually("the fleet answers", TIMEOUT, || (responder() == LVS_2.0).then_some(()));
}

#[test]
fn password_on_one_side() {
    let config = MASTER.replace("auth_type PASS", "").replace("auth_pass 1111", "");
    assert_refused(&config, "", "no authentication instead of a password", 0);
}

#[test]
fn unicast_on_one_side() {
    assert_refused(MASTER, ", peers: unicast", "multicast instead of unicast", 0);
}

#[test]
fn other_address_list_is_tried_and_undone() {
    assert_refused(&MASTER.replace("dev eth0", "\n192.168.3.110"), "", "192.168.3.110", 2);
}

#[test]
fn ah() {
    assert_refused(&MASTER.replace("PASS", "AH"), "", "no director receives adverts", 0);
}

#[test]
fn adverts_to_a_private_group() {
    let config = format!("global_defs {{\nvrrp_mcast_group4 224.0.0.81\n}}{MASTER}");
    assert_refused(&config, "", "no director receives adverts", 0);
}

#[test]
fn adverts_on_another_link() {
    assert_refused(
        &MASTER.replace("interface eth0", "interface eth1"),
        "",
        "no director receives adverts",
        0,
    );
}
