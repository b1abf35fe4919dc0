//! Real servers that omit their port.

use super::*;
use crate::model::PoolSource;

/// Returns a document whose real server has no port, behind a service on port 80 and the service `other`.
fn with_second_service(other: Value, changes: &[(&str, Value)]) -> Value {
    let mut tree = minimal_tree();
    set_path(&mut tree, "pools.0.real_servers.0.port", None);
    set_path(&mut tree, "services.1", Some(other));
    for (path, value) in changes {
        set_path(&mut tree, path, Some(value.clone()));
    }
    tree
}

fn https() -> Value {
    tree!({ name: "tls", vip: "web", port: 443, pool: "web" })
}

fn first_port(tree: &Value, pool: usize) -> u16 {
    let document = decode(tree).unwrap();
    assert_eq!(decode(&encode(&document)).unwrap(), document);
    let PoolSource::Listed(listed) = &document.pools[pool].source else { panic!("not listed") };
    listed[0].port
}

#[test]
fn omitted_port_is_that_of_the_services_unless_they_differ() {
    let udp = || tree!({ name: "udp", vip: "web", protocol: "udp", port: 80, pool: "web" });
    let marked = || tree!({ name: "marked", vip: "web", fwmark: 7, pool: "web" });
    assert_eq!(first_port(&with_second_service(udp(), &[]), 0), 80);
    assert_eq!(first_port(&with_second_service(https(), &[]), 0), 0);
    assert_eq!(first_port(&with_second_service(marked(), &[]), 0), 0);
    let only_marked = [("services", Value::List(vec![marked()]))];
    assert_eq!(first_port(&with_second_service(udp(), &only_marked), 0), 0);

    let sorry = [
        ("pools.0.sorry", tree!("spare")),
        ("pools.1", tree!({ name: "spare", real_servers: [{ address: "10.0.0.9" }] })),
    ];
    assert_eq!(first_port(&with_second_service(udp(), &sorry), 1), 80);
    assert_eq!(first_port(&with_second_service(https(), &sorry), 1), 0);
}

#[test]
fn check_of_a_pool_for_several_ports_names_its_port() {
    let faults = |check| fault_lines(&with_second_service(https(), &[("pools.0.check", check)]));
    assert_snapshot!(faults(tree!({ kind: "tcp" })), @"pools[0].check.port: is missing: real_servers[0] has no port of its own; set the port to probe");
    assert_eq!(faults(tree!({ kind: "tcp", port: 80 })), "");
    assert_eq!(faults(tree!({ kind: "ping" })), "");
}

#[test]
fn server_is_not_listed_both_with_and_without_the_port_of_a_service() {
    let second =
        ("pools.0.real_servers.1", tree!({ address: "10.0.0.3", port: 80, forwarding: "nat" }));
    assert_snapshot!(fault_lines(&with_second_service(https(), &[second])), @"pools[0].real_servers[0].port: 0 stands for 10.0.0.3:80 in service `web`, which the pool also lists; remove one of the two");
}
