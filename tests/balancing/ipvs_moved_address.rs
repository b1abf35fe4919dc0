//! `docs/migrate.md`: a routed VIP group without a routing daemon serves an address that another program moves.

use std::time::Duration;

use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Fleet, Lab, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn connections_survive_when_another_program_moves_the_address() {
    Lab::require_ipvs();
    let fleet = Fleet::start_on(
        reference_lab(),
        &Options { dedicated_directors: true, ..Options::default() },
    );
    start_tcp_echo(fleet.lab.node(RS_1.0), 80);
    let change_address =
        |name, verb| fleet.lab.run_on(name, &format!("ip address {verb} {VIP}/24 dev eth0"));
    change_address(LVS_1.0, "add");
    let document = format!(
        "fleet: {{ name: lab }}
vips: [{{ name: web, addresses: [{VIP}], attach: routed }}]
pools: [{{ name: web, check: {{ kind: tcp }}, real_servers: [{{ address: {}, port: 80 }}] }}]
services: [{{ name: web, vip: web, port: 80, pool: web }}]",
        RS_1.1
    );
    let _applied = fleet.ctl.apply(&document, &["--wait", "applied"]).expect_success();
    fleet.wait_for_status("the server is ready", TIMEOUT, |it| it.services[0].ready == 1);
    fleet.wait_until_converged();
    let (mut connections, servers) = eventually("clients are served", TIMEOUT, || {
        let mut connections = Connections::open(fleet.client(), HTTP_SERVICE, 5, http_timeout());
        let servers = connections.probe_servers();
        servers.iter().all(Option::is_some).then_some((connections, servers))
    });

    change_address(LVS_1.0, "del");
    change_address(LVS_2.0, "add");
    fleet.lab.run_on(CLIENT.0, "ip neighbour flush dev eth0");
    assert_eq!(connections.count_survivors(&servers), 5);
    assert_eq!(fleet.nodes_with_vip(), [LVS_2.0], "the agents leave the address alone");
    eventually("the fleet is healthy", TIMEOUT, || {
        (fleet.ctl.run(&["status"]).code == 0).then_some(())
    });
}
