//! An OTLP receiver's data alone explains an incident, even if the receiver was down during it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::peers::{OtlpReceiver, Span};

const TIMEOUT: Duration = Duration::from_secs(60);
const CUT_DURATION: Duration = Duration::from_secs(20);

fn assert_cut_is_explained(no_quorum: &str, port: u16) {
    let lab = reference_lab().allow_double_answers(match no_quorum {
        "strict" => &[],
        _ => &[LVS_1.0, LVS_2.0],
    });
    let receiver = OtlpReceiver::start(&lab, lab.node(CLIENT.0));
    let otlp_endpoint = Some(format!("http://{}:{port}", CLIENT.1));
    let fleet = Fleet::start_on(lab, &Options { otlp_endpoint, ..Options::default() });
    let extra_fleet_keys = format!(", no_quorum: {no_quorum}");
    fleet.apply(&Document { extra_fleet_keys, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    fleet.wait_until_converged();
    eventually("the first holder is exported", TIMEOUT, || {
        receiver.logs().into_iter().find(|it| it.message == "lvs-1 holds the VIPs")
    });

    drop(receiver);
    fleet.lab.cut_off(LVS_1.0);
    let cut_at = Instant::now();
    fleet.agent(LVS_2.0).wait_for_log("node lvs-1 is unreachable");
    sleep(CUT_DURATION.saturating_sub(cut_at.elapsed()));
    let receiver = OtlpReceiver::start(&fleet.lab, fleet.client());
    fleet.lab.reconnect(LVS_1.0);

    let find_span = |name: &str, condition: &dyn Fn(&Span) -> bool| {
        eventually(&format!("a span {name}"), TIMEOUT, || {
            receiver.spans().into_iter().find(|it| it.name == name && condition(it))
        })
    };
    let find_log = |node: &str, text: &str| {
        eventually(&format!("{node} logs `{text}`"), TIMEOUT, || {
            receiver.logs().into_iter().find(|it| it.node == node && it.message.starts_with(text))
        })
    };
    let failover = find_span("failover", &|it| it.attributes["from"] == LVS_1.0);
    assert_eq!(["to", "cause"].map(|key| &failover.attributes[key]), [LVS_2.0, "silent"]);
    assert!(failover.attributes["vips"].contains(&VIP.to_string()), "{failover:#?}");
    assert!(failover.start < failover.end);
    let release = find_span("failover.release", &|it| it.parent == failover.id);
    assert_eq!(release.resource["service.instance.id"], LVS_1.0);
    assert!(release.attributes["reason"].starts_with("lease lost: "), "{release:#?}");
    find_log(LVS_1.0, "lease lost: ");
    assert_eq!(find_log(LVS_1.0, "this node's tenure has ended").trace, failover.trace);
    assert_eq!(find_log(LVS_2.0, "the failover to this node is complete").trace, failover.trace);
    let moved = find_log(LVS_2.0, "the VIPs moved from lvs-1 to lvs-2");
    assert_eq!(failover.attributes["Trace ID"], moved.trace, "the span's link");

    let lost = find_log(LVS_2.0, "node lvs-1 is unreachable");
    assert_eq!((lost.severity.as_str(), lost.attributes["kind"].as_str()), ("WARN", "node-lost"));
    let root = find_span("raft.propose", &|it| it.trace == lost.trace);
    assert_eq!(root.attributes["command"], "node-lost");
    let applied = find_span("raft.apply", &|it| it.trace == lost.trace);
    assert_eq!(applied.attributes["event.text"], lost.message);
    assert_eq!(find_log(LVS_2.0, "node lvs-1 is reachable again").severity, "INFO");
    assert_eq!(receiver.logs().iter().filter(|it| it.message == lost.message).count(), 1);
}

#[test]
fn cut_of_a_strict_holder_is_explained_over_grpc() {
    assert_cut_is_explained("strict", 4317);
}

#[test]
fn cut_of_a_sticky_holder_is_explained_over_http() {
    assert_cut_is_explained("sticky", 4318);
}
