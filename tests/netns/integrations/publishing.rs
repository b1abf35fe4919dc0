//! Services that others find. One suite has every kind of registry, asked by its own tools.

mod registries;

use std::time::Duration;

use lvsmesh_tests::document::{Document, VIP};
use lvsmesh_tests::{Fleet, eventually, pace};

use registries::{Catalogue, Keys, Registry, Zone};

/// Longer than the registry remembers a fleet that says nothing.
const TTL: Duration = Duration::from_secs(10);

/// Those services, by name and port with the weight of the only real server; published at `registry`, YAML of one line, if there is one.
fn document(services: &[(&str, u16, u32)], registry: Option<&str>) -> Document {
    let (mut pools, mut list) = ("pools:\n".to_owned(), "services:\n".to_owned());
    for (name, port, weight) in services {
        let server = format!("{{ address: 10.0.0.1, port: {port}, weight: {weight} }}");
        pools += &format!("  - {{ name: {name}, real_servers: [{server}] }}\n");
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

/// Whether a service is found where it should be, or nowhere.
fn wrong<R: Registry>(
    registry: &R,
    (name, port, _): (&str, u16, u32),
    is_there: bool,
) -> Option<String> {
    let found = registry.find(name);
    let expected = is_there.then(|| format!("{VIP}:{port}"));
    (found != expected.iter().cloned().collect::<Vec<_>>())
        .then(|| format!("{name} is at {found:?}, and not at {expected:?}"))
}

fn becomes<R: Registry>(registry: &R, why: &str, service: (&str, u16, u32), is_there: bool) {
    let (name, _, _) = service;
    let what = format!("{why}: {name} is {}", if is_there { "found" } else { "gone" });
    eventually(&what, Duration::from_secs(40), || {
        wrong(registry, service, is_there).is_none().then_some(())
    });
}

fn others_find<R: Registry>() {
    let mut fleet = Fleet::start();
    let mut registry = R::start(&fleet);
    let target = registry.target();
    registry.put_other();
    fleet.apply(&document(&[WEB], Some(&target)));
    becomes(&registry, "published", WEB, true);

    // Nobody misses it while another leader takes over, and that one goes on with it.
    let leader = fleet
        .wait_for_status("there is a leader", Duration::from_secs(20), |it| !it.leader.is_empty());
    fleet.kill(&leader.leader);
    let lasts = TTL + Duration::from_secs(4);
    pace::assert_no_fault_for("after the leader's end", lasts, || wrong(&registry, WEB, true));
    fleet.apply(&document(&[WEB, MAIL], Some(&target)));
    becomes(&registry, "by another leader", MAIL, true);
    fleet.agent_mut(&leader.leader).start();

    fleet.apply(&document(&[WEB, (MAIL.0, MAIL.1, 0)], Some(&target)));
    if R::FORGETS {
        becomes(&registry, "nobody would answer", MAIL, false);
    } else {
        pace::assert_no_fault_for("a name keeps its last address", TTL / 2, || {
            wrong(&registry, MAIL, true)
        });
    }

    registry.crash();
    fleet.wait_for_status("the registry's end is reported", Duration::from_secs(40), |status| {
        status.all_warnings().contains("`fleet.publish`: cannot publish all services")
    });
    fleet.apply(&document(&[WEB, MAIL], Some(&target)));
    registry.resume(&fleet);
    becomes(&registry, "the registry is back", WEB, true);
    becomes(&registry, "the registry is back", MAIL, true);

    let _said = fleet.ctl.run(&["service", "remove", "web"]).expect_success();
    becomes(&registry, "deleted", WEB, false);
    assert_eq!(wrong(&registry, MAIL, true), None, "the other one stays");
    fleet.apply(&document(&[WEB], None));
    becomes(&registry, "published no more", MAIL, false);

    if R::FORGETS {
        fleet.apply(&document(&[WEB], Some(&target)));
        becomes(&registry, "published again", WEB, true);
        for name in fleet.node_names() {
            fleet.kill(&name);
        }
        becomes(&registry, "the fleet has ended", WEB, false);
    }
    assert!(registry.has_other(), "what is not the fleet's stays");
}

#[test]
fn ipvs_others_find_services_by_consuls_dns() {
    lvsmesh_tests::Lab::require_ipvs();
    others_find::<Catalogue>();
}

#[test]
fn others_find_services_in_a_zone() {
    others_find::<Zone>();
}

#[test]
fn ipvs_others_find_services_in_etcd() {
    lvsmesh_tests::Lab::require_ipvs();
    others_find::<Keys>();
}

#[test]
fn consul_is_told_that_a_service_is_down_while_nobody_can_serve_its_vip() {
    let fleet = Fleet::start();
    let registry = Catalogue::start(&fleet);
    let document = document(&[WEB], Some(&registry.target())).to_yaml().replace("eth0", "eth9");
    let _applied = fleet.ctl.apply(&document, &[]).expect_success();
    eventually("its check is critical", Duration::from_secs(60), || {
        let checks = registry.checks("web");
        (checks.contains("critical") && registry.find("web").is_empty()).then_some(())
    });
    pace::assert_no_fault_for("and stays so", TTL / 2, || wrong(&registry, WEB, false));
}

#[test]
fn a_record_that_was_in_the_zone_before_stays_when_publishing_ends() {
    let fleet = Fleet::start();
    let zone = Zone::with(&fleet, &format!("web IN A {VIP}\n_web._tcp IN SRV 0 1 80 web"));
    fleet.apply(&document(&[WEB, MAIL], Some(&zone.target())));
    becomes(&zone, "published", MAIL, true);
    fleet.apply(&document(&[WEB, MAIL], None));
    becomes(&zone, "published no more", MAIL, false);
    pace::assert_no_fault_for("the zone's own records stay", TTL / 2, || wrong(&zone, WEB, true));
}
