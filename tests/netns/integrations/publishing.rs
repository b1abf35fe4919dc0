//! Publishing services. The same tests run for every kind of registry, which is queried with its own tools.

mod registries;

use std::time::Duration;

use lvsmesh_tests::document::{Document, VIP};
use lvsmesh_tests::{Fleet, eventually, timing};

use registries::{ConsulRegistry, DnsZone, EtcdRegistry, Registry};

/// The `ttl` of published entries. A registry that expires entries drops them this long after the last refresh.
const TTL: Duration = Duration::from_secs(10);

/// Returns a document with `services`, each given as name, port and the weight of its only real server. They are
/// published to `registry`, one line of YAML, if it is given.
fn document_with_services(services: &[(&str, u16, u32)], registry: Option<&str>) -> Document {
    let (mut pools, mut list) = ("pools:\n".to_owned(), "services:\n".to_owned());
    for (name, port, weight) in services {
        let server = format!("{{ address: 10.0.0.1, port: {port}, weight: {weight} }}");
        pools += &format!("  - {{ name: {name}, check: none, real_servers: [{server}] }}\n");
        list += &format!("  - {{ name: {name}, vip: web, port: {port}, pool: {name} }}\n");
    }
    let publish = registry.map(|registry| format!(", publish: [{{ {registry}, ttl: 10s }}]"));
    Document {
        extra_fleet_keys: publish.unwrap_or_default(),
        pools_and_services: pools + &list,
        ..Document::vip_only()
    }
}

const WEB: (&str, u16, u32) = ("web", 80, 1);
const MAIL: (&str, u16, u32) = ("mail", 25, 1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entry {
    Published,
    Absent,
}

/// Returns an error message unless the registry lists the service at the VIP or not at all, as `entry` requires.
fn lookup_mismatch<R: Registry>(
    registry: &R,
    (name, port, _): (&str, u16, u32),
    entry: Entry,
) -> Option<String> {
    let found = registry.lookup(name);
    let expected = (entry == Entry::Published).then(|| format!("{VIP}:{port}"));
    (found != expected.iter().cloned().collect::<Vec<_>>())
        .then(|| format!("{name} is at {found:?}, and not at {expected:?}"))
}

fn wait_for_registry<R: Registry>(
    registry: &R,
    step: &str,
    service: (&str, u16, u32),
    entry: Entry,
) {
    let (name, _, _) = service;
    let state = if entry == Entry::Published { "found" } else { "gone" };
    let description = format!("{step}: {name} is {state}");
    eventually(&description, Duration::from_secs(40), || {
        lookup_mismatch(registry, service, entry).is_none().then_some(())
    });
}

fn assert_services_are_published<R: Registry>() {
    let mut fleet = Fleet::start();
    let mut registry = R::start(&fleet);
    let target = registry.target();
    registry.add_foreign_entry();
    fleet.apply(&document_with_services(&[WEB], Some(&target)));
    wait_for_registry(&registry, "published", WEB, Entry::Published);

    // The entry survives a leader change, and the new leader continues publishing.
    let leader = fleet
        .wait_for_status("there is a leader", Duration::from_secs(20), |it| !it.leader.is_empty());
    fleet.kill(&leader.leader);
    let longer_than_ttl = TTL + Duration::from_secs(4);
    timing::assert_no_fault_for("after the leader's end", longer_than_ttl, || {
        lookup_mismatch(&registry, WEB, Entry::Published)
    });
    fleet.apply(&document_with_services(&[WEB, MAIL], Some(&target)));
    wait_for_registry(&registry, "by another leader", MAIL, Entry::Published);
    fleet.agent_mut(&leader.leader).start();

    fleet.apply(&document_with_services(&[WEB, (MAIL.0, MAIL.1, 0)], Some(&target)));
    if R::EXPIRES_ENTRIES {
        wait_for_registry(&registry, "nobody would answer", MAIL, Entry::Absent);
    } else {
        timing::assert_no_fault_for("a name keeps its last address", TTL / 2, || {
            lookup_mismatch(&registry, MAIL, Entry::Published)
        });
    }

    registry.crash();
    fleet.wait_for_status("the registry's end is reported", Duration::from_secs(40), |status| {
        status.all_warnings().contains("`fleet.publish`: cannot publish all services")
    });
    fleet.apply(&document_with_services(&[WEB, MAIL], Some(&target)));
    registry.resume(&fleet);
    wait_for_registry(&registry, "the registry is back", WEB, Entry::Published);
    wait_for_registry(&registry, "the registry is back", MAIL, Entry::Published);

    let _output = fleet.ctl.run(&["service", "remove", "web", "--yes"]).expect_success();
    wait_for_registry(&registry, "deleted", WEB, Entry::Absent);
    assert_eq!(lookup_mismatch(&registry, MAIL, Entry::Published), None, "the other one stays");
    fleet.apply(&document_with_services(&[WEB], None));
    wait_for_registry(&registry, "published no more", MAIL, Entry::Absent);

    if R::EXPIRES_ENTRIES {
        fleet.apply(&document_with_services(&[WEB], Some(&target)));
        wait_for_registry(&registry, "published again", WEB, Entry::Published);
        for name in fleet.node_names() {
            fleet.kill(&name);
        }
        wait_for_registry(&registry, "the fleet has ended", WEB, Entry::Absent);
    }
    assert!(registry.has_foreign_entry(), "what is not the fleet's stays");
}

#[test]
fn ipvs_services_are_published_in_consul_dns() {
    lvsmesh_tests::Lab::require_ipvs();
    assert_services_are_published::<ConsulRegistry>();
}

#[test]
fn services_are_published_in_a_dns_zone() {
    assert_services_are_published::<DnsZone>();
}

#[test]
fn ipvs_services_are_published_in_etcd() {
    lvsmesh_tests::Lab::require_ipvs();
    assert_services_are_published::<EtcdRegistry>();
}

#[test]
fn consul_check_is_critical_while_no_director_can_serve_the_vip() {
    let fleet = Fleet::start();
    let registry = ConsulRegistry::start(&fleet);
    let document =
        document_with_services(&[WEB], Some(&registry.target())).to_yaml().replace("eth0", "eth9");
    let _applied = fleet.ctl.apply(&document, &[]).expect_success();
    eventually("its check is critical", Duration::from_secs(60), || {
        let checks = registry.health_checks_json("web");
        (checks.contains("critical") && registry.lookup("web").is_empty()).then_some(())
    });
    timing::assert_no_fault_for("and stays so", TTL / 2, || {
        lookup_mismatch(&registry, WEB, Entry::Absent)
    });
}

#[test]
fn preexisting_dns_record_is_kept_when_publishing_ends() {
    let fleet = Fleet::start();
    let zone =
        DnsZone::with_records(&fleet, &format!("web IN A {VIP}\n_web._tcp IN SRV 0 1 80 web"));
    fleet.apply(&document_with_services(&[WEB, MAIL], Some(&zone.target())));
    wait_for_registry(&zone, "published", MAIL, Entry::Published);
    fleet.apply(&document_with_services(&[WEB, MAIL], None));
    wait_for_registry(&zone, "published no more", MAIL, Entry::Absent);
    timing::assert_no_fault_for("the zone's own records stay", TTL / 2, || {
        lookup_mismatch(&zone, WEB, Entry::Published)
    });
}
