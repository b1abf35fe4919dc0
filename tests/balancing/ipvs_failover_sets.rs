//! Two failover sets on two directors that are also real servers. The pools' third real server has no agent.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::{HttpClient, WebServer, fetch_server_name};
use lvsmesh_tests::{Fleet, Lab, eventually, scaled, timing};

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;
const VOTERS: &[(&str, &[&str])] =
    &[(A, &["director", "realserver"]), (B, &["director", "realserver"])];
const SERVERS: [(&str, Ipv4Addr); 3] = [LVS_1, LVS_2, RS_1];
const DB_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const VIPS: [Ipv4Addr; 2] = [VIP, DB_VIP];

/// Round robin reaches every real server, and would loop if both directors scheduled a connection.
const RR_PORT: u16 = 80;
/// Only with `mh` does a connection survive a move that begins after its first packet.
const MH_PORT: u16 = 81;
const CONNECTIONS: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the document. `web_directors` are the directors of the default set, in order of preference.
fn document(web_directors: &str) -> String {
    let pool = |port: u16| {
        let servers = SERVERS.map(|(_, it)| format!("{{ address: {it}, port: {port} }}"));
        format!(
            "  - name: p{port}
    real_servers: [{}]
    check: {{ kind: tcp, interval: 2s, timeout: 5s, retries: 1, delay_before_retry: 200ms }}
",
            servers.join(", ")
        )
    };
    let services = |vip: &str| {
        format!(
            "  - {{ name: {vip}-rr, vip: {vip}, port: {RR_PORT}, scheduler: rr, pool: p{RR_PORT} }}
  - {{ name: {vip}-mh, vip: {vip}, port: {MH_PORT}, pool: p{MH_PORT} }}
"
        )
    };
    format!(
        "fleet: {{ name: {FLEET}, no_quorum: auto, ipvs: {{ connections: keep }} }}
vips:
  - name: web
    addresses: [{VIP}]
    interface: eth0
    directors: [{web_directors}]
    preference: [{web_directors}]
    vrrp: {{ vrid: 51 }}
  - name: db
    addresses: [{DB_VIP}]
    interface: eth0
    failover_set: db
    preference: [{B}, {A}]
    vrrp: {{ vrid: 52 }}
pools:
{}services:
{}",
        [RR_PORT, MH_PORT].map(pool).concat(),
        ["web", "db"].map(services).concat()
    )
}

fn read_table(fleet: &Fleet, director: &str) -> String {
    let read = || std::fs::read_to_string("/proc/thread-self/net/ip_vs");
    fleet.lab.node(director).namespace.run_inside(read).expect("the kernel has IPVS")
}

/// Returns the real servers that get new connections of a service in `table`, or `None` if it lacks the service.
fn weighted_servers(table: &str, vip: Ipv4Addr, port: u16) -> Option<Vec<&'static str>> {
    let endpoint = |address: Ipv4Addr| format!("{:08X}:{port:04X}", u32::from(address));
    let (_, rest) = table.split_once(&endpoint(vip))?;
    let rows = rest.lines().skip(1).take_while(|line| line.trim_start().starts_with("->"));
    let rows: Vec<&str> = rows.filter(|row| row.split_whitespace().nth(3) != Some("0")).collect();
    let is_listed = |address: Ipv4Addr| rows.iter().any(|row| row.contains(&endpoint(address)));
    Some(SERVERS.into_iter().filter(|(_, it)| is_listed(*it)).map(|(name, _)| name).collect())
}

#[track_caller]
fn wait_for_service(
    fleet: &Fleet,
    director: &str,
    (vip, port): (Ipv4Addr, u16),
    expected: Option<&[&str]>,
) {
    let found = timing::poll_until(TIMEOUT, || {
        let servers = weighted_servers(&read_table(fleet, director), vip, port);
        (servers.as_deref() == expected).then_some(())
    });
    assert!(
        found.is_some(),
        "{director} should have {expected:?} for {vip}:{port}\n{}{}",
        read_table(fleet, director),
        fleet.ctl_via(director).run(&["status"]).out
    );
}

/// Asserts that all of eight new connections succeed, and that they reach exactly the `expected` servers.
#[track_caller]
fn assert_connections_reach(fleet: &Fleet, vip: Ipv4Addr, expected: &[&str]) {
    let fetch = |_| fetch_server_name((vip, RR_PORT).into(), scaled(REQUEST_TIMEOUT));
    let results: Vec<_> =
        fleet.client().namespace.run_inside(|| (0..CONNECTIONS).map(fetch).collect());
    let reached: BTreeSet<Option<&str>> = results.iter().map(|it| it.as_deref().ok()).collect();
    let expected: BTreeSet<Option<&str>> = expected.iter().copied().map(Some).collect();
    assert_eq!(reached, expected, "through {vip}: {results:?}");
}

