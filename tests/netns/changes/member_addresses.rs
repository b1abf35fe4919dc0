//! A change that adds a member's own address as a VIP is refused.

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::{Document, LVS_1, VIP};

/// The management address of lvs-2.
const STANDBY_ADDRESS: &str = "10.0.0.102";

#[test]
fn no_command_turns_the_standbys_address_into_a_vip() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let revision = || cluster.wait_for_status(LVS_1.0, "a quorum", |it| it.quorum).revision;
    let revision_before = revision();

    let addresses = format!("{VIP}, {STANDBY_ADDRESS}");
    let document = Document { addresses, ..cluster.document() }.to_yaml();
    let file = cluster.lab.directory(LVS_1.0).join("mistyped.yaml");
    std::fs::write(&file, &document).unwrap();
    let key = format!("addresses=[{STANDBY_ADDRESS}]");
    let outputs = [
        ctl.run(&["plan", "-f", file.to_str().unwrap()]),
        ctl.apply(&document, &["--dry-run"]),
        ctl.apply(&document, &[]),
        ctl.apply(&document, &["--confirm-within", "5m"]),
        ctl.run(&["vip", "set", "web", &key]),
        ctl.run(&["vip", "add", "mail", &key, "interface=eth1", "vrrp.vrid=53"]),
    ];
    let message = format!("{STANDBY_ADDRESS} is an address of node `lvs-2`");
    for output in outputs {
        assert!(output.code == 1 && output.err.contains(&message), "{output:?}");
    }
    assert_eq!(revision(), revision_before);
}
