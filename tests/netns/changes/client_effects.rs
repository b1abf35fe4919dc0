//! A plan's effects on clients, compared with real traffic.

use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::probe::{Echo, Prober, probe_once};
use lvsmesh_tests::{Fleet, eventually};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    None,
    Gap,
    Outage,
}

fn planned_effect(fleet: &Fleet, document: &str) -> Effect {
    let file = fleet.ctl.directory.join("next.yaml");
    std::fs::write(&file, document).expect("the lab's directory is writable");
    let output = fleet.ctl.run(&["plan", "-f", &file.to_string_lossy(), "-o", "json"]);
    assert_eq!(output.code, 3, "{output:?}");
    let plan: Value = serde_json::from_str(&output.out).expect("-o json is JSON");
    let names_vip = |field: &str| plan[field].to_string().contains(&VIP.to_string());
    match (names_vip("outages"), names_vip("gaps")) {
        (true, _) => Effect::Outage,
        (false, true) => Effect::Gap,
        (false, false) => Effect::None,
    }
}

/// Applies `document` while a client sends datagrams. A move counts as a gap, even if it loses none.
fn received_effect(fleet: &Fleet, document: &str) -> Effect {
    let prober = Prober::start_with_interval(Duration::from_millis(5), fleet.client(), VIP);
    eventually("the client is served", TIMEOUT, || {
        prober.current_responder(Duration::from_secs(1))
    });
    let _applied = fleet.ctl.apply(document, &["--wait"]).expect_success();
    // Longer than the longest gap, which is three advert intervals and the skew.
    std::thread::sleep(Duration::from_secs(7));
    let is_served = prober.current_responder(Duration::from_secs(1)).is_some();
    let has_moved = prober.replies().iter().any(|reply| reply.by != LVS_1.0);
    let (_, lost) = prober.finish();
    match (is_served, has_moved || lost > 0) {
        (false, _) => Effect::Outage,
        (true, true) => Effect::Gap,
        (true, false) => Effect::None,
    }
}

/// Each case replaces parts of the document's text.
fn assert_plans_match_traffic(cases: &[(&[(&str, &str)], Effect)]) {
    let fleet = Fleet::start();
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::start(fleet.lab.node(name)));
    let base =
        Document { extra_vrrp_keys: ", coexist: contest".into(), ..Document::vip_only() }.to_yaml();
    for (replacements, expected) in cases {
        let _restored = fleet.ctl.apply(&base, &["--wait", "ready"]).expect_success();
        fleet.ctl.fail_over(&["--to", LVS_1.0]);
        eventually("the first director serves", TIMEOUT, || {
            probe_once(fleet.client(), VIP).filter(|it| it == LVS_1.0)
        });
        let changed =
            replacements.iter().fold(base.clone(), |text, (old, new)| text.replace(old, new));
        assert_eq!(planned_effect(&fleet, &changed), *expected, "the plan of {replacements:?}");
        assert_eq!(
            received_effect(&fleet, &changed),
            *expected,
            "the traffic during {replacements:?}"
        );
    }
}

#[test]
fn change_that_is_planned_as_harmless_loses_no_datagram() {
    assert_plans_match_traffic(&[
        (&[("192.168.3.100", "192.168.3.100, 192.168.3.110")], Effect::None),
        (&[("vrid: 51", "vrid: 52")], Effect::None),
        (&[("priority: 200", "priority: 100"), ("contest", "yield")], Effect::None),
        (&[("[lvs-1, lvs-2]", "[lvs-2, lvs-1]")], Effect::None),
    ]);
}

#[test]
fn planned_gap_reaches_the_client_and_ends() {
    assert_plans_match_traffic(&[
        (&[("preference: [lvs-1, lvs-2]", "directors: [lvs-2]")], Effect::Gap),
        (&[("name: web", "name: www\n    probe: false")], Effect::Gap),
        (&[("priority: 200", "priority: 1"), ("contest", "yield")], Effect::Gap),
    ]);
}

#[test]
fn planned_outage_reaches_the_client() {
    assert_plans_match_traffic(&[
        (&[("192.168.3.100", "192.168.3.110")], Effect::Outage),
        (&[("eth0", "eth9")], Effect::Outage),
    ]);
}
