//! An SNMP walk of the imported reference pair gives keepalived's values, before and after a failover.

use std::net::TcpStream;
use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::snmp::{BACKUP, MASTER, Pair, STATE, VERSION};
use lvsmesh_tests::{Lab, eventually};

/// What the reference lacks: a sorry server, limits, a quorum, NAT, and a firewall mark.
const MORE_SERVICES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/data/keepalived-more-services.conf");

const ALIVE: &str = "INTEGER: 1";
const DEAD: &str = "INTEGER: 2";

#[test]
fn walk_of_the_imported_pair_is_keepaliveds_before_and_after_a_failover() {
    Lab::require_ipvs();
    let more_services = std::fs::read_to_string(MORE_SERVICES).unwrap();
    let mut pair = Pair::start(|config| format!("{config}\n{more_services}"));
    let serve = |pair: &Pair, name| WebServer::start(pair.fleet.lab.node(name), 80);
    let (_lasting, failing) = (serve(&pair, LVS_2.0), serve(&pair, RS_1.0));
    let hidden_vip =
        format!("sysctl -q net.ipv4.conf.all.arp_ignore=1; ip addr add {VIP}/32 dev lo");
    pair.fleet.lab.run_on(RS_1.0, &hidden_vip);
    // `realServerStatus` of rs-1 in the first two virtual servers.
    let expect = |state, rs_1| {
        [(VERSION, "Keepalived"), (STATE, state), ("3.4.1.6.1.1", rs_1), ("3.4.1.6.2.2", rs_1)]
    };
    let [master, backup] = [0, 1].map(|director| pair.start_keepalived(director));
    let before =
        [pair.wait_for(0, &expect(MASTER, ALIVE)), pair.wait_for(1, &expect(BACKUP, ALIVE))];
    master.stop();
    drop(failing);
    let after = pair.wait_for(1, &expect(MASTER, DEAD));
    backup.stop();

    let failing = serve(&pair, RS_1.0);
    pair.import();
    pair.wait_for_agreement(0, &before[0]);
    pair.wait_for_agreement(1, &before[1]);

    // Only the holder counts a client's connection: `realServerStatsActiveConns` of either server.
    let client = &pair.fleet.client().namespace;
    let _connection = client.run_inside(|| TcpStream::connect((VIP, 80))).unwrap();
    let has_connection = |director: usize| {
        let walk = pair.snmpd[director].walk();
        ["3.4.1.15.1.1", "3.4.1.15.1.2"]
            .iter()
            .any(|it| walk.get(*it).is_some_and(|it| it == "Gauge32: 1"))
    };
    eventually("the holder counts it", Duration::from_secs(30), || has_connection(0).then_some(()));
    assert!(!has_connection(1));

    pair.fleet.kill(LVS_1.0);
    drop(failing);
    pair.wait_for_agreement(1, &after);
}
