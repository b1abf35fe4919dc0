//! A new VIP that another host uses needs consent, unless that host is the group's VRRP router.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::{Fleet, Lab, link};

const HOST: (&str, Ipv4Addr) = ("host", Ipv4Addr::new(192, 168, 3, 20));
const FREE: &str = "192.168.3.110";
const GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 1);

fn start() -> Fleet {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, HOST, CLIENT]);
    // Only the standby has this gateway.
    lab.run_on(LVS_2.0, &format!("ip route add default via {GATEWAY}"));
    Fleet::start_on(lab, &Options::default())
}

fn document(addresses: &str, keys: &str) -> String {
    format!(
        "fleet: {{ name: {FLEET} }}\nvips: [{{ name: web, addresses: [{addresses}], interface: eth0, attach: responder, {keys} }}]\n"
    )
}

fn dry_run(fleet: &Fleet, document: &str) -> CtlOutput {
    fleet.ctl.apply(document, &["--refuse-outage", "--dry-run"])
}

#[track_caller]
fn assert_refused(output: &CtlOutput, cause: &str) {
    assert!(output.code == 1 && output.err.contains(cause), "{output:?}");
}

#[track_caller]
fn assert_accepted(output: &CtlOutput, note: &str) {
    assert!(output.code == 3 && output.err.contains(note), "{output:?}");
}

#[test]
fn address_of_another_host_or_of_a_gateway_needs_consent_in_every_command() {
    let fleet = start();
    let run = |command: &str| fleet.ctl.run(&command.split(' ').collect::<Vec<_>>());
    let with = |address: &str| document(&format!("{VIP}, '{address}'"), "vrrp: { vrid: 51 }");
    let _applied = fleet.ctl.apply_without_consent(&with(FREE), &[]).expect_success();
    let revision = fleet.wait_until_converged();

    let host = HOST.1;
    let used = format!("{host} (used by ");
    assert_refused(&run(&format!("vip set web addresses=[{VIP},{FREE},{host}]")), &used);
    let add = "vip add api interface=eth0 attach=responder vrrp.vrid=52";
    assert_refused(&run(&format!("{add} addresses=[{host}] --yes --refuse-outage")), &used);
    assert_refused(&run(&format!("{add} addresses=[{GATEWAY}]")), "a director's gateway");
    let host_v6 = ipv6_address(host);
    let changed = with(&format!("{FREE}', '{host_v6}"));
    let used_v6 = format!("{host_v6} (used by ");
    assert_refused(&fleet.ctl.apply_without_consent(&changed, &[]), &used_v6);
    let file = fleet.ctl.directory.join("document.yaml");
    let plan = run(&format!("plan --try -f {}", file.display()));
    assert!(plan.out.lines().any(|it| it.contains("OUTAGE") && it.contains(&used_v6)), "{plan:?}");

    assert_eq!(fleet.wait_until_converged(), revision);
    let _added = run(&format!("{add} addresses=[{host}] --yes")).expect_success();
    let _changed = run("vip set api garp.repeat=3 --refuse-outage").expect_success();
}

#[test]
fn takeover_from_keepalived_needs_no_consent() {
    let fleet = start();
    let vips: [IpAddr; 2] = [GATEWAY.into(), FREE.parse().unwrap()];
    let start_master = |node: &str, interval, unicast| {
        let instance = Instance {
            excluded_vips: vec![vips[1]],
            unicast,
            priority: 255,
            ..Instance::backup(3, interval, &vips[..1])
        };
        let keepalived = Keepalived::start(&fleet.lab, fleet.lab.node(node), &[instance]);
        keepalived.wait_for_state("MASTER", Duration::from_secs(30));
        lvsmesh_tests::eventually("keepalived has the VIPs", Duration::from_secs(10), || {
            link::has_address(&fleet.lab.node(node).namespace, "eth0", vips[1]).then_some(())
        });
        keepalived
    };
    let try_with = |vrrp: &str| {
        let keys = format!("excluded: [{FREE}], vrrp: {{ version: 3, {vrrp} }}");
        dry_run(&fleet, &document(&GATEWAY.to_string(), &keys))
    };
    let takeover = format!("a VRRP router of the same group has {GATEWAY}, {FREE}");

    let multicast = start_master(HOST.0, "3", None);
    assert_accepted(&try_with("vrid: 51, advert_interval: 3s"), &takeover);
    assert_refused(&try_with("vrid: 52"), "a director's gateway");
    multicast.stop();

    // Only the standby gets these adverts.
    let unicast = start_master(HOST.0, "1", Some((HOST.1.into(), vec![LVS_2.1.into()])));
    assert_accepted(&try_with("vrid: 51, peers: unicast"), &takeover);
    unicast.stop();

    // No director gets these.
    let _on_director = start_master(LVS_1.0, "1", Some((LVS_1.1.into(), vec![HOST.1.into()])));
    assert_accepted(&try_with("vrid: 51"), &takeover);
}

#[test]
fn network_that_answers_every_request_needs_no_consent() {
    let fleet = start();
    // Linux's own proxy ARP ignores probes. With these routes, the host answers for all addresses but the directors'.
    let answer_all =
        "for block in 0/26 64/27 128/25; do ip route add local 192.168.3.$block dev lo; done";
    fleet.lab.run_on(HOST.0, answer_all);
    let try_with = |address: &str| dry_run(&fleet, &document(address, "vrrp: { vrid: 51 }"));
    assert_accepted(&try_with("192.168.3.200"), "the network answers every request");
    assert_refused(&try_with(&CLIENT.1.to_string()), "used by");
}

#[test]
fn host_is_found_among_four_thousand_new_addresses() {
    let fleet = start();
    fleet.lab.run_on(HOST.0, "ip address add 10.7.19.200/32 dev eth0");
    let group = |number: u8| {
        let addresses = Vec::from_iter((1..=200).map(|last| format!("10.7.{number}.{last}")));
        let vrrp = format!("vrrp: {{ vrid: {} }}", number + 1);
        format!(
            "- {{ name: g{number}, interface: eth0, attach: responder, addresses: [{}], {vrrp} }}\n",
            addresses.join(", ")
        )
    };
    let groups: String = (0..20).map(group).collect();
    let output = dry_run(&fleet, &format!("fleet: {{ name: {FLEET} }}\nvips:\n{groups}"));
    assert_refused(&output, "10.7.19.200 (used by");
}
