//! Watching commands whose agent dies without closing its connections.

use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::{Fleet, eventually};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Each command, and what it prints once `lvs-2` has taken over.
const WATCHES: [(&[&str], &str); 4] = [
    (&["status", "-w"], "lvs-2 serves"),
    (&["events", "-w"], "moved from lvs-1"),
    (&["top"], "seen by lvs-2"),
    (&["node", "list", "-w"], "unreachable"),
];

#[test]
fn watches_report_stale_output_and_continue_on_another_agent() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let watches = WATCHES.map(|(arguments, _)| fleet.ctl.start(arguments));
    let without_alternative = fleet.ctl_via(LVS_1.0).start(&["vip", "status", "-w"]);
    for watch in watches.iter().chain([&without_alternative]) {
        eventually("the first output", TIMEOUT, || watch.output().contains(LVS_1.0).then_some(()));
    }

    fleet.lab.cut_off(LVS_1.0);
    for (watch, (arguments, expected)) in watches.iter().zip(WATCHES) {
        eventually(&format!("{arguments:?} continues"), TIMEOUT, || {
            watch.output().contains(expected).then_some(())
        });
    }
    // A command that polls may reach the next agent without ever being stale.
    for watch in watches[..3].iter().chain([&without_alternative]) {
        eventually("the notice", TIMEOUT, || {
            watch.output().contains("the output is stale").then_some(())
        });
    }
    fleet.lab.reconnect(LVS_1.0);
    eventually("the watch resumes", TIMEOUT, || {
        without_alternative.output().contains("reconnected").then_some(())
    });
}

#[test]
fn watches_report_an_agent_that_has_lost_the_leader() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let [get, events] = ["get", "events"].map(|it| fleet.ctl_via(LVS_2.0).start(&[it, "-w"]));
    for watch in [&get, &events] {
        eventually("the first output", TIMEOUT, || watch.output().contains(LVS_1.0).then_some(()));
    }
    fleet.kill(RS_1.0);
    fleet.kill(LVS_1.0);
    for (watch, notice) in [(get, "a newer revision may exist"), (events, "has no leader")] {
        eventually(notice, TIMEOUT, || watch.output().contains(notice).then_some(()));
    }
}
