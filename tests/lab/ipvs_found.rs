//! A real server that its source names no more keeps its open connections, and leaves when they have ended.

use std::time::Duration;

use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::document::{Document, LVS_2, RS_1};
use lvsmesh_tests::lab::Lab;
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Fleet, pace};

#[test]
fn who_is_named_no_more_leaves_without_cutting_a_connection() {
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
    let [stays, goes] = [LVS_2, RS_1].map(|(_, address)| format!("{address}:80"));
    publish(&[stays.clone(), goes.clone()]);
    let pools_and_services = format!(
        "pools:\n  - name: web\n    discovery: {{ file: {{ path: {} }} }}\nservices:\n  - {{ name: web, vip: web, port: 80, pool: web }}\n",
        file.display()
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let serving = |count: u32| {
        let what = format!("{count} real servers serve, and no other is there");
        fleet.wait_for_status(&what, Duration::from_secs(60), |status| {
            let is = |total: u32, ready: u32| (total, ready) == (count, count);
            !status.services.is_empty()
                && status.services.iter().all(|service| is(service.total, service.ready))
        })
    };
    let _both = serving(2);
    fleet.wait_for_holder();

    let last = |(_, address): (&str, std::net::Ipv4Addr)| Some(address.octets()[3]);
    let mut open = Connections::open(fleet.client(), HTTP_SERVICE, 8, http_timeout());
    let answers = open.probe_servers();
    assert!(answers.contains(&last(RS_1)) && answers.contains(&last(LVS_2)), "{answers:?}");

    publish(&[stays]);
    fleet.wait_for_status("it gets no new connections", Duration::from_secs(30), |status| {
        let servers = status.services.iter().flat_map(|service| &service.real_servers);
        servers.filter(|server| server.address == goes).any(|server| server.weight == 0)
    });
    // Three times as long as it takes one that nobody uses.
    pace::assert_no_fault_for("open connections go on", Duration::from_secs(12), || {
        let now = open.probe_servers();
        (now != answers).then(|| format!("{now:?} instead of {answers:?}"))
    });
    let new = Connections::open(fleet.client(), HTTP_SERVICE, 8, http_timeout()).probe_servers();
    assert_eq!(new, vec![last(LVS_2); 8], "new connections go elsewhere");
    drop(open);
    let _one = serving(1);
}
