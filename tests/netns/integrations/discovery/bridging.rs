//! A real server that has left its source serves in place of its replacement only while it works.

use std::time::Duration;

use lvsmesh_tests::document::{self, Document};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Fleet, eventually, timing};

use super::registries::{File, Registry as _};
use super::{LVS_2, RS_1, real_servers, wait_for_real_servers};

const TIMEOUT: Duration = Duration::from_secs(20);

fn is_shown(fleet: &Fleet) -> bool {
    fleet.ctl.run(&["pool", "list", "web"]).out.contains("bridging")
}

#[test]
fn removed_server_bridges_until_its_first_failed_probe_also_under_a_new_leader() {
    let mut fleet = Fleet::start();
    let application = WebServer::start(fleet.lab.node(document::RS_1.0), 80);
    let mut registry = File::start(&fleet);
    registry.publish(&[(RS_1, 3)]);
    let pools_and_services = format!(
        "pools:
  - name: web
    suspect: false
    check: {{ kind: tcp, interval: 1s, retries: 10, delay_before_retry: 30s }}
    discovery: {{ {} }}
services: [{{ name: web, vip: web, port: 80, pool: web }}]",
        registry.source()
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    wait_for_real_servers(&fleet, "the old server", &[(RS_1, 3)]);
    fleet.wait_for_status("it is ready", TIMEOUT, |it| it.services[0].ready == 1);

    registry.publish(&[(LVS_2, 3)]);
    eventually("it bridges", TIMEOUT, || is_shown(&fleet).then_some(()));
    let leader = fleet.wait_for_status("a leader", TIMEOUT, |it| !it.leader.is_empty()).leader;
    fleet.kill(&leader);
    fleet.agent_mut(&leader).start();
    eventually("the new leader shows it", TIMEOUT, || is_shown(&fleet).then_some(()));
    let weight = || real_servers(&fleet).get(RS_1).copied();
    timing::assert_no_fault_for("it keeps its weight", Duration::from_secs(3), || {
        (weight() != Some(3)).then(|| format!("{:?}", weight()))
    });

    drop(application);
    eventually("it stops serving before its retries end", TIMEOUT, || {
        (weight() != Some(3) && !is_shown(&fleet)).then_some(())
    });
}
