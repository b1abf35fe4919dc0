//! A crashed or dead real server gets no new clients long before it is down, and no connection ends for that.

use std::time::Duration;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::connections::{Connections, start_closable_tcp_echo, start_tcp_echo};
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::suspects::{apply_service, down_calls, start_fleet, wait_for_weights};
use lvsmesh_tests::{Lab, timing};

#[test]
fn new_clients_avoid_a_crashed_or_dead_real_server_and_open_connections_go_on() {
    Lab::require_ipvs();
    let mut fleet = start_fleet();
    start_tcp_echo(fleet.lab.node(RS_1.0), 80);
    let close_listener = start_closable_tcp_echo(fleet.lab.node(RS_2.0), 80);
    apply_service(&fleet);
    fleet.wait_until_converged();
    let (holder, client) = (fleet.wait_for_holder(), fleet.client().clone());
    assert!([LVS_1.0, LVS_2.0].contains(&holder.as_str()));
    let open =
        || Connections::open(&client, (VIP, 80).into(), 4, timing::scaled(Duration::from_secs(3)));
    let mut established = open();
    let (servers, earlier_calls) = (established.probe_servers(), down_calls(&fleet));
    assert!(servers.contains(&Some(3)) && servers.contains(&Some(4)), "{servers:?}");

    fleet.agent_mut(RS_2.0).restart();
    fleet.wait_until_converged();
    assert_eq!(established.count_survivors(&servers), 4, "after a restart of the agent");
    // The new agent must have seen the listener.
    std::thread::sleep(Duration::from_secs(2));

    let wait_for_kernel_weight = |weight: u32| {
        timing::eventually(
            &format!("rs-2 has weight {weight} in IPVS"),
            Duration::from_secs(30),
            || {
                let read = || std::fs::read_to_string("/proc/thread-self/net/ip_vs");
                let table = fleet.lab.node(&holder).namespace.run_inside(read).ok()?;
                let line = table.lines().find(|line| line.contains("C0A80304:0050"))?;
                (line.split_whitespace().nth(3)? == weight.to_string()).then_some(())
            },
        );
    };
    close_listener();
    wait_for_kernel_weight(0);
    assert_eq!(open().probe_servers(), [Some(3); 4]);
    assert_eq!(established.count_survivors(&servers), 4, "while the server finishes its requests");
    let can_stop = fleet.ctl.run(&["node", "can-stop", RS_1.0]);
    assert!(can_stop.out.contains("last real server of service web"), "{can_stop:?}");
    start_tcp_echo(fleet.lab.node(RS_2.0), 80);
    wait_for_kernel_weight(1);
    assert!(open().probe_servers().contains(&Some(4)));

    fleet.lab.cut_off(RS_2.0);
    wait_for_kernel_weight(0);
    assert_eq!(open().probe_servers(), [Some(3); 4]);
    fleet.lab.reconnect(RS_2.0);
    wait_for_weights(&fleet, [1, 1]);
    assert_eq!(established.count_survivors(&servers), 4, "after the machine has returned");
    assert_eq!(down_calls(&fleet), earlier_calls);
}

#[test]
fn rolling_deployment_without_drains_leaves_the_clients_on_the_healthy_server() {
    Lab::require_ipvs();
    let fleet = start_fleet();
    let [stop_first, stop_second] =
        [RS_1.0, RS_2.0].map(|name| start_closable_tcp_echo(fleet.lab.node(name), 80));
    apply_service(&fleet);
    fleet.wait_until_converged();
    let wait_for_hints = || std::thread::sleep(Duration::from_secs(3));
    wait_for_hints();

    stop_first();
    wait_for_weights(&fleet, [0, 1]);
    // The new version opens its port before it passes the check. No hint marks the end of its warm-up.
    let chain =
        "chain input { type filter hook input priority 0; tcp dport 80 reject with tcp reset; }";
    fleet.lab.run_on(RS_1.0, &format!("echo 'table inet warm_up {{ {chain}; }}' | nft -f -"));
    start_tcp_echo(fleet.lab.node(RS_1.0), 80);
    wait_for_hints();
    wait_for_weights(&fleet, [0, 1]);
    fleet.lab.run_on(RS_1.0, "nft delete table inet warm_up");
    stop_second();

    wait_for_weights(&fleet, [1, 0]);
    fleet.wait_until_converged();
    let timeout = timing::scaled(Duration::from_secs(3));
    let mut clients = Connections::open(fleet.client(), (VIP, 80).into(), 4, timeout);
    assert_eq!(clients.probe_servers(), [Some(3); 4]);
}
