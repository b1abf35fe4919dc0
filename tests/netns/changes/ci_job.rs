//! The CI guide's job keeps harmless edits of floating IPs, and refuses or undoes harmful ones.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::agent::previous_release;
use lvsmesh_tests::ci_job::Effect::{Foreseeable, Gap, Harmful, Harmless, Unforeseen};
use lvsmesh_tests::ci_job::{Edit, assert_job_keeps_only_harmless_edits};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Fleet, Lab};

const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));
/// A machine outside the fleet.
const PRINTER: (&str, Ipv4Addr) = ("printer", Ipv4Addr::new(192, 168, 3, 24));

const DOCUMENT: &str = "\
fleet: { name: lab }
vips:
  - { name: web, addresses: [192.168.3.100], interface: eth0, preference: [lvs-1, lvs-2], vrrp: { vrid: 51 } }
";
const GROUP: &str = "vips:\n";
const KEYS: &str = "preference: [lvs-1, lvs-2]";

fn start(options: Options) -> (Fleet, Vec<WebServer>) {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, PRINTER, CLIENT]).with_management_network();
    let servers = [LVS_1.0, LVS_2.0].map(|name| WebServer::start(lab.node(name), 80));
    (Fleet::start_on(lab, &Options { dedicated_directors: true, ..options }), servers.into())
}

#[test]
fn harmless_edits_are_kept() {
    let (fleet, _servers) = start(Options::default());
    #[rustfmt::skip]
    let edits: &[Edit<'_>] = &[
        (Harmless, "another VRID", &[("vrid: 51", "vrid: 52")]),
        (Harmless, "another priority", &[("vrid: 51", "vrid: 51, priority: 150")]),
        (Harmless, "a second address", &[("3.100]", "3.100, 192.168.3.110]")]),
        (Harmless, "a second group", &[(GROUP, "vips:\n  - { name: b, addresses: [192.168.3.111], interface: eth0, vrrp: { vrid: 9 } }\n")]),
        (Harmless, "a group on the other network", &[(GROUP, "vips:\n  - { name: b, addresses: [172.31.0.111], interface: mgmt0, vrrp: { vrid: 9 } }\n")]),
        (Harmless, "another preference", &[(KEYS, "preference: [lvs-2, lvs-1]")]),
        (Harmless, "both directors by name", &[(KEYS, "directors: [lvs-1, lvs-2]")]),
        (Harmless, "a route elsewhere", &[(KEYS, "routes: [{ to: 198.51.100.0/24, via: 192.168.3.24 }]")]),
        (Harmless, "fewer announcements", &[(KEYS, "garp: { repeat: 3 }")]),
        (Gap, "a new name", &[("name: web", "name: www")]),
        (Gap, "a move to a healthy director", &[(KEYS, "directors: [lvs-2]")]),
    ];
    assert_job_keeps_only_harmless_edits(&fleet, DOCUMENT, edits);
}

#[test]
fn harmful_edits_are_refused_or_undone() {
    let (fleet, _servers) = start(Options::default());
    #[rustfmt::skip]
    let edits: &[Edit<'_>] = &[
        (Harmful, "a mistyped address", &[("3.100", "3.110")]),
        (Harmful, "a truncated file", &[(GROUP, ""), ("  - { name: web", "#")]),
        (Harmful, "a director's own address", &[("3.100]", "3.100, 172.31.0.102]")]),
        (Unforeseen, "another host's address", &[("3.100]", "3.100, 192.168.3.24]")]),
        (Unforeseen, "a route that drops the replies", &[(KEYS, "routes: [{ to: 192.168.3.10/32, blackhole: true }]")]),
        (Unforeseen, "a rule that drops the replies", &[(KEYS,
            "rules: [{ priority: 9, from: 192.168.3.100/32, table: 9 }], routes: [{ to: 0.0.0.0/0, blackhole: true, table: 9 }]")]),
        (Foreseeable, "a missing interface", &[("eth0", "eth9")]),
        (Foreseeable, "a missing interface and a new name", &[("eth0", "eth9"), ("name: web", "name: www")]),
        (Foreseeable, "the management interface", &[("eth0", "mgmt0")]),
        (Foreseeable, "a mistyped director", &[(KEYS, "directors: [lvs2]")]),
        (Foreseeable, "a real server as the director", &[(KEYS, "directors: [rs-1]")]),
    ];
    assert_job_keeps_only_harmless_edits(&fleet, DOCUMENT, edits);
}

