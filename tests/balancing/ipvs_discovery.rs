//! A real server that is removed from its discovery source keeps its open connections, and leaves the pool when they
//! end.

use std::time::Duration;

use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::document::{Document, LVS_2, RS_1};
use lvsmesh_tests::lab::Lab;
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Fleet, timing};

#[test]
fn server_removed_from_discovery_drains_without_breaking_connections() {
    Lab::require_ipvs();
    let fleet = Fleet::start();
    for (name, _) in [LVS_2, RS_1] {
        start_tcp_echo(fleet.lab.node(name), 80);
    }
    let file = fleet.lab.directory("discovery").join("web.json");
    let publish = |targets: &[String]| {
        let new = file.with_extension("new");
        std::fs::write(&new, serde_json::json!([{ "targets": targets }]).to_string())
            .and_then(|()| std::fs::rename(&new, &file))
            .expect("the lab's directory is writable");
    };
    let [remaining, removed] = [LVS_2, RS_1].map(|(_, address)| format!("{address}:80"));
    publish(&[remaining.clone(), removed.clone()]);
    let pools_and_services = format!(
        "pools:\n  - name: web\n    check: none\n    discovery: {{ file: {{ path: {} }} }}\nservices:\n  - {{ name: web, vip: web, port: 80, scheduler: wlc, pool: web }}\n",
        file.display()
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let wait_for_server_count = |count: u32| {
        let description = format!("{count} real servers serve, and no other is there");
        fleet.wait_for_status(&description, Duration::from_secs(60), |status| {
            let matches_count = |total: u32, ready: u32| (total, ready) == (count, count);
            !status.services.is_empty()
                && status.services.iter().all(|service| matches_count(service.total, service.ready))
        })
    };
    let _both = wait_for_server_count(2);
    fleet.wait_for_holder();

    let last_octet = |(_, address): (&str, std::net::Ipv4Addr)| Some(address.octets()[3]);
    let mut connections = Connections::open(fleet.client(), HTTP_SERVICE, 8, http_timeout());
    let answers = connections.probe_servers();
    assert!(
        answers.contains(&last_octet(RS_1)) && answers.contains(&last_octet(LVS_2)),
        "{answers:?}"
    );

    publish(&[remaining]);
    fleet.wait_for_status("it gets no new connections", Duration::from_secs(30), |status| {
        let servers = status.services.iter().flat_map(|service| &service.real_servers);
        servers.filter(|server| server.address == removed).any(|server| server.weight == 0)
    });
    // Three times as long as an idle real server takes to leave.
    timing::assert_no_fault_for("open connections go on", Duration::from_secs(12), || {
        let current = connections.probe_servers();
        (current != answers).then(|| format!("{current:?} instead of {answers:?}"))
    });
    let new = Connections::open(fleet.client(), HTTP_SERVICE, 8, http_timeout()).probe_servers();
    assert_eq!(new, vec![last_octet(LVS_2); 8], "new connections go elsewhere");
    drop(connections);
    let _one = wait_for_server_count(1);
}
