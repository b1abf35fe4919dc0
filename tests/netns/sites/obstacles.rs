//! Sites in which the fleet cannot work as intended, and whose fault `doctor` names.

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::document::{Document, FLEET, LVS_2};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::{Fleet, Lab, timing};
use nix::sys::signal::Signal;

use super::TIMEOUT;

fn start_pair(lab: Lab) -> Fleet {
    let options =
        Options { without_witness: true, dedicated_directors: true, ..Options::default() };
    Fleet::start_on(lab, &options)
}

/// Waits until the output of `lvsctl` has `text`, or lacks it.
#[track_caller]
fn wait_for_output(fleet: &Fleet, arguments: &[&str], text: &str, is_expected: bool) {
    let mut last = String::new();
    let matched = timing::poll_until(TIMEOUT * 2, || {
        last = fleet.ctl.run(arguments).out;
        let words = last.split_whitespace().collect::<Vec<_>>().join(" ");
        (!words.is_empty() && words.contains(text) == is_expected).then_some(())
    });
    assert!(matched.is_some(), "`{text}` should be there: {is_expected}\n{last}");
}

#[test]
fn second_agent_in_a_network_namespace_is_named_while_it_runs() {
    let mut fleet = start_pair(reference_lab());
    fleet.apply(&Document::vip_only());
    fleet.agent_mut(LVS_2.0).restart();
    let wait_for_conflict = |fleet: &Fleet, text, is_expected| {
        wait_for_output(fleet, &["status"], text, is_expected);
        wait_for_output(fleet, &["doctor", "--all"], text, is_expected);
    };
    wait_for_conflict(&fleet, "another lvs-agent", false);

    let node = Node { name: "second".to_owned(), ..fleet.lab.node(LVS_2.0).clone() };
    let settings = Settings {
        roles: vec!["director"],
        tls: None,
        timing_profile: timing::profile().to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    let mut second = Agent::new(&fleet.lab, &node, &settings);
    second.append_config(
        "[listen]\ngrpc = '0.0.0.0:7500'\nlease = '0.0.0.0:7501'\nmetrics = '127.0.0.1:7502'\n",
    );
    second.init("other");
    second.start();
    wait_for_conflict(&fleet, "another lvs-agent (second of fleet other)", true);
    second.wait_for_log(&format!("another lvs-agent (lvs-2 of fleet {FLEET})"));
    // The two swap roles on the socket.
    fleet.agent_mut(LVS_2.0).restart();
    wait_for_conflict(&fleet, "another lvs-agent (second of fleet other)", true);
    second.stop_with(Signal::SIGKILL);
    wait_for_conflict(&fleet, "another lvs-agent", false);
}
