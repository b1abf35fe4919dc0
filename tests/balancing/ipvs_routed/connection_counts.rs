//! Connection counts include the connections on every director.

use std::time::Duration;

use lvsmesh_tests::routed::{CLIENT, VIP, director, document, real_server};
use lvsmesh_tests::{eventually, timing};
use nix::sys::signal::Signal;

use super::{
    ALL_DIRECTORS, TIMEOUT, equal_weights, lvsctl, open_connections, start_routed_fleet,
    wait_for_weight,
};

#[test]
fn drain_discovery_and_plan_count_connections_on_non_leader_directors() {
    let fleet = start_routed_fleet(2, "");
    let lab = &fleet.network.lab;
    let (file, plan) =
        (lab.root_directory().join("pool.json"), lab.root_directory().join("plan.yaml"));
    let publish_targets = |count: u8| {
        let targets: Vec<String> =
            (1..=count).map(|number| format!("{}:80", real_server(number).1)).collect();
        std::fs::write(&file, serde_json::json!([{ "targets": targets }]).to_string()).unwrap();
    };
    publish_targets(2);
    let listed = document("", "", "", equal_weights(2));
    let (head, rest) = listed.split_once("real_servers: [").unwrap();
    let tail = rest.split_once("}]").unwrap().1;
    fleet.apply(&format!("{head}discovery: {{ file: {{ path: {file:?} }} }}{tail}"));
    fleet.wait_until_ready();
    wait_for_weight(&fleet, &ALL_DIRECTORS, 2, 1);
    lvsctl(&fleet, "failover --to lvs-1");
    let connect_through = |number: u8| {
        lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(number).1));
        open_connections(&fleet, 20)
    };
    let (second, third) = (connect_through(2), connect_through(3));
    let [via_second, via_third] =
        [&second.1, &third.1].map(|servers| servers.iter().filter(|it| **it == Some(22)).count());
    assert!(via_second > 1 && via_third > 1);
    let on_rs_2 = via_second + via_third;

    // Under another name, the pool does not keep the removed server for a drain.
    let replaced = document("", "", "", equal_weights(1))
        .replace("name: web, real_servers", "name: listed, real_servers")
        .replace("pool: web", "pool: listed");
    std::fs::write(&plan, replaced).unwrap();
    // The service loses its discovery source, which makes the effect unpredictable, and the count a lower bound.
    let plan_output = fleet.ctl.run(&["plan", "-f", &plan.to_string_lossy()]).out;
    assert!(
        plan_output.contains(&format!("\nat least {on_rs_2} open connections are dropped")),
        "{plan_output}"
    );
    assert!(lvsctl(&fleet, "explain http").contains("routed through lvs-1 (ready), lvs-2 (ready)"));
    let top = lvsctl(&fleet, "top --once -o json");
    assert!(top.contains("\"active\": 40") || top.contains("\"active\":40"), "{top}");

    let address = real_server(2).1.to_string();
    let drain_result = fleet.ctl.run(&["drain", &address, "--wait", "--deadline", "2s"]);
    let remaining =
        format!("http: {via_second} connections on lvs-2; http: {via_third} connections on lvs-3");
    assert!(drain_result.code == 8 && drain_result.err.contains(&remaining), "{drain_result:?}");
    lvsctl(&fleet, &format!("undrain {address}"));

    publish_targets(1);
    wait_for_weight(&fleet, &ALL_DIRECTORS, 2, 0);
    let listed = || fleet.network.shell_output("lvs-1", "ipvsadm -Sn").contains(&address);
    timing::assert_no_fault_for("it stays for its connections", Duration::from_secs(8), || {
        (!listed()).then(|| "it was removed".to_owned())
    });
    drop(third);
    lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(2).1));
    drop(second);
    eventually("it goes with its last connection", TIMEOUT, || (!listed()).then_some(()));
}

#[test]
fn agent_restart_does_not_end_a_drain_early() {
    let mut fleet = start_routed_fleet(2, "");
    fleet.apply(&document("", "", "", equal_weights(2)));
    fleet.wait_until_ready();
    fleet.network.lab.run_on(CLIENT.0, &format!("ip route replace {VIP} via {}", director(3).1));
    let connections = open_connections(&fleet, 30);
    let mut drain = fleet.ctl.start(&["drain", &real_server(2).1.to_string(), "--wait"]);
    eventually("it counts", TIMEOUT, || drain.output().contains(" on lvs-3").then_some(()));
    fleet.agent(3).stop_with(Signal::SIGKILL);
    // The route of lvs-3 expires meanwhile, but the connections are idle, so no other director sees them.
    timing::assert_no_fault_for("the drain waits", Duration::from_secs(12), || {
        drain.try_wait().map(|_| drain.output())
    });
    fleet.agent(3).start();
    fleet.wait_until_ready();
    assert!(drain.try_wait().is_none(), "{}", drain.output());
    drop(connections);
    assert!(eventually("the drain ends", TIMEOUT, || drain.try_wait()).success());
}
