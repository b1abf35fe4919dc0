//! Follows the manual through a new user's first tasks: set up a load balancer, diagnose an unreachable VIP, replace a
//! dead director, and add a persistent and a UDP service.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::pages::{WebServer, fetch_server_name};
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{Lab, eventually, timing};

use crate::markdown::{fenced_blocks, section};

const FIRST_GUIDE: &str = include_str!("../../docs/guides/first-load-balancer.md");
const SERVICES_GUIDE: &str = include_str!("../../docs/guides/services.md");
const RECOVERY_GUIDE: &str = include_str!("../../docs/recovery.md");
const TIMEOUT: Duration = Duration::from_secs(40);
const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));
const REAL_SERVERS: [&str; 2] = [RS_1.0, RS_2.0];
const DNS_QUERIES: usize = 6;
/// The default scheduler hashes the client's port, so a few requests could all reach one server.
const HTTP_REQUESTS: usize = 24;

/// Starts BIND, which answers with its machine's name.
const START_NAME_SERVER: &str = r#"
printf '@ 1 SOA . . 1 1 1 1 1\n@ 1 NS .\n@ 1 TXT %s\n' "$(hostname)" >/etc/bind/example
echo 'options { directory "/tmp"; recursion no; dnssec-validation no; }; controls { };
zone "example.org" { type primary; file "/etc/bind/example"; };' >/etc/bind/named.conf
systemd-run named -g -n 1"#;

fn first_code_block_in_section(page: &str, heading: &str, language: &str) -> String {
    fenced_blocks(section(page, heading).expect("the page has that section"), Some(language))
        .remove(0)
}

/// Waits until a command on that machine exits with `code` and prints `expected`.
fn wait_for_command_output(site: &Site, machine: &str, command: &str, code: i32, expected: &str) {
    let mut last_output = String::new();
    let matched = timing::poll_until(TIMEOUT, || {
        let output = site.machine(machine).run(&format!("{command} 2>&1"));
        last_output = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code() == Some(code) && last_output.contains(expected)).then_some(())
    });
    timing::log_line(&format!("$ {command}\n{last_output}"));
    assert!(matched.is_some(), "`{command}` did not exit with {code} and print {expected:?}");
}

fn fetch_page(site: &Site) -> std::io::Result<String> {
    let client = &site.lab.node(CLIENT.0).namespace;
    client.run_inside(|| fetch_server_name(HTTP_SERVICE, http_timeout()))
}

/// Returns the real servers that answer several HTTP requests, all of which must succeed.
fn http_responders(site: &Site) -> BTreeSet<String> {
    (0..HTTP_REQUESTS).map(|_| fetch_page(site).expect("the VIP serves")).collect()
}

/// Waits until several DNS queries over IPv6 all succeed, and reach exactly the `expected` real servers.
#[track_caller]
fn wait_for_dns_responders(site: &Site, expected: &[&str]) {
    let mut dig = Command::new("dig");
    dig.args(["@2001:db8::53", "+short", "+tries=1"])
        .args(["example.org", "TXT"].repeat(DNS_QUERIES));
    let mut answers = String::new();
    let matched = timing::poll_until(TIMEOUT, || {
        let output = site.lab.node(CLIENT.0).namespace.run_inside(|| dig.output());
        answers = String::from_utf8_lossy(&output.expect("dig starts").stdout).replace('"', "");
        let responders: BTreeSet<&str> = answers.lines().collect();
        (answers.lines().count() == DNS_QUERIES && responders.iter().eq(expected)).then_some(())
    });
    assert!(matched.is_some(), "expected {expected:?}: {answers}");
}

fn save_document(site: &Site, guide: &str) {
    let document = fenced_blocks(guide, Some("yaml")).remove(0);
    std::fs::write(site.machine(LVS_1.0).host_path("/root/shop.yaml"), document)
        .expect("there is room");
}

