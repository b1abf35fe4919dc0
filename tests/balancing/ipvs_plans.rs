//! For random pairs of documents, the plan predicts exactly each kernel's operations and the number of broken
//! connections. It also predicts whether a service stays up.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::reference::{ReferenceDeployment, http_timeout};
use lvsmesh_tests::{Fleet, Lab, timing};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::Value;

const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));
const PORTS: [u16; 2] = [80, 81];
const DOCUMENT_COUNT: usize = 12;

/// Generates a document and the ports that it serves.
fn document_strategy() -> impl Strategy<Value = (Document, Vec<u16>)> {
    let service =
        || (subsequence(vec![RS_1.1, RS_2.1], 1..=2), 1..3_u32, select(vec!["rr", "wlc"]));
    (subsequence(PORTS.to_vec(), 1..=2), [service(), service()]).prop_map(|(ports, settings)| {
        let (mut pools, mut services) = ("pools:\n".to_owned(), "services:\n".to_owned());
        for (port, (servers, weight, scheduler)) in ports.iter().zip(settings) {
            let server = |address: &Ipv4Addr| format!("{{ address: {address}, port: {port}, weight: {weight} }}");
            let servers: Vec<String> = servers.iter().map(server).collect();
            pools += &format!("  - {{ name: p{port}, check: none, real_servers: [{}] }}\n", servers.join(", "));
            services += &format!("  - {{ name: s{port}, vip: web, port: {port}, scheduler: {scheduler}, pool: p{port} }}\n");
        }
        // With these sysctls the kernel expires broken connections, so they are not counted twice.
        let extra_fleet_keys = ", ipvs: { sysctls: { profile: recommended } }".to_owned();
        (Document { extra_fleet_keys, pools_and_services: pools + &services, ..Document::vip_only() }, ports)
    })
}

/// Returns all kernel operations in the agent's log.
fn logged_operations(fleet: &Fleet, node: &Value) -> Vec<String> {
    let log = fleet.agent(node["node"].as_str().expect("it has a name")).read_log();
    let action = |line: &str| {
        Some(line.split_once("performed action=")?.1.split_once(" reason=")?.0.to_owned())
    };
    log.lines().filter_map(action).collect()
}

/// Waits until the removed real servers have left the kernels, so that this does not count as part of the next change.
fn wait_for_end_of_drains(fleet: &Fleet) {
    let has_weight_0 = |line: &str| {
        line.trim_start().starts_with("->") && line.split_whitespace().nth(3) == Some("0")
    };
    for name in [LVS_1.0, LVS_2.0] {
        timing::eventually("no real server drains", Duration::from_secs(60), || {
            let read = || std::fs::read_to_string("/proc/thread-self/net/ip_vs");
            let table = fleet.lab.node(name).namespace.run_inside(read).ok()?;
            (!table.lines().any(has_weight_0)).then_some(())
        });
    }
    fleet.wait_until_converged();
}

#[test]
fn plan_predicts_kernel_operations_and_broken_connections() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    let fleet = Fleet::start_on(
        lab,
        &Options { dedicated_directors: true, extra_real_servers: &[RS_2.0], ..Options::default() },
    );
    for name in [RS_1.0, RS_2.0] {
        PORTS.into_iter().for_each(|port| start_tcp_echo(fleet.lab.node(name), port));
    }
    let mut runner = TestRunner::deterministic();
    let mut next_document =
        || document_strategy().new_tree(&mut runner).expect("nothing is filtered").current();
    let apply = |document: &Document| {
        fleet.ctl.apply(&document.to_yaml(), &["--wait", "ready"]).expect_success()
    };
    let (first, mut ports) = next_document();
    apply(&first);
    fleet.wait_until_held_by(LVS_1.0);

    let mut total_cut = 0;
    for _ in 1..DOCUMENT_COUNT {
        // Each real server gets a connection, so no drain ends before they are closed.
        let open =
            |port: &u16| Connections::open(fleet.client(), (VIP, *port).into(), 3, http_timeout());
        let mut open: Vec<Connections> = ports.iter().map(open).collect();
        let mut count_broken = || {
            open.iter_mut().flat_map(Connections::probe_servers).filter(Option::is_none).count()
                as u64
        };
        assert_eq!(count_broken(), 0);

        let (next, next_ports) = next_document();
        let file = fleet.ctl.directory.join("next.yaml");
        std::fs::write(&file, next.to_yaml()).unwrap();
        let plan = fleet.ctl.run(&["plan", "-f", file.to_str().unwrap(), "-o", "json"]).out;
        let plan: Value = serde_json::from_str(&plan).expect("-o json is JSON");
        let nodes = plan["nodes"].as_array().cloned().unwrap_or_default();
        let before: Vec<usize> =
            nodes.iter().map(|node| logged_operations(&fleet, node).len()).collect();
        apply(&next);

        for (node, before) in nodes.iter().zip(before) {
            let operations = node["operations"].as_array().into_iter().flatten();
            let mut predicted: Vec<&str> =
                operations.filter_map(|it| it["what"].as_str()).collect();
            timing::poll_until(Duration::from_secs(3), || {
                (logged_operations(&fleet, node).len() >= before + predicted.len()).then_some(())
            });
            let mut performed = logged_operations(&fleet, node).split_off(before);
            // Real servers become ready in any order.
            predicted.sort_unstable();
            performed.sort_unstable();
            assert_eq!(performed, predicted, "{}: {}", node["node"], next.pools_and_services);
        }
        let predicted_cut: u64 =
            nodes.iter().filter_map(|node| node["connections_cut"].as_u64()).sum();
        assert_eq!(count_broken(), predicted_cut, "{plan:#}");
        total_cut += predicted_cut;
        drop(open);
        wait_for_end_of_drains(&fleet);
        ports = next_ports;
    }
    assert!(total_cut > 0, "no document took anything away");
}

#[test]
fn service_stays_up_unless_its_plan_shows_an_outage() {
    let deployment = ReferenceDeployment::start();
    let ctl = &deployment.fleet.ctl;
    let base = Document::reference("0s").to_yaml();
    let changes = [
        ("scheduler: wlc", "scheduler: rr", false),
        ("192.168.3.102, port: 80, weight: 3", "192.168.3.102, port: 80, weight: 0", false),
        ("weight: 3", "weight: 0", true),
        ("protocol: tcp", "protocol: udp", true),
    ];
    for (old, new, is_outage) in changes {
        let _restored = ctl.apply(&base, &["--wait", "ready"]).expect_success();
        deployment.wait_until_serving();
        let changed = base.replace(old, new);
        let check = ctl.apply(&changed, &["--refuse-outage", "--dry-run"]);
        assert_eq!(check.code, if is_outage { 1 } else { 3 }, "{new}: {check:?}");

        let client = deployment.start_client();
        let _applied = ctl.apply(&changed, &["--wait"]).expect_success();
        // One request may have been under way.
        let first_after = client.requests().len() + 1;
        let requests = timing::eventually("three more requests", Duration::from_secs(60), || {
            Some(client.requests()).filter(|it| it.len() >= first_after + 3)
        });
        let judged = if is_outage { &requests[first_after..] } else { &requests[..] };
        assert!(judged.iter().all(|it| it.result.is_err() == is_outage), "{new}: {requests:#?}");
    }
}
