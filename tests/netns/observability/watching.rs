//! The alerts and the dashboard in `deploy/`: each query finds data in a Prometheus that scrapes a fleet.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::peers::Prometheus;
use lvsmesh_tests::pki::CertificateFiles;
use lvsmesh_tests::{Fleet, eventually};

/// Returns the HTTP status code that a client with `identity` gets for `path`.
fn http_status(fleet: &Fleet, identity: &CertificateFiles, path: &str) -> String {
    let mut command = Command::new("curl");
    command.args(["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--resolve"]);
    command.arg(format!("lvsmesh:7400:{}", LVS_1.1)).arg(format!("https://lvsmesh:7400/{path}"));
    command
        .arg("--cacert")
        .arg(&identity.ca)
        .arg("--cert")
        .arg(&identity.cert)
        .arg("--key")
        .arg(&identity.key);
    let output =
        fleet.client().namespace.run_inside(|| command.output()).expect("curl is installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn healthy_fleets_raise_no_alert_and_each_fault_raises_its_own() {
    let cases =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("netns/observability/watching/alerts.yml");
    let tested = Command::new("promtool").args(["test", "rules"]).arg(cases).output();
    let tested = tested.expect("prometheus is installed");
    assert!(
        tested.status.success(),
        "{}",
        String::from_utf8_lossy(&[tested.stdout, tested.stderr].concat())
    );
}

#[test]
fn every_query_of_the_alerts_and_the_dashboard_finds_data() {
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/prometheus/alerts.yml");
    let checked = Command::new("promtool").args(["check", "rules"]).arg(&rules).output();
    let checked = checked.expect("prometheus is installed");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));

    let mut fleet = Fleet::start();
    fleet.agent(LVS_2.0).append_config("[track]\nuser = 'root'\ncommands.proxy = ['/bin/true']\n");
    fleet.agent_mut(LVS_2.0).restart();
    // Nothing listens on this real server's port.
    let rest = "pools: [{ name: web, real_servers: [{ address: 192.168.3.10, port: 81 }], check: { kind: tcp, interval: 500ms, retries: 0 } }]\n";
    fleet.apply(&Document { pools_and_services: rest.to_owned(), ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    let viewer = fleet.ca.issue_operator(&fleet.lab.directory("viewer"), "prometheus");
    let prometheus = Prometheus::start(&fleet.lab, fleet.client(), &viewer);
    eventually("it finds and scrapes all agents", Duration::from_secs(60), || {
        prometheus
            .count_series(r#"up{fleet="lab", instance=~"lvs-1|lvs-2|rs-1"} == 1"#)
            .filter(|up| *up == 3)
    });
    let non_member = fleet.ca.issue_node(&fleet.lab.directory("viewer"), "no-member");
    for path in ["metrics", "targets"] {
        assert_eq!(
            [&viewer, &non_member].map(|identity| http_status(&fleet, identity, path)),
            ["200", "403"]
        );
    }
    // Traffic queries need IPVS, so `tests/balancing/ipvs_walkthrough.rs` tests them.
    let mut queries = Prometheus::alert_and_dashboard_queries();
    queries.retain(|query| {
        !["_connections_", "_traffic_", "_active"].iter().any(|part| query.contains(part))
    });
    assert!(queries.len() > 20, "{queries:?}");
    let (service_queries, other_queries): (Vec<_>, Vec<_>) = queries
        .iter()
        .partition(|query| query.contains("lvsmesh_service_") || query.contains("lvsmesh_pool_"));
    let wait_for_data = |query: &String| {
        eventually(&format!("{query} finds data"), Duration::from_secs(60), || {
            prometheus.count_series(query).filter(|found| *found > 0)
        });
    };
    other_queries.into_iter().for_each(wait_for_data);
    eventually("each agent has said for a while that it is down", Duration::from_secs(30), || {
        prometheus.count_series("lvsmesh_real_server_up offset 2s == 0").filter(|found| *found == 3)
    });
    eventually("one alert for the real server is pending", Duration::from_secs(30), || {
        prometheus
            .count_series("ALERTS{alertname=\"LvsmeshRealServerDown\", pool=\"web\"}")
            .filter(|found| *found == 1)
    });

    // Add a service last, because without IPVS it makes the holder release the VIP.
    let rest = "pools: [{ name: web, check: none, real_servers: [], sorry: page }, { name: page, real_servers: [] }, { name: found, discovery: { file: { path: /nonexistent.json } } }]\nservices: [{ name: web, vip: web, port: 80, protocol: tcp, scheduler: wlc, forwarding: dr, pool: web }]\n";
    fleet.apply(&Document { pools_and_services: rest.to_owned(), ..Document::vip_only() });
    assert!(!service_queries.is_empty());
    service_queries.into_iter().for_each(wait_for_data);
}

#[test]
fn address_conflict_shows_in_every_view_until_it_ends() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    for (verb, event, count, state) in [
        ("add", "another host (", 1, "degraded"),
        ("del", "no longer has an address conflict", 0, "serving"),
    ] {
        fleet.lab.run_on(CLIENT.0, &format!("ip address {verb} {VIP}/32 dev eth0"));
        eventually(event, Duration::from_secs(60), || {
            fleet.ctl.run(&["events"]).out.contains(event).then_some(())
        });
        assert_eq!(fleet.ctl.run(&["doctor", LVS_1.0]).out.matches("another host").count(), count);
        let expected = [
            format!("lvsmesh_vip_address_conflicts {count}"),
            format!("lvsmesh_status_state{{state=\"{state}\"}} 1"),
        ];
        eventually(state, Duration::from_secs(30), || {
            expected.iter().all(|it| fleet.metrics(LVS_1.0).contains(it)).then_some(())
        });
    }
}
