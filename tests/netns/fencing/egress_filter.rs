//! Lifecycle of the eBPF egress filter: where it is attached, when it is removed, and what the status reports without
//! it. `watcher.rs` tests that the filter silences a former holder.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::capture::CapturedFrame;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::Fleet;
use lvsmesh_tests::probe::ArpProber;
use nix::sys::signal::{Signal, kill};

use super::guard::{guard_pid, kill_with_guard};

fn run_tc(fleet: &Fleet, name: &str, arguments: &[&str]) -> String {
    let node = fleet.lab.node(name);
    let output = node.namespace.run_inside(|| Command::new("tc").args(arguments).output());
    let output = output.expect("iproute2 is installed");
    assert!(output.status.success(), "tc {arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn has_egress_filter(fleet: &Fleet, name: &str) -> bool {
    run_tc(fleet, name, &["filter", "show", "dev", "eth0", "egress"]).contains("lvsmesh_gate")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FilterState {
    Attached,
    Detached,
}

fn wait_for_filter_state(
    fleet: &Fleet,
    name: &str,
    state: FilterState,
    timeout_secs: u64,
    description: &str,
) {
    let is_attached = state == FilterState::Attached;
    eventually(description, Duration::from_secs(timeout_secs), || {
        (has_egress_filter(fleet, name) == is_attached).then_some(())
    });
}

#[test]
fn egress_filter_is_attached_only_where_vips_may_be_held() {
    let mut fleet = Fleet::start();
    assert!(!has_egress_filter(&fleet, LVS_1.0), "no group, no gate");
    let document = Document::vip_only();
    fleet.apply(&document);
    fleet.wait_until_held_by(LVS_1.0);
    for name in [LVS_1.0, LVS_2.0] {
        wait_for_filter_state(&fleet, name, FilterState::Attached, 20, "every director has one");
    }
    let text = fleet.ctl.run(&["vip", "status", "-o", "wide"]).expect_success();
    assert!(text.contains("the holder's kernel drops ARP and NDP replies"), "{text}");

    // Delete the qdisc to which the filter is attached.
    run_tc(&fleet, LVS_1.0, &["qdisc", "del", "dev", "eth0", "clsact"]);
    assert!(!has_egress_filter(&fleet, LVS_1.0));
    wait_for_filter_state(&fleet, LVS_1.0, FilterState::Attached, 60, "the agent has looked again");

    // Foreign filters on the qdisc remain when the egress filter is removed.
    let foreign_filter = "filter add dev eth0 egress prio 200 bpf direct-action bytecode";
    let mut foreign_filter: Vec<&str> = foreign_filter.split(' ').collect();
    // A one-instruction BPF program that passes every packet on.
    foreign_filter.push("1,6 0 0 4294967295,");
    run_tc(&fleet, LVS_1.0, &foreign_filter);
    let status = fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    assert!(status.success(), "{status}");
    let remaining = run_tc(&fleet, LVS_1.0, &["filter", "show", "dev", "eth0", "egress"]);
    assert!(remaining.contains("pref 200") && !remaining.contains("lvsmesh_gate"), "{remaining}");
    fleet.agent_mut(LVS_1.0).start();
    wait_for_filter_state(&fleet, LVS_1.0, FilterState::Attached, 20, "it is back");

    // The guard of a dead agent removes the filter once the address is gone, so that the filter blocks no other
    // program.
    fleet.wait_for_status("lvs-2 holds", Duration::from_secs(20), |status| {
        status.vips.iter().all(|vip| vip.holder == LVS_2.0 && vip.gated)
    });
    let guard = guard_pid(&fleet, LVS_2.0).expect("a director has a guard");
    fleet.kill(LVS_2.0);
    wait_for_filter_state(
        &fleet,
        LVS_2.0,
        FilterState::Detached,
        20,
        "the guard has taken it away",
    );
    eventually("the guard has ended", Duration::from_secs(20), || kill(guard, None).err());
    assert!(!fleet.nodes_with_address(VIP).contains(&LVS_2.0.to_owned()));
    fleet.wait_until_held_by(LVS_1.0);

    // If the agent and its guard both die, the filter stays attached and closed. The next agent replaces it.
    kill_with_guard(&mut fleet, LVS_1.0);
    assert!(has_egress_filter(&fleet, LVS_1.0));
    for name in [LVS_1.0, LVS_2.0] {
        fleet.agent_mut(name).start();
    }
    fleet.wait_for_status("somebody holds behind a gate", Duration::from_secs(40), |status| {
        status.quorum && status.vips.iter().all(|vip| !vip.holder.is_empty() && vip.gated)
    });
    let empty_document = "fleet: { name: lab }\n";
    let _printed = fleet.ctl.apply(empty_document, &[]).expect_success();
    for name in [LVS_1.0, LVS_2.0] {
        wait_for_filter_state(&fleet, name, FilterState::Detached, 20, "no group, no gate");
    }
}

#[test]
fn agent_without_its_run_directory_removes_the_previous_holders_address_and_no_other() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_for_status("lvs-1 holds behind the filter", Duration::from_secs(20), |status| {
        status.vips.iter().all(|vip| vip.holder == LVS_1.0 && vip.gated)
    });
    let has_long_lifetime = format!("ip -o address | grep -E '{VIP}/.*valid_lft (9|10)sec'");
    fleet.lab.run_on(
        LVS_1.0,
        &format!("timeout 30 sh -c \"until {has_long_lifetime}; do sleep 0.1; done\""),
    );
    fleet.lab.run_on(LVS_1.0, "ip address add 192.168.3.177/32 dev eth0");
    let _prober = ArpProber::start(fleet.client(), VIP, Duration::from_millis(20));
    // The capture fails the test if two machines answer one request.
    let _capture = fleet.lab.start_capture();

    kill_with_guard(&mut fleet, LVS_1.0);
    std::fs::remove_file(fleet.lab.run_directory(LVS_1.0).join("promise")).unwrap();
    fleet.agent_mut(LVS_1.0).start();
    eventually("only the successor has the VIP", Duration::from_secs(30), || {
        (fleet.nodes_with_address(VIP) == [LVS_2.0]).then_some(())
    });
    fleet.wait_until_converged();
    assert_eq!(fleet.nodes_with_address([192, 168, 3, 177]), [LVS_1.0]);
}

#[test]
fn leaving_the_fleet_removes_the_egress_filter() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_for_status("lvs-1 holds behind a gate", Duration::from_secs(20), |status| {
        status.vips.iter().all(|vip| vip.holder == LVS_1.0 && vip.gated)
    });
    kill_with_guard(&mut fleet, LVS_1.0);
    assert!(has_egress_filter(&fleet, LVS_1.0), "nobody has taken it away");
    let _removed = fleet.ctl.run(&["node", "remove", LVS_1.0, "--yes"]).expect_success();
    fleet.agent(LVS_1.0).run_subcommand_ok(&["leave"]);
    assert!(!has_egress_filter(&fleet, LVS_1.0));
}

