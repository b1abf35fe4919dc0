//! Service discovery. The same tests run for every kind of source, against its real implementation.

mod bridging;
mod consul;
mod healed_split;
mod pair;
mod registries;

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_tests::concurrency::Limit;
use lvsmesh_tests::document::{CLIENT, Document};
use lvsmesh_tests::peers::{Consul, NameServer};
use lvsmesh_tests::{Fleet, eventually, timing};

use registries::{
    ConsulSource, Dns, EtcdSource, File, Http, KubernetesSource, NacosSource, Push, Registry,
};

/// Returns a document whose only pool is discovered from `source`, which is one line of YAML.
fn document_with_discovery(source: &str) -> Document {
    let check = if source.contains("check:") { "" } else { "\n    check: none" };
    let pools_and_services = format!(
        "pools:\n  - name: web\n    discovery: {source}{check}\nservices:\n  - {{ name: web, vip: web, port: 80, protocol: tcp, pool: web }}\n"
    );
    Document { pools_and_services, ..Document::vip_only() }
}

/// Returns the weight of each real server of the only service, from the status.
fn real_servers(fleet: &Fleet) -> BTreeMap<String, u32> {
    let status = fleet.ctl.status().unwrap_or_default();
    let all = status.services.iter().flat_map(|service| &service.real_servers);
    all.map(|server| (server.address.clone(), server.weight)).collect()
}

fn weight_map(expected: &[(&str, u32)]) -> BTreeMap<String, u32> {
    expected.iter().map(|&(address, weight)| (address.to_owned(), weight)).collect()
}

fn wait_for_real_servers(fleet: &Fleet, description: &str, expected: &[(&str, u32)]) {
    let expected = weight_map(expected);
    eventually(&format!("{description}: {expected:?}"), Duration::from_secs(20), || {
        (real_servers(fleet) == expected).then_some(())
    });
}

/// Waits until the pool is stale for a reason other than `previous_reason`, and asserts that it keeps its real servers.
/// Returns the new reason.
fn assert_stale_pool_is_kept(
    fleet: &Fleet,
    description: &str,
    expected: &[(&str, u32)],
    previous_reason: &str,
) -> String {
    let status = fleet.wait_for_status(
        &format!("{description} is reported"),
        Duration::from_secs(20),
        |status| {
            let is_new = |reason: &str| !reason.is_empty() && reason != previous_reason;
            status.pools.iter().any(|pool| pool.state == "stale" && is_new(&pool.reason))
        },
    );
    timing::log_line(&format!("{description}: {:?}", status.pools));
    let expected = weight_map(expected);
    timing::assert_no_fault_for(description, Duration::from_millis(2500), || {
        let found = real_servers(fleet);
        (found != expected).then(|| format!("{found:?} instead of {expected:?}"))
    });
    status.pools.into_iter().map(|pool| pool.reason).collect()
}

const RS_1: &str = "192.168.3.3:80";
const LVS_2: &str = "192.168.3.102:80";

/// Drops the packets of the agents' watches, as if the member behind them had hung.
///
/// The registry's own clients are exempt, because they can get the same source port as an agent.
fn hang_open_connections(fleet: &Fleet) {
    let registry = CLIENT.1;
    let list = format!(
        "ss -Htn state established 'not dst {registry} and not dst 127.0.0.1 and not dport = :7400'"
    );
    fleet.lab.run_on(
        CLIENT.0,
        &format!(
            "for _ in $(seq 100); do sleep 0.2; ports=$({list} | sed 's/.*://' | paste -sd,); \
         [ -z \"$ports\" ] || break; done; echo \"table ip lab {{ chain out {{ \
         type filter hook output priority 0; oif != lo tcp dport {{ $ports }} drop; }}; }}\" | nft -f -"
        ),
    );
}

fn assert_pool_follows<R: Registry>() {
    let fleet = Fleet::start();
    let mut registry = R::start(&fleet);
    registry.publish(&[(RS_1, 3)]);
    fleet.apply(&document_with_discovery(&format!("{{ {} }}", registry.source())));
    wait_for_real_servers(&fleet, "the first set", &[(RS_1, 3)]);
    registry.publish(&[(RS_1, 3), (LVS_2, 3)]);
    wait_for_real_servers(&fleet, "one more", &[(RS_1, 3), (LVS_2, 3)]);
    if R::IS_WATCHED {
        hang_open_connections(&fleet);
    }
    registry.publish(&[(RS_1, 5), (LVS_2, 3)]);
    wait_for_real_servers(&fleet, "another weight", &[(RS_1, 5), (LVS_2, 3)]);
    registry.publish(&[(LVS_2, 3)]);
    wait_for_real_servers(&fleet, "one less", &[(LVS_2, 3)]);

    registry.publish(&[]);
    let empty_reason = assert_stale_pool_is_kept(&fleet, "an empty answer", &[(LVS_2, 3)], "");
    registry.publish_invalid();
    let invalid_reason = assert_stale_pool_is_kept(
        &fleet,
        "an answer that means nothing",
        &[(LVS_2, 3)],
        &empty_reason,
    );
    registry.crash();
    assert_stale_pool_is_kept(&fleet, "no answer", &[(LVS_2, 3)], &invalid_reason);

    registry.resume(&fleet);
    registry.publish(&[(RS_1, 3)]);
    wait_for_real_servers(&fleet, "a good answer again", &[(RS_1, 3)]);
}

