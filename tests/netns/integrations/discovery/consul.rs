//! Consul's duplicates, its maintenance mode, and the answers that its DNS server truncates without the TC flag.

use std::time::Duration;

use lvsmesh_tests::document::CLIENT;
use lvsmesh_tests::peers::Consul;
use lvsmesh_tests::{Fleet, eventually, timing};
use serde_json::json;

use super::{document_with_discovery, real_servers, wait_for_real_servers, weight_map};

const TIMEOUT: Duration = Duration::from_secs(30);

fn start_consul(fleet: &Fleet) -> Consul {
    let certificate = fleet.ca.issue_node(&fleet.lab.directory(CLIENT.0), "consul");
    let consul = Consul::start(&fleet.lab, fleet.client(), &certificate);
    consul.allow_anonymous_reads();
    consul
}

#[test]
fn rebuilt_machine_serves_and_maintenance_drains_in_consul() {
    const SERVER: &str = "10.0.0.1:80";
    let fleet = Fleet::start();
    let mut consul = start_consul(&fleet);
    let dead_node = json!({
        "Node": "a-dead-node",
        "Address": "10.0.0.1",
        "Service": { "Service": "web", "Port": 80 },
        "Check": { "Name": "alive", "Status": "critical" },
    });
    consul.put("/v1/catalog/register", &dead_node.to_string());
    let source = format!("{{ consul: {{ service: web, url: 'http://{}:8500' }} }}", CLIENT.1);
    fleet.apply(&document_with_discovery(&source));
    let wait_for = |state: &str, weight| {
        eventually(state, TIMEOUT, || {
            fleet.ctl.run(&["pool", "list", "web"]).out.contains(state).then_some(())
        });
        wait_for_real_servers(&fleet, state, &[(SERVER, weight)]);
    };
    wait_for("down", 1);
    consul.set_instances(&[(SERVER, 3)]);
    wait_for("unchecked", 3);
    for switch in ["maintenance".to_owned(), format!("service/maintenance/{SERVER}")] {
        consul.put(&format!("/v1/agent/{switch}?enable=true"), "");
        wait_for("maintenance mode", 0);
        consul.put(&format!("/v1/agent/{switch}?enable=false"), "");
        wait_for("unchecked", 3);
    }
}

#[test]
fn pool_keeps_its_servers_while_only_udp_reaches_consul() {
    let fleet = Fleet::start();
    let mut consul = start_consul(&fleet);
    // About 68 of them fit into a datagram.
    let addresses = Vec::from_iter((1..=80).map(|host| format!("10.0.0.{host}:80")));
    let servers = Vec::from_iter(addresses.iter().map(|address| (address.as_str(), 1)));
    consul.set_instances(&servers);
    fleet.apply(&document_with_discovery(&format!(
        "{{ dns: {{ name: web.service.consul, record: srv, servers: ['{}:8600'], interval: 1s }} }}",
        CLIENT.1
    )));
    wait_for_real_servers(&fleet, "all of them", &servers);

    let rule = "chain in { type filter hook input priority 0; tcp dport 8600 drop; }";
    fleet.lab.run_on(CLIENT.0, &format!("echo 'table ip lab {{ {rule}; }}' | nft -f -"));
    fleet.wait_for_status("the warning", TIMEOUT, |it| it.all_warnings().contains("truncated"));
    timing::assert_no_fault_for("no server is drained", Duration::from_secs(4), || {
        let found = real_servers(&fleet);
        (found != weight_map(&servers)).then(|| format!("{found:?}"))
    });

    fleet.lab.run_on(CLIENT.0, "nft delete table ip lab");
    fleet.wait_for_status("TCP again", TIMEOUT, |it| !it.all_warnings().contains("truncated"));
    consul.set_instances(&servers[1..]);
    wait_for_real_servers(&fleet, "one less", &servers[1..]);
}