/// If held addresses move to another group, that group's filter state must cover them.
#[test]
fn egress_filter_still_covers_a_group_renamed_while_held() {
    let fleet = Fleet::start();
    let document = Document::vip_only();
    fleet.apply(&document);
    fleet.wait_until_held_by(LVS_1.0);
    wait_for_filter_state(&fleet, LVS_1.0, FilterState::Attached, 20, "there is a gate");
    let renamed = document.to_yaml().replace("- name: web", "- name: www");
    assert_ne!(renamed, document.to_yaml());
    let _printed = fleet.ctl.apply(&renamed, &[]).expect_success();
    fleet.wait_until_converged();
    fleet.wait_for_status("it is held under its new name", Duration::from_secs(20), |status| {
        status.vips.iter().all(|vip| vip.name == "www" && vip.holder == LVS_1.0 && vip.gated)
    });
    eventually("the address is back", Duration::from_secs(20), || {
        (fleet.nodes_with_address(VIP) == [LVS_1.0]).then_some(())
    });
    // A new address has the short lifetime, which a slow profile's promise would outlast.
    super::tcx::assert_protected(&fleet);
    let _prober = ArpProber::start(fleet.client(), VIP, Duration::from_millis(20));
    let capture = fleet.lab.start_capture();
    let guard = guard_pid(&fleet, LVS_1.0).expect("a director has a guard");
    kill(guard, Signal::SIGSTOP).expect("it runs");
    fleet.agent(LVS_1.0).process().signal(Signal::SIGSTOP);
    // The frozen holder's address lasts for some more seconds, during which its kernel would answer without the filter.
    eventually("it is on both for a while", Duration::from_secs(20), || {
        (fleet.nodes_with_address(VIP) == [LVS_1.0, LVS_2.0]).then_some(())
    });
    let frames_before = capture.frame_count();
    eventually("the new holder answers", Duration::from_secs(20), || {
        let answers_for_vip = |seen: &&CapturedFrame| seen.frame.is_reply_for(VIP.into());
        (capture.frames_after(frames_before).iter().filter(answers_for_vip).count() > 10)
            .then_some(())
    });
    let answers = capture.responder_runs(VIP);
    assert!(answers.iter().any(|(name, _)| name == LVS_2.0), "{answers:?}");
    kill(guard, Signal::SIGCONT).expect("it runs");
    fleet.agent(LVS_1.0).process().signal(Signal::SIGCONT);
}

