//! Direct routing behind ufw, firewalld's rules, and a firewall that accepts only `ct state new`.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::{Fleet, Lab};
use socket2::SockRef;

use super::{
    TABLE, apply, both_families, connect, dual_stack_lab, pool, serve_tcp, shell, wait_for,
};
use crate::markdown::{fenced_blocks, section};

const INSTALL_GUIDE: &str = include_str!("../../../docs/install.md");
pub(super) const TESTS_DIRECTORY: &str = env!("CARGO_MANIFEST_DIR");

pub(super) const NEW_ONLY_FIREWALL: &str = "flush ruleset
table inet filter {
  chain input {
    type filter hook input priority 0; policy drop;
    ct state established, related accept
    ct state invalid drop
    meta l4proto { 58, 112 } accept
    th dport { 80, 7400, 7401 } ct state new accept
  }
}";

/// Runs the manual's ufw commands on a director, with a private copy of `/etc/ufw`.
///
/// `ufw` is slow in an emulated VM, so one subnet stands for the manual's sources. The service's port is opened in the
/// rule files, and the firewall is started as at boot.
pub(super) fn enable_ufw(lab: &Lab, director: &str) {
    let text = section(INSTALL_GUIDE, "### Firewalls").expect("the guide has this section");
    let sources = "192.168.3.101 192.168.3.102 192.168.3.3 192.168.9.0/24";
    let commands = fenced_blocks(text, Some("sh"))[0].trim_end().replace(sources, "192.168.3.0/24");
    let copy = lab.directory(director).join("ufw").display().to_string();
    lab.run_on(
        director,
        &format!(
            "cp -a /etc/ufw {copy}
             cp {TESTS_DIRECTORY}/../deploy/firewall/lvsmesh {copy}/applications.d
             for v in '' 6; do
               sed -i \"/^COMMIT/i -A ufw$v-before-input -p tcp --dport 80 -j ACCEPT\" {copy}/before$v.rules
             done
             sed -i 's/^ENABLED=.*/ENABLED=no/' {copy}/ufw.conf
             unshare --mount sh -ec 'mount --bind {copy} /etc/ufw
             {commands} && sed -i s/^ENABLED=no/ENABLED=yes/ /etc/ufw/ufw.conf && /lib/ufw/ufw-init start'"
        ),
    );
}

/// The firewalls open the port of `http`, and not that of `closed`.
fn services(probe: bool) -> String {
    format!(
        "pools:\n{}{}services:\n\
         - {{ name: http, vip: web, port: 80, pool: http, probe: {probe} }}\n\
         - {{ name: closed, vip: web, port: 81, pool: closed, probe: false }}\n",
        pool("http", &[RS_1.1], 80),
        pool("closed", &[RS_1.1], 81)
    )
}

fn wait_until_served(fleet: &Fleet, firewall: &str) {
    for vip in both_families(VIP) {
        wait_for(fleet, firewall, || connect(fleet, (vip, 80).into()).map(drop));
    }
}

fn wait_for_table(fleet: &Fleet, exists: bool) {
    wait_for(fleet, &format!("{TABLE} exists: {exists}"), || {
        let tables = shell(fleet, LVS_1.0, "nft list tables");
        if tables.contains(TABLE) == exists { Ok(()) } else { Err(tables) }
    });
}

/// Waits until `doctor` has a firewall finding that contains `expected`, or has none.
fn wait_for_finding(fleet: &Fleet, expected: Option<&str>) {
    wait_for(fleet, &format!("doctor reports {expected:?}"), || {
        let text = fleet.ctl.run(&["--timeout", "60s", "doctor", LVS_1.0, "-o", "json"]).out;
        let is_expected = match expected {
            Some(part) => text.contains("\"firewall\"") && text.contains(part),
            None => text.contains(LVS_1.0) && !text.contains("\"firewall\""),
        };
        if is_expected { Ok(()) } else { Err(text) }
    });
}

fn assert_connections_end_and_closed_port_stays_closed(fleet: &Fleet, firewall: &str) {
    wait_until_served(fleet, firewall);
    let established = || shell(fleet, LVS_1.0, "ipvsadm -Lnc | grep ESTABLISHED");
    let open = |vip: IpAddr| connect(fleet, (vip, 80).into()).expect("the service is reachable").1;
    let (finished, reset) = (both_families(VIP).map(open), both_families(VIP).map(open));
    assert!(established().lines().count() >= 4, "{firewall}: {}", established());
    for stream in &reset {
        SockRef::from(stream).set_linger(Some(Duration::ZERO)).expect("the socket is open");
    }
    drop((finished, reset));
    wait_for(fleet, &format!("{firewall}: closed connections leave ESTABLISHED"), || {
        let lines = established();
        if lines.is_empty() { Ok(()) } else { Err(lines) }
    });
    for vip in both_families(VIP) {
        assert!(connect(fleet, (vip, 81).into()).is_err(), "{firewall}: port 81 of {vip} is open");
    }
    let server = RS_1.1.to_string();
    let drain = ["drain", &server, "--yes", "--service", "http", "--wait", "--deadline", "2m"];
    let _drained = fleet.ctl.run(&drain).expect_success();
    let _undrained = fleet.ctl.run(&["undrain", &server, "--service", "http"]).expect_success();
}

#[test]
fn notrack_ends_connections_behind_ufw_and_firewalld_and_opens_no_port() {
    let lab = dual_stack_lab();
    lab.run_on(
        RS_1.0,
        &format!(
            "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce
             ip address add {VIP} dev lo; ip address add {} dev lo",
            ipv6_address(VIP)
        ),
    );
    for port in [80, 81] {
        serve_tcp(lab.node(RS_1.0), port);
    }
    enable_ufw(&lab, LVS_1.0);
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);

    // A probe that the firewall cuts short could leave an entry that the later steps would count.
    apply(&fleet, "", services(false));
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_for_finding(&fleet, Some("fleet.ipvs.notrack"));

    apply(&fleet, ", ipvs: { notrack: true }", services(true));
    wait_for_finding(&fleet, None);
    assert_connections_end_and_closed_port_stays_closed(&fleet, "ufw");

    let firewalld = format!("{TESTS_DIRECTORY}/data/firewalld-1.3.3.nft");
    fleet.lab.run_on(LVS_1.0, &format!("(echo flush ruleset; cat {firewalld}) | nft -f -"));
    wait_for_table(&fleet, true);
    assert_connections_end_and_closed_port_stays_closed(&fleet, "firewalld");

    fleet.lab.run_on(LVS_1.0, &format!("echo '{NEW_ONLY_FIREWALL}' | nft -f -"));
    wait_for_table(&fleet, true);
    wait_until_served(&fleet, "`ct state new` with notrack");
    apply(&fleet, "", services(false));
    wait_for_table(&fleet, false);
    wait_until_served(&fleet, "`ct state new` without notrack");
    wait_for_finding(&fleet, Some("new, untracked"));

    fleet.lab.run_on(LVS_1.0, "nft flush ruleset");
    for vip in both_families(VIP) {
        wait_for(&fleet, "only the firewalls closed port 81", || {
            connect(&fleet, (vip, 81).into()).map(drop)
        });
    }
}
