//! The cases for documents and input files.

use lvsmesh_common::text::{self, Text};
use lvsmesh_tests::document::{Document, FLEET, group_address};
use prost::Message as _;

use crate::meter::Meter;
use crate::{fill, server_address};

/// Returns a document with one VIP group and these top-level keys.
pub(crate) fn with_vip(pools_and_services: String) -> String {
    Document { pools_and_services, ..Document::vip_only() }.to_yaml()
}

fn server(number: usize) -> String {
    format!("{{ address: {}, port: 80 }}", server_address(number))
}

/// Returns a pool with the real servers of these numbers, as an item of `pools`.
pub(crate) fn pool(name: &str, numbers: std::ops::Range<usize>) -> String {
    let servers: String = numbers.map(|number| format!("  - {}\n", server(number))).collect();
    format!("- name: {name}\n  check: none\n  real_servers:\n{servers}")
}

/// Applies a document, and reads it and the status back.
fn apply_and_read(meter: &mut Meter, document: &str) {
    meter.start_fleet();
    meter.start();
    meter.apply(document);
    let _document = meter.ctl(&["get"]).expect_success();
    let status = meter.ctl(&["status"]);
    // Without IPVS, the status reports problems.
    assert!(!status.out.is_empty(), "{}", status.err);
}

/// Until every set has a holder.
pub(crate) fn failover_sets(meter: &mut Meter, count: usize) {
    let numbers = 1..=u8::try_from(count).expect("each set has a VRID");
    let group = |number: u8| {
        let address = group_address(number);
        let keys = format!("interface: eth0, attach: responder, vrrp: {{ vrid: {number} }}");
        let set = if number == 1 { "default".to_owned() } else { format!("s{number}") };
        format!("- {{ name: g{number}, addresses: [{address}], failover_set: {set}, {keys} }}\n")
    };
    let groups: String = numbers.map(group).collect();
    apply_and_read(meter, &format!("fleet: {{ name: {FLEET}, no_quorum: auto }}\nvips:\n{groups}"));
    meter.fleet().wait_for_status("every set has a holder", |status| {
        status.vips.iter().filter(|vip| !vip.holder.is_empty()).count() == count
    });
}

pub(crate) fn routed_addresses(meter: &mut Meter, count: usize) {
    let addresses = (0..count).map(server_address).collect::<Vec<_>>().join(", ");
    let group = format!("{{ name: web, addresses: [{addresses}], attach: routed }}");
    apply_and_read(meter, &format!("fleet: {{ name: {FLEET} }}\nvips: [{group}]"));
}

/// Returns a document of services that each have a pool of ten real servers.
fn service_document(count: usize) -> String {
    let port = |number| 20_000 + number;
    let pool = |number| {
        let pool = pool(&format!("s{number:05}"), 10 * number..10 * (number + 1));
        pool.replace("port: 80", &format!("port: {}", port(number)))
    };
    let service = |number| {
        format!(
            "- {{ name: s{number:05}, vip: web, port: {}, scheduler: wlc, pool: s{number:05} }}\n",
            port(number)
        )
    };
    let pools: String = (0..count).map(pool).collect();
    let services: String = (0..count).map(service).collect();
    with_vip(format!("pools:\n{pools}services:\n{services}"))
}

fn size_as_sent(document: String) -> usize {
    let text = Text::decode(document.into_bytes()).expect("it is UTF-8");
    let tree = text::yaml(&text).expect("it is YAML");
    let document = lvsmesh_core::document::decode(&tree).expect("it is valid");
    lvsmesh_proto::v1::Document::from(&document).encoded_len()
}

pub(crate) fn services(meter: &mut Meter, bytes: usize) {
    let bytes_per_service = size_as_sent(service_document(100)).div_ceil(100);
    apply_and_read(meter, &service_document(bytes / bytes_per_service));
}

pub(crate) fn listed_servers(meter: &mut Meter, count: usize) {
    apply_and_read(meter, &with_vip(format!("pools:\n{}", pool("web", 0..count))));
}

pub(crate) fn pools(meter: &mut Meter, count: usize) {
    let pools: String = (0..count).map(|it| pool(&format!("p{it}"), it..it + 1)).collect();
    apply_and_read(meter, &with_vip(format!("pools:\n{pools}")));
}

/// Lints a document, which may be valid in all but its size as sent.
fn lint(meter: &mut Meter, document: &str) {
    let file = meter.write("document.yaml", document);
    meter.start();
    let run = meter.ctl(&["lint", "-f", &file]);
    assert!(run.code == 0 || run.err.contains("agents accept up to"), "{}", run.err);
}

/// A file that is full of real servers.
pub(crate) fn input_file(meter: &mut Meter, bytes: usize) {
    let pool = |number| pool(&format!("p{number:05}"), 1000 * number..1000 * (number + 1));
    lint(meter, &fill(bytes, &with_vip("pools:\n@".into()), "", pool).0);
}

/// Pools that share a list of real servers.
pub(crate) fn alias_values(meter: &mut Meter, count: usize) {
    // The start and the end of a list or a map count as values, and so do keys.
    let values_per_alias = 2 + 333 * 6;
    let servers = (0..333).map(server).collect::<Vec<_>>().join(", ");
    let alias = |number| format!("- {{ name: p{number}, check: none, real_servers: *all }}\n");
    let aliases: String = (0..count / values_per_alias).map(alias).collect();
    let first = format!("- {{ name: first, real_servers: &all [{servers}] }}\n");
    lint(meter, &with_vip(format!("pools:\n{first}{aliases}")));
}

/// Pools that share a health check with long headers.
pub(crate) fn alias_text(meter: &mut Meter, bytes: usize) {
    let headers = format!("{{ name: a, value: {} }}, ", "x".repeat(1000)).repeat(16);
    let check = format!("{{ kind: http, headers: [{headers}] }}");
    let pool = |number, check: &str| {
        format!("- {{ name: p{number}, real_servers: [{}], check: {check} }}\n", server(0))
    };
    let first = pool(0, &format!("&check {check}"));
    let aliases: String = (1..=bytes / check.len()).map(|it| pool(it, "*check")).collect();
    lint(meter, &with_vip(format!("pools:\n{first}{aliases}")));
}
