//! A director that reaches fewer real servers than another is reported. If it is the holder, it hands over the VIPs.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Fleet, eventually};

/// A second address of the client's machine, so that the test can break the path to this address only.
const REAL_SERVER: &str = "192.168.3.11";

fn run_ip(fleet: &Fleet, name: &str, arguments: &str) {
    let mut command = Command::new("ip");
    command.args(arguments.split(' '));
    let status =
        fleet.lab.node(name).namespace.run_inside(|| command.status()).expect("ip can be run");
    assert!(status.success(), "{name}: ip {arguments}");
}

/// Adds or removes a bogus neighbour entry that drops the machine's traffic to the real server.
fn set_blackhole(fleet: &Fleet, name: &str, enabled: bool) {
    match enabled {
        true => {
            let bogus_entry = "lladdr 02:00:00:00:00:99 nud permanent";
            run_ip(fleet, name, &format!("neigh replace {REAL_SERVER} {bogus_entry} dev eth0"));
        }
        false => run_ip(fleet, name, &format!("neigh del {REAL_SERVER} dev eth0")),
    }
}

#[test]
fn director_cut_off_from_real_servers_is_reported_and_hands_over_the_vips() {
    // A long lease prevents a leader change on a busy machine.
    let options = Options { timing_profile: "wan".into(), ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    run_ip(&fleet, CLIENT.0, &format!("address add {REAL_SERVER}/24 dev eth0"));
    let _pages = WebServer::start(fleet.client(), 81);
    let check =
        "{ kind: tcp, interval: 500ms, timeout: 500ms, retries: 1, delay_before_retry: 100ms }";
    let pools_and_services = format!(
        "pools: [{{ name: web, real_servers: [{{ address: {REAL_SERVER}, port: 81 }}], check: {check} }}]\n"
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let first = fleet.wait_for_holder();
    let second = if first == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };

    let wait_for_event = |text: &str| {
        eventually(text, Duration::from_secs(60), || {
            fleet.ctl.run(&["events", "-n", "0"]).out.contains(text).then_some(())
        });
    };
    set_blackhole(&fleet, second, true);
    let warning = format!(
        "director {second} does not reach 1 of 1 real servers that another director reaches, such as {REAL_SERVER}:81: "
    );
    fleet.wait_for_status("the status says it", Duration::from_secs(60), |status| {
        status.warnings.iter().any(|line| line.starts_with(&warning))
    });
    wait_for_event(&warning);
    set_blackhole(&fleet, second, false);
    wait_for_event(&format!("director {second} reaches the same real servers as the leader again"));

    set_blackhole(&fleet, &first, true);
    wait_for_event("of pool web is down: ");
    // The holder hands over only after it has led for a minute.
    eventually("the VIPs move", Duration::from_secs(150), || {
        (fleet.nodes_with_vip() == [second]).then_some(())
    });
    wait_for_event(&format!("{second} reaches most real servers, and the previous holder did not"));
    wait_for_event("of pool web is up");
}