#[test]
fn disabled_egress_filter_is_reported_and_a_hung_holder_is_killed_sooner() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_for_status("lvs-1 holds behind a gate", Duration::from_secs(20), |status| {
        status.vips.iter().all(|vip| vip.holder == LVS_1.0 && vip.gated)
    });
    let without_filter = |fleet: &Fleet, name: &str| {
        let config = fleet.agent(name).config_path();
        let text = std::fs::read_to_string(&config).expect("it was written");
        let without_filter = text.replace("[beat]\n", "[beat]\ngate = false\n");
        assert_ne!(text, without_filter);
        std::fs::write(&config, without_filter).expect("the lab's directory is writable");
    };
    without_filter(&fleet, LVS_2.0);
    fleet.agent_mut(LVS_2.0).restart();
    // An agent that dies with its guard leaves a closed filter. The next agent has the filter disabled, so it removes
    // the old one.
    without_filter(&fleet, LVS_1.0);
    kill_with_guard(&mut fleet, LVS_1.0);
    assert!(has_egress_filter(&fleet, LVS_1.0));
    fleet.agent_mut(LVS_1.0).start();
    wait_for_filter_state(
        &fleet,
        LVS_1.0,
        FilterState::Detached,
        20,
        "its successor has taken it away",
    );
    let status = fleet.wait_for_status("somebody holds", Duration::from_secs(30), |status| {
        status.quorum && status.vips.iter().all(|vip| !vip.holder.is_empty())
    });
    let vip = &status.vips[0];
    let holder = vip.holder.clone();
    assert!(!vip.gated);
    assert_eq!(vip.ungated_reason, "`beat.gate` is false");
    let text = fleet.ctl.run(&["vip", "status", "-o", "wide"]).expect_success();
    assert!(text.contains("the eBPF egress filter is not active: `beat.gate` is false"), "{text}");
    assert!(text.contains("hang: possible until the guard kills the agent"), "{text}");
    assert!(!has_egress_filter(&fleet, &holder));

    // The kernel answers ARP without the agent, so the guard kills a hung agent without a grace period.
    fleet.agent(&holder).process().signal(Signal::SIGSTOP);
    eventually("the guard has ended it", Duration::from_secs(20), || {
        fleet.agent_mut(&holder).restart_if_exited().then_some(())
    });
    fleet.agent(&holder).wait_for_log("answers_without_it=true");
}
