//! The takeover of `docs/migrate.md` and the way back, with an imported document, preemption and scripts.

use std::time::Duration;

use lvsmesh_tests::differential::{Scenario, Testbed};
use lvsmesh_tests::document::{CLIENT, VIP};
use lvsmesh_tests::probe::{Prober, probe_once};
use lvsmesh_tests::timing;

use super::{A, B};
use crate::releases::readme::markdown::{fenced_blocks, section};

const GUIDE: &str = include_str!("../../../docs/migrate.md");

const PAIR: Scenario = Scenario {
    config: r"
vrrp_instance web {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
    notify /usr/local/bin/record
}
vrrp_instance six {
    interface eth0
    virtual_router_id 52
    priority PRIORITY
    unicast_src_ip fd00::OWN
    unicast_peer {
        fd00::PEER
    }
    virtual_ipaddress {
        fd00::100
    }
}",
    priorities: &[110, 100],
    setup_script: "",
    initial_real_server_count: 0,
    events: &[],
    expected_difference: None,
};

/// Starts keepalived and lvsmesh on the same machines, with keepalived as master.
fn start_side_by_side(setup: &Scenario) -> Testbed {
    let bench = Testbed::boot(2);
    for name in [A, B] {
        let enable = "sysctl -q net.ipv6.conf.eth0.disable_ipv6=0";
        bench.lab.run_on(
            name,
            &format!(
                "{enable}; ip address add fd00::{}/64 dev eth0 nodad",
                bench.lab.node(name).address
            ),
        );
    }
    bench.start_keepalived(setup);
    bench.start_lvsmesh(setup);
    bench.machines[A].retry_until_ok("test $(lvsctl status | grep -c 'yielding to it') = 2");
    bench.machines[A].run_ok(
        "lvsctl apply -f out/web.yaml --wait ready; ! lvsctl status | grep -E 'TTL|no recipient'",
    );
    bench
}

fn assert_sole_master(bench: &Testbed, holder: &str) {
    bench.wait_until_held_by(holder);
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(8), || {
        probe_once(bench.lab.node(CLIENT.0), VIP).filter(|by| by != holder)
    });
    for (name, machine) in &bench.machines {
        let calls = machine.run_ok("cat /run/calls");
        let has_vip = |call: &str| call.contains("192.168.3.100");
        assert!(
            calls.lines().filter(|call| call.contains("MASTER")).all(has_vip),
            "{name}: {calls}"
        );
        assert_eq!(
            calls.lines().last().is_some_and(|it| it.contains("MASTER")),
            *name == holder,
            "{name}: {calls}"
        );
    }
}

#[test]
fn the_vip_does_not_fail_back_until_keepalived_has_stopped() {
    let bench = start_side_by_side(&PAIR);
    bench.machines[B].run_ok("! grep MASTER /run/calls");
    let steps = section(GUIDE, "### Take over the VIP").unwrap();
    for (block, holder) in fenced_blocks(steps, Some("sh")).iter().zip([B, A]) {
        for (command, name) in block.lines().map(|line| line.split_once("# on ").unwrap()) {
            bench.machines[name]
                .run_ok(&command.replace("take web", "take web; lvsctl vip take six"));
        }
        assert_sole_master(&bench, holder);
        bench.machines[holder].run_ok("ip address show dev eth0 | grep fd00::100/");
    }
    bench.machines[B].run_ok("lvsctl status; ! lvsctl status | grep external");
}

#[test]
fn keepalived_with_priority_255_is_taken_over_only_when_it_is_stopped() {
    let bench = start_side_by_side(&Scenario {
        priorities: &[255, 254],
        expected_difference: Some("cannot be preempted"),
        ..PAIR
    });
    bench.machines[B]
        .run_ok("systemctl stop keepalived; lvsctl vip take web 2>&1 | grep 'which has 255'");
    bench.machines[A].run_ok("systemctl stop keepalived");
    bench.machines[A].retry_until_ok("tail -1 /run/calls | grep MASTER");
    assert_sole_master(&bench, A);
}

/// Returns the commands of a section of the guide.
fn commands_of(heading: &str) -> String {
    fenced_blocks(section(GUIDE, heading).expect("the guide has this section"), Some("sh"))
        .join("\n")
}

/// Runs each line on the directors in its comment. Stops at the first that fails, and returns it with its error.
fn follow(bench: &Testbed, commands: &str) -> Result<(), String> {
    for line in commands.lines().filter(|line| !line.is_empty()) {
        let (command, names) = line.split_once("# on ").expect("each line names its machines");
        for name in names.split(" and ") {
            let output = bench.machines[name].run(command);
            if !output.status.success() {
                return Err(format!("{command}: {}", String::from_utf8_lossy(&output.stderr)));
            }
        }
    }
    Ok(())
}

/// The import sees a script of root's, as if it ran on another machine. The directors' copies get another owner.
const DEPLOYED_SCRIPT: Scenario = Scenario {
    config: r"
vrrp_script app {
    script /usr/local/bin/check-app
}
vrrp_instance web {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
    track_script {
        app
    }
}",
    setup_script: "chown nobody /usr/local/bin/check-app",
    ..PAIR
};

#[test]
fn guide_stops_at_another_users_script_and_after_the_repair_leads_there_and_back() {
    let bench = Testbed::boot(2);
    let setup_script = r"printf '#!/bin/sh\ntest ! -e /run/failed\n' | install /dev/stdin /usr/local/bin/check-app";
    bench.start_keepalived(&Scenario { setup_script, ..DEPLOYED_SCRIPT });
    let prober =
        Prober::start_with_interval(Duration::from_millis(100), bench.lab.node(CLIENT.0), VIP);
    bench.start_lvsmesh(&DEPLOYED_SCRIPT);

    let takeover =
        commands_of("### Check the directors") + "\n" + &commands_of("### Take over the VIP");
    for commands in [&takeover, &commands_of("## Stop keepalived instead")] {
        let error = follow(&bench, commands).unwrap_err();
        assert!(
            error.starts_with("lvs-agent check-config") && error.contains("check-app"),
            "{error}"
        );
    }
    follow(&bench, "systemctl is-active keepalived # on lvs-1 and lvs-2").unwrap();

    // An operator who skips the check is stopped too, before the master is.
    let history = bench.machines[A].run_ok("lvsctl history -o json");
    let error = follow(&bench, &commands_of("### Take over the VIP")).unwrap_err();
    assert!(error.contains("no director can hold it") && error.contains("check-app"), "{error}");
    assert_eq!(bench.machines[A].run_ok("lvsctl history -o json"), history);
    let (sent, lost) = prober.finish();
    assert!(sent > 0 && lost == 0, "{lost} of {sent} requests were lost");

    follow(&bench, "chown root /usr/local/bin/check-app # on lvs-1 and lvs-2").unwrap();
    bench.machines[B].retry_until_ok("lvsctl status | grep 'yielding to it'");
    follow(&bench, &takeover).unwrap();
    bench.wait_until_held_by(A);

    follow(&bench, &commands_of("## Go back to keepalived")).unwrap();
    bench.wait_until_held_by(A);
    bench.machines[A].run_ok("touch /run/failed");
    bench.wait_until_held_by(B);
}