#[test]
fn a_pool_follows_a_file() {
    assert_pool_follows::<File>();
}

#[test]
fn a_new_permission_takes_effect_without_a_change_in_consul() {
    let fleet = Fleet::start();
    let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "consul");
    let mut consul = Consul::start(&fleet.lab, fleet.client(), &certificate);
    consul.set_instances(&[(RS_1, 3)]);
    let source = format!("{{ consul: {{ service: web, url: 'http://{}:8500' }} }}", CLIENT.1);
    fleet.apply(&document_with_discovery(&source));
    fleet.wait_for_status("the hint", Duration::from_secs(20), |status| {
        status.pools.iter().any(|pool| pool.reason.contains("node:read"))
    });
    consul.allow_anonymous_reads();
    wait_for_real_servers(&fleet, "the instance is visible", &[(RS_1, 3)]);
}

#[test]
fn a_pool_follows_dns() {
    assert_pool_follows::<Dns>();
}

#[test]
fn a_pool_follows_an_http_source() {
    assert_pool_follows::<Http>();
}

#[test]
fn a_pool_follows_consul() {
    assert_pool_follows::<ConsulSource>();
}

#[test]
fn a_pool_follows_etcd() {
    assert_pool_follows::<EtcdSource>();
}

#[test]
fn a_pool_follows_kubernetes() {
    assert_pool_follows::<KubernetesSource>();
}

#[test]
fn a_pool_follows_nacos() {
    assert_pool_follows::<NacosSource>();
}

#[test]
fn a_pool_follows_a_push_client() {
    assert_pool_follows::<Push>();
}

/// Publishes `server_count` real servers, and replaces one of them ten times a second.
fn assert_pool_follows_churn<R: Registry>(server_count: u32) {
    const CHANGES: u32 = 100;
    // One of these tests keeps two CPUs busy. Several at once make the requests of other tests time out.
    static ONE_AT_A_TIME: Limit = Limit::new(1);
    let _permit = ONE_AT_A_TIME.acquire();
    let fleet = Fleet::start();
    let mut registry = R::start(&fleet);
    let names: Vec<String> = (0..server_count + CHANGES)
        .map(|n| format!("10.0.{}.{}:80", n / 250, n % 250 + 1))
        .collect();
    let servers_from = |from: u32| -> Vec<(&str, u32)> {
        let (from, to) = (from as usize, (from + server_count) as usize);
        names[from..to].iter().map(|name| (name.as_str(), 1)).collect()
    };
    registry.publish(&servers_from(0));
    fleet.apply(&document_with_discovery(&format!("{{ {} }}", registry.source())));
    wait_for_real_servers(&fleet, "all of them", &servers_from(0));
    for change in 1..=CHANGES {
        registry.publish(&servers_from(change));
        std::thread::sleep(Duration::from_millis(100));
    }
    wait_for_real_servers(&fleet, "the last change", &servers_from(CHANGES));
}

#[test]
fn large_pool_follows_churn_in_a_file() {
    assert_pool_follows_churn::<File>(5000);
}

#[test]
fn large_pool_follows_churn_in_consul() {
    assert_pool_follows_churn::<ConsulSource>(5000);
}

#[test]
fn large_pool_follows_churn_in_etcd() {
    assert_pool_follows_churn::<EtcdSource>(5000);
}

#[test]
fn large_pool_follows_churn_in_kubernetes() {
    assert_pool_follows_churn::<KubernetesSource>(5000);
}

#[test]
fn large_pool_follows_churn_in_nacos() {
    assert_pool_follows_churn::<NacosSource>(5000);
}

#[test]
fn large_pool_follows_churn_in_an_http_source() {
    assert_pool_follows_churn::<Http>(5000);
}

/// BIND accepts at most 100 records of one name and type, and 5000 would not fit into a DNS message.
#[test]
fn large_pool_follows_churn_in_dns() {
    assert_pool_follows_churn::<Dns>(100);
}

#[test]
fn large_pool_follows_churn_from_a_push_client() {
    assert_pool_follows_churn::<Push>(5000);
}

#[test]
fn a_pool_follows_dns_a_records() {
    let fleet = Fleet::start();
    let mut server = NameServer::start(&fleet.lab, fleet.client(), "web IN A 192.168.3.3");
    let source = format!(
        "{{ dns: {{ name: web.lab.test, record: a, port: 80, weight: 3, servers: [\"{}:53\"], interval: 500ms }} }}",
        CLIENT.1
    );
    fleet.apply(&document_with_discovery(&source));
    wait_for_real_servers(&fleet, "the first set", &[(RS_1, 3)]);
    server.publish("web IN A 192.168.3.3\nweb IN A 192.168.3.102");
    wait_for_real_servers(&fleet, "one more", &[(RS_1, 3), (LVS_2, 3)]);
    server.publish("web IN A 192.168.3.102");
    wait_for_real_servers(&fleet, "one less", &[(LVS_2, 3)]);
}
