use lvsmesh_core::document::faults;
use lvsmesh_core::model::{Pool, RealServer, Service};

use super::drop_invalid_objects::{FaultTarget, parse_fault_target};
use super::*;

fn service_entry(address: &str, port: u16, origin: usize, real_server: &str) -> Entry {
    let real_server = RealServer::new(real_server.parse().unwrap(), port, 1);
    Entry {
        address: Some(address.parse().unwrap()),
        ipv6: address.contains(':'),
        service: Service::new("", "", port, ""),
        pool: Pool::new("", vec![real_server]),
        origin,
        listen: origin,
        real_servers: vec![origin + 1],
        sorry: None,
    }
}

fn assemble_entries(entries: Vec<Entry>) -> (Document, Outcomes, Report) {
    let draft = Draft { fleet: lvsmesh_core::model::Fleet::default(), groups: Vec::new(), entries };
    let names = ImportSettings {
        fleet: "f".into(),
        interface: Some("eth0".into()),
        vrid: Some(255),
        ..Default::default()
    };
    let (mut outcomes, mut report) = (Outcomes::default(), Report::default());
    let document = assemble(draft, &names, &mut outcomes, &mut report);
    (document, outcomes, report)
}

#[test]
fn fault_path_is_parsed_into_its_target() {
    #[rustfmt::skip]
    let cases = [
        ("vips[2].vrrp.vrid",               Some(FaultTarget::Vip(2))),
        ("vips[2].addresses",               Some(FaultTarget::Vip(2))),
        ("vips[2].addresses[1]",            Some(FaultTarget::Address(2, 1))),
        ("pools[0].real_servers[3].port",   Some(FaultTarget::RealServer(0, 3))),
        ("pools[0].real_servers",           Some(FaultTarget::Pool(0))),
        ("pools[0].check.interval",         Some(FaultTarget::Pool(0))),
        ("services[1].port",                Some(FaultTarget::Service(1))),
        ("fleet.name",                      None),
        ("",                                None),
    ];
    for (path, expected) in cases {
        assert_eq!(parse_fault_target(path), expected, "{path}");
    }
}

#[test]
fn too_many_addresses_are_split_into_several_vip_groups() {
    let entries = (1..=285)
        .map(|index| {
            service_entry(&format!("10.0.{}.{}", index / 200, index % 200 + 1), 80, 10, "10.1.0.1")
        })
        .collect();
    let (document, _, report) = assemble_entries(entries);
    assert_eq!(faults(&document), [], "{}", report.text());
    let groups: Vec<_> =
        document.vips.iter().map(|vip| (vip.addresses.len(), vip.vrrp.vrid)).collect();
    assert_eq!(groups, [(255, 255), (30, 1)]);
    assert_eq!((document.services.len(), document.pools.len()), (2, 1));
}

#[test]
fn invalid_objects_are_dropped_and_reported() {
    let good = service_entry("10.0.0.1", 80, 10, "10.1.0.1");
    let loopback = service_entry("127.0.0.1", 80, 20, "10.1.0.1");
    let broadcast = service_entry("10.0.0.1", 81, 30, "255.255.255.255");
    let (document, outcomes, report) = assemble_entries(vec![good, loopback, broadcast]);
    assert_eq!(faults(&document), [], "{}", report.text());
    let addresses: Vec<_> = document.vips.iter().flat_map(|vip| &vip.addresses).collect();
    assert_eq!(addresses, [&IpAddr::from([10, 0, 0, 1])]);
    assert!(document.services.iter().any(|service| service.name == "imported-80"));
    let note_for = |id: usize| outcomes.get(id).map_or_default(|(_, note)| note.to_owned());
    assert!(note_for(20).contains("127.0.0.1 is a loopback address"), "{}", note_for(20));
    assert!(note_for(31).contains("255.255.255.255"), "{}", note_for(31));
    assert_eq!(note_for(10), "");
}

#[test]
fn dropped_address_is_removed_from_its_services() {
    // All in one VIP group. The loopback address shares one service with 10.0.0.2 and has another to itself.
    let entries = vec![
        service_entry("10.0.0.1", 80, 10, "10.1.0.1"),
        service_entry("10.0.0.2", 80, 20, "10.1.0.2"),
        service_entry("127.0.0.1", 80, 30, "10.1.0.2"),
        service_entry("127.0.0.1", 81, 40, "10.1.0.2"),
    ];
    let (document, outcomes, report) = assemble_entries(entries);
    assert_eq!(faults(&document), [], "{}", report.text());
    let address_counts: Vec<_> =
        document.services.iter().map(|it| (&*it.name, it.addresses.len())).collect();
    assert_eq!(address_counts, [("imported-80", 1), ("imported-80-2", 1)]);
    assert!(outcomes.get(40).is_some_and(|(_, note)| note.contains("service skipped")));
    assert_eq!(outcomes.get(20), None);
}
