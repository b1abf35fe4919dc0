//! Each failover is one event, one log line, one count in Prometheus and one trace at a collector.

use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP, group_address};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::peers::{OtlpReceiver, Prometheus};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the interval at which spans are exported.
const EXPORT_TIME: Duration = Duration::from_secs(7);

fn assert_each_failover_is_reported_once(no_quorum: &str, set: &str) {
    let lab = reference_lab();
    let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
    let (otlp_endpoint, without_witness) =
        (Some(receiver.grpc_endpoint.clone()), no_quorum == "auto");
    let options =
        Options { otlp_endpoint, without_witness, dedicated_directors: true, ..Options::default() };
    let mut fleet = Fleet::start_on(lab, &options);
    let item = fleet.lab.directory(LVS_2.0).join("app");
    std::fs::write(&item, "0").expect("the directory is writable");
    fleet.agent(LVS_2.0).append_config(&format!("[track.file.app]\npath = {item:?}\n"));
    fleet.agent(LVS_2.0).run_subcommand_ok(&["reload"]);
    let keys = format!("interface: eth0, vrrp: {{ vrid: 52 }}, failover_set: {set}");
    fleet.apply(&Document {
        extra_fleet_keys: format!(", no_quorum: {no_quorum}"),
        extra_vip_keys: format!("\n    failover_set: {set}"),
        extra_vip_groups: format!(
            "  - {{ name: second, addresses: [{}], {keys} }}\n",
            group_address(1)
        ),
        ..Document::vip_only()
    });
    let viewer = fleet.ca.issue_operator(&fleet.lab.directory("viewer"), "prometheus");
    let prometheus = Prometheus::start(&fleet.lab, fleet.client(), &viewer);
    let run = |fleet: &Fleet, command: &str| {
        let words = Vec::from_iter(command.split(' '));
        eventually(command, TIMEOUT, || Some(fleet.ctl.run(&words)).filter(|it| it.code == 0)).out
    };
    let traces = || Vec::from_iter(receiver.spans().into_iter().filter(|it| it.name == "failover"));
    let assert_reported = |fleet: &Fleet, count: usize, to: &str, cause: &str, reason: &str| {
        let all = eventually(reason, TIMEOUT, || Some(traces()).filter(|it| it.len() >= count));
        assert_eq!(all.len(), count, "{all:#?}");
        let last = all.iter().max_by_key(|it| &it.start).expect("there is a trace");
        assert_eq!(["set", "to", "cause"].map(|key| &last.attributes[key]), [set, to, cause]);
        assert!(last.attributes["reason"].contains(reason), "{last:#?}");
        assert!(last.attributes["vips"].contains(&VIP.to_string()), "{last:#?}");
        assert!(
            last.resource["service.namespace"] == "lab" && last.resource.contains_key("host.name")
        );
        let query =
            format!("sum(max_over_time(lvsmesh_failovers_total{{set='{set}'}}[1h])) == {count}");
        eventually(&query, TIMEOUT, || prometheus.count_series(&query).filter(|found| *found == 1));
        let events = fleet.ctl_via(to).run(&["events"]).expect_success();
        assert_eq!(events.matches("moved from").count(), count, "{events}");
        // A node that returns to a pair as its leader may record an event of its own, which lacks the reason.
        let logged = eventually("the move is logged", TIMEOUT, || {
            let mut logs = receiver.logs();
            logs.retain(|it| it.message.contains("moved from") && it.message.contains(reason));
            Some(logs).filter(|it| !it.is_empty())
        });
        assert_eq!(logged.len(), 1, "{logged:#?}");
        last.trace.clone()
    };
    let wait_for_spans = |trace: String, names: &[&str]| {
        for name in names {
            eventually(&format!("the failover's trace has a span {name}"), TIMEOUT, || {
                receiver.spans().into_iter().find(|it| it.trace == trace && it.name == *name)
            });
        }
    };
    eventually("the first holder is recorded", TIMEOUT, || {
        let held = if set == "default" { String::new() } else { format!(" failover set {set}") };
        run(&fleet, "events").contains(&format!("lvs-1 holds{held}")).then_some(())
    });
    run(&fleet, "node can-stop lvs-1");
    run(&fleet, "failover --vip web --to lvs-2");
    wait_for_spans(
        assert_reported(&fleet, 1, LVS_2.0, "released", "requested by"),
        &["lvsctl failover", "api.failover", "failover.handover", "failover.release"],
    );

    std::fs::write(&item, "1").expect("the directory is writable");
    wait_for_spans(
        assert_reported(&fleet, 2, LVS_1.0, "released", "/app contains 1"),
        &["failover.release"],
    );
    std::fs::write(&item, "0").expect("the directory is writable");
    run(&fleet, "node can-stop lvs-1");

    fleet.lab.cut_off(LVS_1.0);
    fleet.kill(LVS_1.0);
    assert_reported(&fleet, 3, LVS_2.0, "silent", "lvs-1 is unreachable");

    fleet.lab.reconnect(LVS_1.0);
    fleet.agent_mut(LVS_1.0).start();
    run(&fleet, "node can-stop lvs-2");
    sleep(EXPORT_TIME);
    assert_reported(&fleet, 3, LVS_2.0, "silent", "lvs-1 is unreachable");
    let metrics = fleet.metrics(LVS_2.0);
    assert!(
        set != "default" || metrics.contains("\nlvsmesh_lease_claims_total 2.0\n"),
        "{metrics}"
    );
}

#[test]
fn with_three_voters() {
    assert_each_failover_is_reported_once("strict", "default");
}

#[test]
fn in_a_pair() {
    assert_each_failover_is_reported_once("auto", "default");
}

#[test]
fn in_a_named_set() {
    assert_each_failover_is_reported_once("auto", "db");
}
