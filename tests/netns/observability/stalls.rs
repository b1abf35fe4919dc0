//! `status` and `doctor` report a director's longest recent stall, without treating it as a problem.

use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use nix::sys::signal::Signal;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The tolerance of the profile `relaxed`.
const TOLERANCE_MS: u64 = 445;

/// Returns the node's entry in the output of `doctor`, and the exit code.
fn examine(fleet: &Fleet, name: &str) -> (Value, i32) {
    let run = fleet.ctl.run(&["doctor", name, "-o", "json"]);
    let report: Value = serde_json::from_str(&run.out).unwrap_or_default();
    (report["nodes"][0].clone(), run.code)
}

#[test]
fn stall_beyond_the_tolerance_is_reported_but_is_no_warning() {
    let options = Options { timing_profile: "relaxed".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&Document::vip_only());
    fleet.wait_until_converged();
    // The guard would kill a paused holder.
    let standby = if fleet.wait_for_holder() == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };

    let (report, code) = eventually("doctor reports the pause", TIMEOUT, || {
        let agent = fleet.agent(standby).process();
        agent.signal(Signal::SIGSTOP);
        std::thread::sleep(Duration::from_millis(1500));
        agent.signal(Signal::SIGCONT);
        let (report, code) = examine(&fleet, standby);
        let longest_ms = report["stall"]["longest_ms"].as_u64()?;
        (longest_ms > TOLERANCE_MS).then_some((report, code))
    });
    let stall = &report["stall"];
    assert_eq!(stall["tolerance_ms"], TOLERANCE_MS, "{report}");
    let profile = if stall["longest_ms"].as_u64() <= Some(1530) { "wan" } else { "" };
    assert_eq!(stall["sufficient_profile"], profile, "{report}");
    // A busy machine can have findings, such as a slow disk.
    let findings = report["findings"].to_string();
    assert!(!findings.contains("tolera"), "{findings}");
    assert_eq!(code, if findings == "[]" { 0 } else { 3 }, "{report}");

    let note = format!("note: {standby}: longest stall in the last hour ");
    let has_note = |text: &str| {
        text.lines().any(|it| it.starts_with(&note) && it.ends_with("would have tolerated it"))
    };
    eventually("doctor prints it", TIMEOUT, || {
        has_note(&fleet.ctl.run(&["doctor", standby]).out).then_some(())
    });
    eventually("status prints it, and finds the fleet healthy", TIMEOUT, || {
        let run = fleet.ctl.run(&["status"]);
        (run.code == 0 && has_note(&run.out) && !run.out.contains("WARNINGS")).then_some(())
    });
    assert!(examine(&fleet, RS_1.0).0["stall"].is_null(), "a real server holds no VIPs");
}
