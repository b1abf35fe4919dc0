//! Trying a change with real probes, and the outages that follow from what the directors report.

use std::net::TcpListener;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, GATEWAY, RS_2, Software, Topology};
use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::timing;

const TIMEOUT: Duration = Duration::from_secs(30);
const PREFERENCE: &str = "preference: [lvs-1, lvs-2]";

/// Runs the checks of `--refuse-outage` through the standby, on `base` with parts of its text replaced.
fn dry_run(cluster: &Cluster, base: &str, replacements: &[(&str, &str)]) -> CtlOutput {
    let replace = |text: String, (old, new): &(&str, &str)| {
        assert!(text.contains(old), "{old} is not in {text}");
        text.replacen(old, new, 1)
    };
    let changed = replacements.iter().fold(base.to_owned(), replace);
    cluster.ctl(LVS_2.0).apply(&changed, &["--refuse-outage", "--dry-run"])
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
fn failing_check_and_server_without_the_vip_are_refused_before_the_commit() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let _servers = [RS_1.0, RS_2.0].map(|name| WebServer::start(cluster.lab.node(name), 80));
    let first = format!("{{ address: {}, port: 80 }}", RS_1.1);
    let pools_and_services = format!(
        "services: [{{ name: http, vip: web, port: 80, forwarding: dr, pool: web }}]
pools: [{{ name: web, real_servers: [{first}], check: {{ kind: http, body: rs }} }}]
"
    );
    let base = Document { pools_and_services, ..cluster.document() }.to_yaml();
    let _applied = cluster.ctl(LVS_1.0).apply(&base, &[]).expect_success();
    timing::eventually("the real server is ready", TIMEOUT, || {
        cluster.ctl(LVS_1.0).run(&["status"]).out.contains("1/1 ready").then_some(())
    });
    let dry_run = |replacements: &[(&str, &str)]| dry_run(&cluster, &base, replacements);

    assert_accepted(&dry_run(&[("body: rs", "body: rs-1")]), "pool web: 1 passed");
    assert_refused(&dry_run(&[("body: rs", "body: sr")]), "fails its health check");
    assert_refused(&dry_run(&[("body: rs", "port: 8080")]), "refused");
    // The leader may not hold the VIP afterwards, and has the other director run the check.
    let moved = [(PREFERENCE, "directors: [lvs-2]"), ("body: rs", "body: sr")];
    assert_refused(&dry_run(&moved), "fails its health check");

    let with_second = format!("{first}, {{ address: {}, port: 80 }}", RS_2.1);
    assert_refused(&dry_run(&[(&first, &with_second)]), &format!("but not at {VIP}"));
    let not_started = format!("{first}, {{ address: {}, port: 80 }}", GATEWAY.1);
    let output = dry_run(&[(&first, &not_started)]);
    assert_accepted(&output, "pool web: 1 failed");
    assert_accepted(&output, "not accepted by");
    let add_vip =
        format!("echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; ip address add {VIP}/32 dev lo");
    cluster.lab.run_on(RS_2.0, &add_vip);
    assert_accepted(&dry_run(&[(&first, &with_second)]), &format!(": accepted by {}", RS_2.1));
}

#[test]
fn pools_that_share_a_check_send_each_server_one_probe() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let server = cluster.lab.node(RS_2.0).namespace.run_inside(|| TcpListener::bind((RS_2.1, 81)));
    let server = server.unwrap();
    let pool = |index| {
        let servers = format!("[{{ address: {}, port: 81 }}]", RS_2.1);
        format!(
            "- {{ name: p{index}, real_servers: {servers}, check: {{ kind: tcp, rise: {index} }} }}\n"
        )
    };
    let pools_and_services = format!("pools:\n{}", (1..=30).map(pool).collect::<String>());
    let document = Document { pools_and_services, ..cluster.document() }.to_yaml();
    assert_accepted(&dry_run(&cluster, &document, &[]), "pool p20: 1 passed");
    server.set_nonblocking(true).unwrap();
    assert_eq!(server.incoming().map_while(Result::ok).count(), 1);
}

#[test]
fn moves_to_a_failing_director_or_off_the_subnet_are_refused_and_a_lost_standby_is_named() {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), timing::profile());
    DIRECTORS.iter().for_each(|name| cluster.set_tracked_app_health(name, true));
    cluster.boot(Topology::WithWitness);
    let base = cluster.document().to_yaml();
    let dry_run = |replacements: &[(&str, &str)]| dry_run(&cluster, &base, replacements);
    assert_refused(&dry_run(&[("eth0", "eth1")]), "its subnet is only on eth0");

    let _program = WebServer::start(cluster.lab.node(LVS_1.0), 443);
    let empty_service = "services: [{ name: tls, vip: web, port: 443, pool: none }]
pools: [{ name: none, check: none, real_servers: [] }]
";
    let with_service =
        Document { pools_and_services: empty_service.into(), ..cluster.document() }.to_yaml();
    assert_refused(&dry_run(&[(&base, &with_service)]), "away from a program on lvs-1");

    let pinned = (PREFERENCE, "directors: [lvs-2]");
    let healthy = dry_run(&[pinned]);
    assert!(healthy.code == 3 && healthy.out.contains("the last standby"), "{healthy:?}");
    cluster.set_tracked_app_health(LVS_2.0, false);
    timing::eventually("the move is refused", TIMEOUT, || {
        dry_run(&[pinned]).err.contains("is forced to move to lvs-2").then_some(())
    });
    let in_new_set =
        dry_run(&[(PREFERENCE, "directors: [lvs-2]\n    failover_set: own"), ("strict", "auto")]);
    assert_refused(&in_new_set, "is forced to move to lvs-2");

    cluster.set_tracked_app_health(LVS_2.0, true);
    let alone = base.replace(PREFERENCE, "directors: [lvs-1]");
    let _applied = cluster.ctl(LVS_1.0).apply(&alone, &[]).expect_success();
    cluster.wait_for_output(LVS_1.0, "status", 0, "there is no standby");
    let doctor = cluster.ctl(LVS_1.0).run(&["doctor", "-o", "json"]);
    assert!(doctor.out.contains("there is no standby"), "{doctor:?}");
}
