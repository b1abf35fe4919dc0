//! Connections count on whichever director they pass.

use std::time::Duration;

use lvsmesh_tests::routed::{CLIENT, VIP, director, document, real_server};
use lvsmesh_tests::{eventually, pace};
use nix::sys::signal::Signal;

use super::{ALL, SOON, equal, lvsctl, open, start, weighs};

#[test]
fn drains_discovery_and_plans_count_connections_on_directors_that_do_not_lead() {
    let fleet = start(2, "");
    let lab = &fleet.network.lab;
    let (file, plan) = (lab.root().join("pool.json"), lab.root().join("plan.yaml"));
    let list = |count: u8| {
        let targets: Vec<String> =
            (1..=count).map(|number| format!("{}:80", real_server(number).1)).collect();
        std::fs::write(&file, serde_json::json!([{ "targets": targets }]).to_string()).unwrap();
    };
    list(2);
    let listed = document("", "", "", equal(2));
    let (head, rest) = listed.split_once("real_servers: [").unwrap();
    let tail = rest.split_once("}]").unwrap().1;
    fleet.apply(&format!("{head}discovery: {{ file: {{ path: {file:?} }} }}{tail}"));
    fleet.wait_until_ready();
    weighs(&fleet, &ALL, 2, 1);
    lvsctl(&fleet, "failover --to lvs-1");
    let through = |number: u8| {
        lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(number).1));
        open(&fleet, 20)
    };
    let (second, third) = (through(2), through(3));
    let on_two = [&second.1, &third.1].into_iter().flatten().filter(|it| **it == Some(22)).count();
    assert!(on_two > 1);

    std::fs::write(&plan, document("", "", "", equal(1))).unwrap();
    let planned = fleet.ctl.run(&["plan", "-f", &plan.to_string_lossy()]).out;
    assert!(planned.contains(&format!("\n{on_two} open connections are dropped")), "{planned}");
    assert!(lvsctl(&fleet, "explain http").contains("routed through lvs-1 (ready), lvs-2 (ready)"));
    let top = lvsctl(&fleet, "top --once -o json");
    assert!(top.contains("\"active\": 40") || top.contains("\"active\":40"), "{top}");

    let address = real_server(2).1.to_string();
    let waited = fleet.ctl.run(&["drain", &address, "--wait", "--deadline", "2s"]);
    assert!(
        waited.code == 8 && waited.err.contains(&format!("{on_two} connections on lvs-2, lvs-3")),
        "{waited:?}"
    );
    lvsctl(&fleet, &format!("undrain {address}"));

    list(1);
    weighs(&fleet, &ALL, 2, 0);
    let listed = || fleet.network.shell_output("lvs-1", "ipvsadm -Sn").contains(&address);
    pace::assert_no_fault_for("it stays for its connections", Duration::from_secs(8), || {
        (!listed()).then(|| "it was removed".to_owned())
    });
    drop(third);
    lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(2).1));
    drop(second);
    eventually("it goes with its last connection", SOON, || (!listed()).then_some(()));
}

#[test]
fn a_drain_does_not_finish_because_an_agent_restarts() {
    let mut fleet = start(2, "");
    fleet.apply(&document("", "", "", equal(2)));
    fleet.wait_until_ready();
    fleet.network.lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(3).1));
    let connections = open(&fleet, 30);
    let mut drain = fleet.ctl.start(&["drain", &real_server(2).1.to_string(), "--wait"]);
    eventually("it counts", SOON, || drain.output().contains(" on lvs-3").then_some(()));
    fleet.agent(3).stop_with(Signal::SIGKILL);
    // Its route expires meanwhile, but the connections are idle, so no other director learns of them.
    pace::assert_no_fault_for("the drain waits", Duration::from_secs(12), || {
        drain.try_wait().map(|_| drain.output())
    });
    fleet.agent(3).start();
    fleet.wait_until_ready();
    assert!(drain.try_wait().is_none(), "{}", drain.output());
    drop(connections);
    assert!(eventually("the drain ends", SOON, || drain.try_wait()).success());
}
