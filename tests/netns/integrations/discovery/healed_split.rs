//! The isolated director of a pair returns and wins, but what it saw alone does not count.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Fleet, eventually};
use serde_json::Value;

use super::pair::wait_for_rows;
use super::registries::{EtcdSource, Registry};

const TIMEOUT: Duration = Duration::from_secs(40);

fn events(fleet: &Fleet) -> Vec<Value> {
    let output = fleet.ctl.run(&["events", "-n", "0", "-o", "json"]).expect_success();
    serde_json::from_str(&output).expect("it is a list")
}

fn assert_winner_adopts_the_good_results(vip_keys: &str) {
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet =
        Fleet::start_on(reference_lab().allow_double_answers(&[LVS_1.0, LVS_2.0]), &options);
    let _server = WebServer::start(fleet.client(), 80);
    let mut source = EtcdSource::start(&fleet);
    source.publish(&[("10.0.0.1:80", 1)]);
    // The winner's own checks would take longer than the test to bring the server back.
    let pools_and_services = format!(
        "pools:
  - name: checked
    real_servers: [{{ address: {}, port: 80 }}]
    check: {{ kind: tcp, interval: 2s, timeout: 1s, retries: 1, delay_before_retry: 1s, rise: 100 }}
  - {{ name: found, discovery: {{ {} }} }}",
        CLIENT.1,
        source.source()
    );
    fleet.apply(&Document {
        extra_fleet_keys: ", no_quorum: auto".to_owned(),
        extra_vip_keys: vip_keys.to_owned(),
        pools_and_services,
        ..Document::vip_only()
    });
    fleet.wait_until_held_by(LVS_1.0);
    wait_for_rows(&fleet, LVS_2.0, &["found 10.0.0.1:80 1"]);
    let known = eventually("the holder is recorded", TIMEOUT, || {
        let events = events(&fleet);
        let last_move = events.iter().rfind(|it| it["kind"] == "vips-moved")?;
        let is_of_set = vip_keys.is_empty() || last_move["failover_set"] == "web";
        (is_of_set && last_move["node"] == LVS_1.0).then_some(events.len())
    });

    fleet.lab.cut_off(LVS_1.0);
    source.publish(&[("10.0.0.2:80", 1)]);
    wait_for_rows(&fleet, LVS_2.0, &["found 10.0.0.2:80 1"]);
    source.crash();
    fleet.agent(LVS_1.0).wait_for_log("real server is down");
    fleet.lab.reconnect(LVS_1.0);

    let new_events = eventually("both moves are committed", TIMEOUT, || {
        fleet.ctl.status().filter(|it| it.quorum)?;
        let events = events(&fleet).split_off(known);
        let moves = events.iter().filter(|it| it["kind"] == "vips-moved").map(|it| &it["node"]);
        (Vec::from_iter(moves) == [LVS_2.0, LVS_1.0]).then_some(events)
    });
    assert!(new_events.iter().all(|it| it["kind"] != "real-server-down"), "{new_events:#?}");
    wait_for_rows(
        &fleet,
        LVS_1.0,
        &["found 10.0.0.2:80 1", &format!("checked {}:80 1 up", CLIENT.1)],
    );
}

#[test]
fn in_the_default_set() {
    assert_winner_adopts_the_good_results("");
}

#[test]
fn in_a_named_set() {
    assert_winner_adopts_the_good_results("\n    failover_set: web");
}
