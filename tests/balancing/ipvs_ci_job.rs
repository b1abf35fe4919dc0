//! The CI guide's job keeps harmless edits of a load balancer, and refuses or undoes harmful ones.

use std::net::Ipv4Addr;

use lvsmesh_tests::ci_job::Effect::{Foreseeable, Gap, Harmful, Harmless, Unforeseen};
use lvsmesh_tests::ci_job::{Edit, assert_job_keeps_only_harmless_edits, run_review_job};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Fleet, Lab};

const fn machine(name: &str, host: u8) -> (&str, Ipv4Addr) {
    (name, Ipv4Addr::new(192, 168, 3, host))
}

// None of these has an agent.
const BLUE: (&str, Ipv4Addr) = machine("blue", 4);
const SPARE: (&str, Ipv4Addr) = machine("spare", 5);
/// Has its health page at another path.
const GREEN: (&str, Ipv4Addr) = machine("green", 6);
const WITHOUT_VIP: (&str, Ipv4Addr) = machine("without-vip", 7);
const NOT_STARTED: (&str, Ipv4Addr) = machine("not-started", 8);
/// In the pool, and down from the start.
const SICK: (&str, Ipv4Addr) = machine("sick", 9);

const DOCUMENT: &str = "\
fleet: { name: lab }
vips:
  - { name: web, addresses: [192.168.3.100], interface: eth0, preference: [lvs-1, lvs-2], vrrp: { vrid: 51 } }
pools:
  - name: blue
    real_servers: [{ address: 192.168.3.3, port: 80 }, { address: 192.168.3.4, port: 80 }]
    check: { kind: http, path: /health, interval: 1s, timeout: 2s, retries: 1, delay_before_retry: 500ms }
services:
  - { name: http, vip: web, port: 80, scheduler: wrr, pool: blue }
";
const SERVERS: &str = "{ address: 192.168.3.3, port: 80 }, { address: 192.168.3.4, port: 80 }";
const OTHER_POOL: &[(&str, &str)] =
    &[("blue", "spare"), (SERVERS, "{ address: 192.168.3.5, port: 80 }")];
const FIRST: &str = "real_servers: [";

fn start() -> (Fleet, [WebServer; 5]) {
    Lab::require_ipvs();
    let lab =
        Lab::new(&[LVS_1, LVS_2, RS_1, BLUE, SPARE, GREEN, WITHOUT_VIP, NOT_STARTED, SICK, CLIENT]);
    for (name, _) in [BLUE, SPARE, GREEN, NOT_STARTED, SICK] {
        let settings = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
        lab.run_on(name, &format!("{settings}; ip address add {VIP}/32 dev lo"));
    }
    let servers = [RS_1, BLUE, SPARE, WITHOUT_VIP, GREEN].map(|machine| {
        let paths = if machine == GREEN { &["/", "/ready"] } else { &["/", "/health"] };
        WebServer::start_with_paths(lab.node(machine.0), 80, paths)
    });
    (Fleet::start_on(lab, &Options { dedicated_directors: true, ..Options::default() }), servers)
}

#[test]
fn harmless_edits_are_kept_beside_a_real_server_that_is_down() {
    let (fleet, _servers) = start();
    let base = DOCUMENT.replace("80 }]", "80 }, { address: 192.168.3.9, port: 80 }]");
    #[rustfmt::skip]
    let edits: &[Edit<'_>] = &[
        (Harmless, "another weight", &[("3.4, port: 80", "3.4, port: 80, weight: 2")]),
        (Harmless, "another scheduler", &[("wrr", "wlc")]),
        (Harmless, "another check path that exists", &[("/health", "/")]),
        (Harmless, "a server with the VIP", &[(FIRST, "real_servers: [{ address: 192.168.3.5, port: 80 }, ")]),
        (Gap, "a server that has not started", &[(FIRST, "real_servers: [{ address: 192.168.3.8, port: 80 }, ")]),
        (Gap, "one server fewer", &[("{ address: 192.168.3.4, port: 80 }, ", "")]),
        (Gap, "blue/green with a new check path",
            &[("/health", "/ready"), (SERVERS, "{ address: 192.168.3.6, port: 80 }")]),
    ];
    assert_job_keeps_only_harmless_edits(&fleet, &base, edits);
}

#[test]
fn harmful_edits_are_refused_or_undone() {
    let (fleet, _servers) = start();
    let _proxies = [LVS_1.0, LVS_2.0].map(|name| WebServer::start(fleet.lab.node(name), 8080));
    #[rustfmt::skip]
    let edits: &[Edit<'_>] = &[
        (Foreseeable, "a mistyped check path", &[("/health", "/helth")]),
        (Foreseeable, "a wrong check port", &[("kind: http", "kind: http, port: 8080")]),
        (Foreseeable, "a server without the VIP", &[(FIRST, "real_servers: [{ address: 192.168.3.7, port: 80 }, ")]),
        (Foreseeable, "servers that have not started", &[(SERVERS, "{ address: 192.168.3.8, port: 80 }")]),
        (Foreseeable, "servers without the VIP", &[(SERVERS, "{ address: 192.168.3.7, port: 80 }")]),
        (Foreseeable, "blue/green with the old check path", &[(SERVERS, "{ address: 192.168.3.6, port: 80 }")]),
        (Foreseeable, "no weight", &[("port: 80 }", "port: 80, weight: 0 }")]),
        (Foreseeable, "a tiny connection limit", &[("port: 80 }", "port: 80, upper_threshold: 1 }")]),
        (Unforeseen, "NAT without a return route", &[("scheduler: wrr", "scheduler: wrr, forwarding: nat")]),
        (Harmful, "another pool with other servers", OTHER_POOL),
        (Harmful, "the overflow scheduler", &[("wrr", "ovf")]),
        (Harmful, "a dead service on the port of the directors' proxy", &[("services:\n",
            "  - { name: new, real_servers: [{ address: 192.168.3.4, port: 8080 }], check: { kind: tcp } }\n\
             services:\n  - { name: new, vip: web, port: 8080, pool: new }\n")]),
        (Harmful, "the wrong protocol", &[("scheduler: wrr", "scheduler: wrr, protocol: udp")]),
    ];
    assert_job_keeps_only_harmless_edits(&fleet, DOCUMENT, edits);
}

#[test]
fn preview_fails_for_a_pool_that_would_cut_connections() {
    let (fleet, _servers) = start();
    let _applied = fleet.ctl.apply(DOCUMENT, &["--wait", "ready"]).expect_success();
    let _passed = run_review_job(&fleet.ctl, &DOCUMENT.replace("blue", "spare")).expect_success();
    let edited =
        OTHER_POOL.iter().fold(DOCUMENT.to_owned(), |text, (old, new)| text.replace(old, new));
    let review = run_review_job(&fleet.ctl, &edited);
    assert!(review.code == 1 && review.out.contains("cut: "), "{review:#?}");
}