#[test]
fn guides_set_up_diagnose_repair_and_extend_a_load_balancer() {
    Lab::require_ipvs();
    let site = Site::boot_nodes(&[LVS_1, LVS_2, RS_1, RS_2]);
    let _web_servers = REAL_SERVERS.map(|name| WebServer::start(site.lab.node(name), 80));
    follow_first_guide(&site);
    diagnose_unreachable_vip(&site);
    replace_dead_director(&site);
    follow_services_guide(&site);
}

fn follow_first_guide(site: &Site) {
    let [create, apply, failover] = &fenced_blocks(FIRST_GUIDE, Some("sh"))[..] else {
        panic!("the page has commands that nobody runs")
    };
    site.run_commands(create);
    save_document(site, FIRST_GUIDE);
    site.follow_instructions(apply);
    wait_for_command_output(site, LVS_1.0, "lvsctl status", 0, "SERVING: lvs-1");
    assert_eq!(http_responders(site).len(), 2);

    site.run_commands(failover);
    wait_for_command_output(site, LVS_1.0, "lvsctl status", 0, "SERVING: lvs-2");
    assert_eq!(http_responders(site).len(), 2);
}

fn follow_services_guide(site: &Site) {
    let [apply, weight, drain] = &fenced_blocks(SERVICES_GUIDE, Some("sh"))[..] else {
        panic!("the page has commands that nobody runs")
    };
    for node in site.lab.nodes() {
        let address = format!("2001:db8::{}/64", node.address.octets()[3]);
        let enable = "sysctl -qw net.ipv6.conf.all.disable_ipv6=0";
        site.lab.run_on(&node.name, &format!("{enable}; ip address add {address} dev eth0"));
    }
    for name in REAL_SERVERS {
        site.machine(name).run_ok(START_NAME_SERVER);
    }
    save_document(site, SERVICES_GUIDE);
    site.run_commands(apply);
    assert_eq!(http_responders(site).len(), 1, "a persistent client stays on its server");
    wait_for_dns_responders(site, &REAL_SERVERS);

    site.run_commands(weight);
    wait_for_command_output(site, LVS_1.0, "lvsctl ipvs save", 0, "192.168.3.4:80 -g -w 2");

    let (drain, undrain) = drain.split_once('\n').expect("two lines");
    site.run_commands(drain);
    wait_for_dns_responders(site, &[RS_2.0]);
    site.run_commands(undrain);
    wait_for_dns_responders(site, &REAL_SERVERS);
}

fn diagnose_unreachable_vip(site: &Site) {
    site.run_commands("ip rule add ipproto tcp sport 80 blackhole # on rs-1 and rs-2");
    fetch_page(site).expect_err("the replies are dropped");
    wait_for_command_output(site, LVS_1.0, "lvsctl status", 3, "health check failed");
    wait_for_command_output(site, LVS_1.0, "lvsctl explain http", 0, "> check");
    site.run_commands("ip rule del ipproto tcp sport 80 blackhole # on rs-1 and rs-2");
}

/// The second director comes back with an empty disk.
fn replace_dead_director(site: &Site) {
    let dead = site.machine(LVS_2.0);
    dead.run_ok("systemctl stop lvs-agent; rm -r /var/lib/lvsmesh/*");
    wait_for_command_output(site, LVS_1.0, "lvsctl status", 3, "lvs-2");
    let steps = first_code_block_in_section(RECOVERY_GUIDE, "## Replace a dead director", "sh");
    let [token, _, _] = steps.lines().collect::<Vec<_>>()[..] else { panic!("{steps}") };
    let output = site.machine(LVS_1.0).run_ok(token);
    let join = output.lines().find(|line| line.contains("lvs-agent join"));
    dead.run_ok(&format!("{} --replace", join.expect("it prints the join command")));
    assert!(site.machine(LVS_1.0).fail_over_to("lvs-2").contains("lvs-2"));
    wait_for_command_output(site, LVS_2.0, "lvsctl status", 0, "serving");
    eventually("the new director serves", TIMEOUT, || fetch_page(site).ok());
}