/// Asserts that only the holder of each VIP has its services, and that it spreads connections over all real servers.
#[track_caller]
fn assert_served_by(fleet: &Fleet, holders: [&str; 2]) {
    let all = SERVERS.map(|(name, _)| name);
    for (vip, holder) in VIPS.into_iter().zip(holders) {
        for director in [A, B] {
            let expected = (director == holder).then_some(&all[..]);
            wait_for_service(fleet, director, (vip, RR_PORT), expected);
            wait_for_service(fleet, director, (vip, MH_PORT), expected);
        }
        assert_connections_reach(fleet, vip, &all);
    }
}

/// Repeats a command until it succeeds. A move can outlast the command's timeout on a busy machine.
#[track_caller]
fn retry_until_ok(fleet: &Fleet, director: &str, arguments: &[&str]) {
    let mut last = None;
    let succeeded = timing::poll_until(TIMEOUT, || {
        (last.insert(fleet.ctl_via(director).run(arguments)).code == 0).then_some(())
    });
    assert!(succeeded.is_some(), "{arguments:?} on {director}: {last:#?}");
}

/// Moves the set of `group` while clients connect to both VIPs, and asserts that no connection fails.
fn assert_move_loses_no_connection(fleet: &Fleet, group: &str, to: &str, holders: [&str; 2]) {
    timing::log_line(&format!("moving {group} to {to}"));
    let (interval, timeout) = (Duration::from_millis(100), scaled(REQUEST_TIMEOUT));
    let clients =
        VIPS.map(|vip| HttpClient::start(fleet.client(), (vip, MH_PORT).into(), interval, timeout));
    fleet.ctl_via(A).fail_over(&["--vip", group, "--to", to]);
    assert_served_by(fleet, holders);
    for (vip, client) in VIPS.into_iter().zip(&clients) {
        // Include the connection that is open now, which the move may have stalled.
        let count = CONNECTIONS.max(client.requests().len() + 1);
        let requests = eventually("the client's connections end", TIMEOUT, || {
            Some(client.requests()).filter(|it| it.len() >= count)
        });
        let errors: Vec<_> = requests.iter().filter_map(|it| it.result.as_ref().err()).collect();
        assert!(errors.is_empty(), "of {} connections to {vip}: {errors:?}", requests.len());
    }
}

#[test]
fn sets_move_without_a_loop_and_the_survivor_acts_on_checks_and_drains() {
    Lab::require_ipvs();
    let mut fleet =
        Fleet::start_on(reference_lab(), &Options { voters: VOTERS, ..Options::default() });
    let suppress_arp = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
    for vip in VIPS {
        fleet.lab.run_on(RS_1.0, &format!("{suppress_arp}; ip address add {vip}/32 dev lo"));
    }
    let _mh_servers = SERVERS.map(|(name, _)| WebServer::start(fleet.lab.node(name), MH_PORT));
    let [_on_a, _on_b, on_rs_1] =
        SERVERS.map(|(name, _)| WebServer::start(fleet.lab.node(name), RR_PORT));
    let _applied = fleet.ctl.apply(&document(&format!("{A}, {B}")), &[]).expect_success();
    fleet.ctl_via(A).fail_over(&["--vip", "web", "--to", A]);
    fleet.ctl_via(A).fail_over(&["--vip", "db", "--to", B]);
    assert_served_by(&fleet, [A, B]);

    assert_move_loses_no_connection(&fleet, "db", A, [A, A]);
    assert_move_loses_no_connection(&fleet, "web", B, [B, A]);
    assert_move_loses_no_connection(&fleet, "db", B, [B, B]);
    assert_move_loses_no_connection(&fleet, "web", A, [A, B]);
    // `status` exits with 3 if it suspects a loop.
    retry_until_ok(&fleet, B, &["status"]);

    // The survivor must act as the holder of the named set, and not because it has taken over the default set.
    let _applied = fleet.ctl.apply(&document(A), &[]).expect_success();
    fleet.wait_until_converged();
    fleet.lab.unplug(A);
    fleet.kill(A);
    let assert_db_reaches = |servers: &[&str]| {
        wait_for_service(&fleet, B, (DB_VIP, RR_PORT), Some(servers));
        assert_connections_reach(&fleet, DB_VIP, servers);
    };
    assert_db_reaches(&[B, RS_1.0]);
    drop(on_rs_1);
    assert_db_reaches(&[B]);
    let _on_rs_1 = WebServer::start(fleet.lab.node(RS_1.0), RR_PORT);
    assert_db_reaches(&[B, RS_1.0]);
    let _drained = fleet.ctl_via(B).run(&["drain", &RS_1.1.to_string()]).expect_success();
    assert_db_reaches(&[B]);
}
