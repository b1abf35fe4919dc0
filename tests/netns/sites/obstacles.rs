//! Sites in which the fleet cannot work as intended, and whose fault `doctor` names.

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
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

#[test]
fn switch_with_a_smaller_mtu_is_named_and_blocks_no_change() {
    let mut fleet = Fleet::start_on(reference_lab(), &Options::default());
    let members = [LVS_1.0, LVS_2.0, RS_1.0];
    fleet.apply(&Document::vip_only());
    fleet.wait_until_converged();
    wait_for_output(&fleet, &["doctor", "--all"], "large packets", false);
    for name in members {
        // A veth pair does not compare the segments of an offloaded packet with the MTU.
        fleet.lab.run_on(name, "ip link set eth0 gso_max_size 1500 gso_max_segs 1");
        let port = fleet.lab.node(name).switch_port_index;
        fleet.lab.run_on_switch(&format!(
            "ip link set $(ip -o link | sed -n 's/^{port}: \\([^@]*\\)@.*/\\1/p') mtu 1450"
        ));
    }
    let routes: Vec<String> =
        (0..200).map(|it| format!("{{ to: 10.1.{it}.0/24, via: {} }}", CLIENT.1)).collect();
    let document = format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 51 }}, routes: [{}] }}]",
        routes.join(", ")
    );
    // The client's request must arrive, and so must the responses to it.
    fleet.lab.run_on(CLIENT.0, "ip link set eth0 mtu 1450");
    let _applied = fleet.ctl.apply(&document, &[]).expect_success();
    // A post-quantum handshake needs more than one segment.
    fleet.agent_mut(LVS_2.0).restart();
    fleet.wait_until_converged();
    wait_for_output(
        &fleet,
        &["doctor", LVS_1.0],
        "the path to lvs-2, rs-1 loses large packets",
        true,
    );

    for name in members {
        fleet.lab.run_on(name, "ip link set eth0 mtu 1450");
    }
    wait_for_output(&fleet, &["doctor", "--all"], "large packets", false);
}

#[test]
fn masquerade_that_misses_a_vip_is_named_until_a_remedy_is_applied() {
    let lab = reference_lab();
    lab.add_network("eth1", [10, 255, 0]);
    let fleet = start_pair(lab);
    let apply = |keys: &str| {
        let document = format!(
            "fleet: {{ name: {FLEET} }}
vips: [{{ name: wan, addresses: [203.0.113.5/29], interface: eth1, vrrp: {{ vrid: 52 }}, attach: address, {keys}
         routes: [{{ to: 0.0.0.0/0, via: 203.0.113.1 }}] }}]"
        );
        let _applied = fleet.ctl.apply(&document, &[]).expect_success();
    };
    let wait_for_trap = |is_expected| {
        let text = "`masquerade` on eth1 does not use 203.0.113.5";
        wait_for_output(&fleet, &["doctor", LVS_2.0], text, is_expected);
    };
    let nft = |command: &str| fleet.lab.run_on(LVS_2.0, &format!("nft '{command}'"));
    apply("keep_prefix: false,");
    fleet.wait_until_converged();
    wait_for_trap(false);
    nft(
        "table ip nat { chain c { type nat hook postrouting priority srcnat; oifname eth1 masquerade; }; }",
    );
    wait_for_trap(true);
    apply("");
    wait_for_trap(false);
    apply("keep_prefix: false,");
    wait_for_trap(true);
    nft("insert rule ip nat c oifname eth1 snat to 203.0.113.5");
    wait_for_trap(false);
}
