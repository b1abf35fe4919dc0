//! A kernel that was booted with `ipv6.disable=1`. Unlike with the sysctl `disable_ipv6`, the address family is missing.

use std::path::Path;
use std::process::Command;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{FLEET, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::timing::{eventually, poll_until};

use super::{TIMEOUT, output_of};

const KERNEL_OPTION: &str = "ipv6.disable=1";
const INNER_VIP: &str = "192.168.3.99";

/// Runs this module's test again, in a virtual machine.
fn rerun_without_ipv6() {
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/vm/boot"))
        .args(["--virtual-time", "--append", KERNEL_OPTION])
        .arg(std::env::current_exe().expect("a running program has a file"))
        .arg("sites::no_ipv6::")
        .output()
        .expect("the script starts");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && printed.contains(" 1 passed"), "{printed}");
}

#[test]
fn floating_ip_routes_rules_and_return_routes_work() {
    if !std::fs::read_to_string("/proc/cmdline").unwrap().contains(KERNEL_OPTION) {
        return rerun_without_ipv6();
    }
    assert!(!Path::new("/proc/sys/net/ipv6").exists());
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    let apply = |group_keys: &str, rest: &str| {
        let document = format!(
            "fleet: {{ name: {FLEET} }}
vips:
- {{ name: web, addresses: [{VIP}], interface: eth0, attach: address, vrrp: {{ vrid: 51 }}{group_keys} }}
{rest}"
        );
        let _applied = fleet.ctl.apply(&document, &[]).expect_success();
    };
    let wait_until_healthy = || {
        let status = || fleet.ctl.run(&["status"]);
        let healthy = poll_until(TIMEOUT, || (status().code == 0).then_some(()));
        assert!(healthy.is_some(), "{:?}", status());
    };
    let wait_for_output = |node: &str, command: &str, text: &str, is_expected: bool| {
        eventually(&format!("`{command}` on {node} has {text}: {is_expected}"), TIMEOUT, || {
            (output_of(&fleet.lab, node, command).contains(text) == is_expected).then_some(())
        });
    };

    apply("", "");
    let holder = fleet.wait_for_holder();
    wait_until_healthy();

    let routing = format!(
        ", routes: [{{ to: 198.51.100.0/24, via: 192.168.3.10 }}], rules: [{{ priority: 100, from: {VIP}/32, table: 7 }}]"
    );
    apply(&routing, "");
    wait_for_output(&holder, "ip route", "198.51.100.0/24", true);
    wait_for_output(&holder, "ip rule", "lookup 7", true);
    wait_until_healthy();

    let nat = format!(
        "- {{ name: inner, addresses: [{INNER_VIP}], interface: eth0, vrrp: {{ vrid: 52, virtual_mac: true }} }}
pools: [{{ name: web, check: none, real_servers: [{{ address: {}, port: 8080 }}] }}]
services: [{{ name: http, vip: web, port: 80, pool: web, forwarding: nat, gateway: inner }}]",
        RS_1.1
    );
    let _server = WebServer::start(fleet.lab.node(RS_1.0), 8080);
    apply("", &nat);
    wait_for_output(RS_1.0, "ip route show table all", &format!("via {INNER_VIP}"), true);
    wait_for_output(&holder, "ip route", "198.51.100.0/24", false);
    wait_for_output(&holder, "ip rule", "lookup 7", false);
    wait_until_healthy();
}
