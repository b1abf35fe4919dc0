//! For random pairs of documents, each kernel gets the operations that the plan printed, and the connections break that it counted.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::reference::http_timeout;
use lvsmesh_tests::{Fleet, Lab, pace};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::Value;

const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));
const PORTS: [u16; 2] = [80, 81];
const DOCUMENTS: usize = 12;

/// A document, with the ports that it serves.
fn documents() -> impl Strategy<Value = (Document, Vec<u16>)> {
    let service =
        || (subsequence(vec![RS_1.1, RS_2.1], 1..=2), 1..3_u32, select(vec!["rr", "wlc"]));
    (subsequence(PORTS.to_vec(), 1..=2), [service(), service()]).prop_map(|(ports, settings)| {
        let (mut pools, mut services) = ("pools:\n".to_owned(), "services:\n".to_owned());
        for (port, (servers, weight, scheduler)) in ports.iter().zip(settings) {
            let server = |at: &Ipv4Addr| format!("{{ address: {at}, port: {port}, weight: {weight} }}");
            let servers: Vec<String> = servers.iter().map(server).collect();
            pools += &format!("  - {{ name: p{port}, real_servers: [{}] }}\n", servers.join(", "));
            services += &format!("  - {{ name: s{port}, vip: web, port: {port}, scheduler: {scheduler}, pool: p{port} }}\n");
        }
        // The kernel forgets connections that are cut, so that they do not count again.
        let extra_fleet_keys = ", ipvs: { sysctls: { profile: recommended } }".to_owned();
        (Document { extra_fleet_keys, pools_and_services: pools + &services, ..Document::vip_only() }, ports)
    })
}

/// All that an agent has done to its kernel, by its log.
fn performed(fleet: &Fleet, node: &Value) -> Vec<String> {
    let log = fleet.agent(node["node"].as_str().expect("it has a name")).read_log();
    let action = |line: &str| {
        Some(line.split_once("performed action=")?.1.split_once(" reason=")?.0.to_owned())
    };
    log.lines().filter_map(action).collect()
}

#[test]
fn operations_and_cut_connections_are_those_of_the_plan() {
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
    let mut draw = || documents().new_tree(&mut runner).expect("nothing is filtered").current();
    let apply = |document: &Document| {
        fleet.ctl.apply(&document.to_yaml(), &["--wait", "ready"]).expect_success()
    };
    let (first, mut ports) = draw();
    apply(&first);
    fleet.wait_until_held_by(LVS_1.0);

    let mut all_cut = 0;
    for _ in 1..DOCUMENTS {
        let open =
            |port: &u16| Connections::open(fleet.client(), (VIP, *port).into(), 3, http_timeout());
        let mut open: Vec<Connections> = ports.iter().map(open).collect();
        let mut broken = || {
            open.iter_mut().flat_map(Connections::probe_servers).filter(Option::is_none).count()
                as u64
        };
        assert_eq!(broken(), 0);

        let (next, next_ports) = draw();
        let file = fleet.ctl.directory.join("next.yaml");
        std::fs::write(&file, next.to_yaml()).unwrap();
        let plan = fleet.ctl.run(&["plan", "-f", file.to_str().unwrap(), "-o", "json"]).out;
        let plan: Value = serde_json::from_str(&plan).expect("-o json is JSON");
        let nodes = plan["nodes"].as_array().cloned().unwrap_or_default();
        let before: Vec<usize> = nodes.iter().map(|node| performed(&fleet, node).len()).collect();
        apply(&next);

        for (node, before) in nodes.iter().zip(before) {
            let operations = node["operations"].as_array().into_iter().flatten();
            let mut foretold: Vec<&str> = operations.filter_map(|it| it["what"].as_str()).collect();
            pace::poll_until(Duration::from_secs(3), || {
                (performed(&fleet, node).len() >= before + foretold.len()).then_some(())
            });
            let mut done = performed(&fleet, node).split_off(before);
            // Real servers become ready in any order.
            foretold.sort_unstable();
            done.sort_unstable();
            assert_eq!(done, foretold, "{}: {}", node["node"], next.pools_and_services);
        }
        let counted: u64 = nodes.iter().filter_map(|node| node["connections_cut"].as_u64()).sum();
        assert_eq!(broken(), counted, "{plan:#}");
        all_cut += counted;
        ports = next_ports;
    }
    assert!(all_cut > 0, "no document took anything away");
}
