//! Pools that are found. One suite has every kind of source against its real server.

mod registries;

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document};
use lvsmesh_tests::peers::NameServer;
use lvsmesh_tests::{Fleet, eventually, pace};

use registries::{Catalogue, Dns, File, Http, Instances, Keys, Push, Registry, Slices};

/// A document whose only pool comes from `source`, YAML of one line.
fn found_by(source: &str) -> Document {
    let pools_and_services = format!(
        "pools:\n  - name: web\n    discovery: {source}\nservices:\n  - {{ name: web, vip: web, port: 80, protocol: tcp, pool: web }}\n"
    );
    Document { pools_and_services, ..Document::vip_only() }
}

/// Real servers of the only service with their weights, as the status has them.
fn real_servers(fleet: &Fleet) -> BTreeMap<String, u32> {
    let status = fleet.ctl.status().unwrap_or_default();
    let all = status.services.iter().flat_map(|service| &service.real_servers);
    all.map(|server| (server.address.clone(), server.weight)).collect()
}

fn weighed(expected: &[(&str, u32)]) -> BTreeMap<String, u32> {
    expected.iter().map(|&(at, weight)| (at.to_owned(), weight)).collect()
}

fn becomes(fleet: &Fleet, what: &str, expected: &[(&str, u32)]) {
    let expected = weighed(expected);
    eventually(&format!("{what}: {expected:?}"), Duration::from_secs(20), || {
        (real_servers(fleet) == expected).then_some(())
    });
}

/// For a while nothing is removed, and the status says what is wrong, which is something else than `before`.
fn keeps(fleet: &Fleet, what: &str, expected: &[(&str, u32)], before: &str) -> String {
    let status =
        fleet.wait_for_status(&format!("{what} is reported"), Duration::from_secs(20), |status| {
            let news = |reason: &str| !reason.is_empty() && reason != before;
            status.pools.iter().any(|pool| pool.state == "stale" && news(&pool.reason))
        });
    pace::log_line(&format!("{what}: {:?}", status.pools));
    let expected = weighed(expected);
    pace::assert_no_fault_for(what, Duration::from_millis(2500), || {
        let found = real_servers(fleet);
        (found != expected).then(|| format!("{found:?} instead of {expected:?}"))
    });
    status.pools.into_iter().map(|pool| pool.reason).collect()
}

const RS_1: &str = "192.168.3.3:80";
const LVS_2: &str = "192.168.3.102:80";

fn follows<R: Registry>() {
    let fleet = Fleet::start();
    let mut registry = R::start(&fleet);
    registry.publish(&[(RS_1, 3)]);
    fleet.apply(&found_by(&format!("{{ {} }}", registry.source())));
    becomes(&fleet, "the first set", &[(RS_1, 3)]);
    registry.publish(&[(RS_1, 3), (LVS_2, 3)]);
    becomes(&fleet, "one more", &[(RS_1, 3), (LVS_2, 3)]);
    registry.publish(&[(RS_1, 5), (LVS_2, 3)]);
    becomes(&fleet, "another weight", &[(RS_1, 5), (LVS_2, 3)]);
    registry.publish(&[(LVS_2, 3)]);
    becomes(&fleet, "one less", &[(LVS_2, 3)]);

    registry.publish(&[]);
    let empty = keeps(&fleet, "an empty answer", &[(LVS_2, 3)], "");
    registry.babble();
    let babble = keeps(&fleet, "an answer that means nothing", &[(LVS_2, 3)], &empty);
    registry.crash();
    keeps(&fleet, "no answer", &[(LVS_2, 3)], &babble);

    registry.resume(&fleet);
    registry.publish(&[(RS_1, 3)]);
    becomes(&fleet, "a good answer again", &[(RS_1, 3)]);
}

#[test]
fn a_pool_follows_a_file() {
    follows::<File>();
}

#[test]
fn a_pool_follows_dns() {
    follows::<Dns>();
}

#[test]
fn a_pool_follows_a_web_page() {
    follows::<Http>();
}

#[test]
fn a_pool_follows_consul() {
    follows::<Catalogue>();
}

#[test]
fn a_pool_follows_etcd() {
    follows::<Keys>();
}

#[test]
fn a_pool_follows_kubernetes() {
    follows::<Slices>();
}

#[test]
fn a_pool_follows_nacos() {
    follows::<Instances>();
}

#[test]
fn a_pool_follows_a_client() {
    follows::<Push>();
}

/// So many real servers, of which one comes and one goes ten times a second.
fn keeps_up<R: Registry>(all: u32) {
    const CHANGES: u32 = 100;
    let fleet = Fleet::start();
    let mut registry = R::start(&fleet);
    let names: Vec<String> =
        (0..all + CHANGES).map(|n| format!("10.0.{}.{}:80", n / 250, n % 250 + 1)).collect();
    let set = |from: u32| -> Vec<(&str, u32)> {
        let (from, to) = (from as usize, (from + all) as usize);
        names[from..to].iter().map(|name| (name.as_str(), 1)).collect()
    };
    registry.publish(&set(0));
    fleet.apply(&found_by(&format!("{{ {} }}", registry.source())));
    becomes(&fleet, "all of them", &set(0));
    for change in 1..=CHANGES {
        registry.publish(&set(change));
        std::thread::sleep(Duration::from_millis(100));
    }
    becomes(&fleet, "the last change", &set(CHANGES));
}

#[test]
fn many_that_change_all_the_time_in_a_file() {
    keeps_up::<File>(5000);
}

#[test]
fn many_that_change_all_the_time_in_consul() {
    keeps_up::<Catalogue>(5000);
}

#[test]
fn many_that_change_all_the_time_in_etcd() {
    keeps_up::<Keys>(5000);
}

#[test]
fn many_that_change_all_the_time_in_kubernetes() {
    keeps_up::<Slices>(5000);
}

#[test]
fn many_that_change_all_the_time_in_nacos() {
    keeps_up::<Instances>(5000);
}

#[test]
fn many_that_change_all_the_time_on_a_web_page() {
    keeps_up::<Http>(5000);
}

/// BIND takes no more than a hundred records of one name and type, and 5000 fit into no DNS message.
#[test]
fn many_that_change_all_the_time_in_dns() {
    keeps_up::<Dns>(100);
}

#[test]
fn many_that_change_all_the_time_from_a_client() {
    keeps_up::<Push>(5000);
}

#[test]
fn a_pool_follows_a_names_addresses() {
    let fleet = Fleet::start();
    let mut server = NameServer::start(&fleet.lab, fleet.client(), "web IN A 192.168.3.3");
    let source = format!(
        "{{ dns: {{ name: web.lab.test, record: a, port: 80, weight: 3, servers: [\"{}:53\"], interval: 500ms }} }}",
        CLIENT.1
    );
    fleet.apply(&found_by(&source));
    becomes(&fleet, "the first set", &[(RS_1, 3)]);
    server.publish("web IN A 192.168.3.3\nweb IN A 192.168.3.102");
    becomes(&fleet, "one more", &[(RS_1, 3), (LVS_2, 3)]);
    server.publish("web IN A 192.168.3.102");
    becomes(&fleet, "one less", &[(LVS_2, 3)]);
}