#[test]
fn edits_are_judged_alike_while_a_node_and_a_proxy_are_down() {
    let (mut fleet, mut servers) =
        start(Options { extra_real_servers: &[RS_2.0], ..Options::default() });
    for name in [LVS_1.0, LVS_2.0] {
        let agent = fleet.agent(name);
        agent.append_config("[track.port.proxy]\naddress = '127.0.0.1:80'\ninterval = '200ms'\n");
        agent.run_subcommand_ok(&["reload"]);
    }
    let base = DOCUMENT.replace("eth0", "eth0, attach: address");
    let _applied = fleet.ctl.apply(&base, &["--wait", "ready"]).expect_success();
    drop(servers.pop());
    fleet.lab.cut_off(RS_2.0);
    fleet.kill(RS_2.0);
    fleet.wait_for_status("both faults are known", Duration::from_secs(60), |status| {
        status.node(RS_2.0).is_some_and(|node| !node.reachable)
            && status.all_warnings().contains("tracked port fails")
    });
    #[rustfmt::skip]
    let edits: &[Edit<'_>] = &[
        (Harmless, "another VRID", &[("vrid: 51", "vrid: 52")]),
        (Harmless, "a second address", &[("3.100]", "3.100, 192.168.3.110]")]),
        (Harmless, "a preference for the dead proxy", &[(KEYS, "preference: [lvs-2, lvs-1]")]),
        (Foreseeable, "only the dead proxy", &[(KEYS, "directors: [lvs-2]")]),
    ];
    assert_job_keeps_only_harmless_edits(&fleet, &base, edits);
    let excused = fleet.ctl.apply(&base, &["--wait", "no-worse"]);
    assert!(excused.err.contains("excused: rs-2 is unreachable"), "{excused:?}");
}

#[test]
fn job_undoes_its_change_on_the_previous_release() {
    let release_directory = Some(previous_release());
    let (fleet, _servers) = start(Options { release_directory, ..Options::default() });
    #[rustfmt::skip]
    let edits: &[Edit<'_>] = &[
        (Unforeseen, "a rule that drops the replies", &[(KEYS,
            "rules: [{ priority: 9, from: 192.168.3.100/32, table: 9 }], routes: [{ to: 0.0.0.0/0, blackhole: true, table: 9 }]")]),
        (Harmless, "another VRID", &[("vrid: 51", "vrid: 52")]),
    ];
    assert_job_keeps_only_harmless_edits(&fleet, DOCUMENT, edits);
    let revision = fleet.ctl.status().unwrap().revision;
    for revision in [revision - 1, revision] {
        let output = fleet.ctl.run(&["rollback", "--pending", &revision.to_string()]);
        assert!(output.expect_success().contains("nothing changed"));
    }
}

#[test]
fn wait_names_an_unserved_address_and_the_reason_for_an_early_rollback() {
    let (fleet, _servers) = start(Options::default());
    let _applied = fleet.ctl.apply(DOCUMENT, &["--wait", "ready"]).expect_success();
    let renamed = DOCUMENT.replace("eth0", "eth9").replace("name: web", "name: www");
    let undone = fleet.ctl.apply(&renamed, &["--confirm-within", "1h", "--wait", "ready"]);
    let reason = "revision 2 was rolled back: VIP group www is down";
    assert!(undone.code == 5 && undone.err.contains(reason), "{undone:?}");

    let _served = fleet.ctl.apply(DOCUMENT, &["--wait", "ready"]).expect_success();
    let taken = DOCUMENT.replace("3.100]", "3.100, 192.168.3.24]");
    let failed = fleet.ctl.apply(&taken, &["--wait", "ready"]);
    assert!(failed.code == 8 && failed.err.contains("not serve 192.168.3.24"), "{failed:?}");
    let later = taken.replace("vrid: 51", "vrid: 52");
    let _not_added = fleet.ctl.apply(&later, &["--wait", "ready"]).expect_success();
}
