//! Directors that reach other real servers than the leader say so, and a holder that is alone cut off gives the VIPs away.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::{Fleet, eventually};

/// A second address of the client's machine, so that only the way there is broken.
const REAL_SERVER: &str = "192.168.3.11";

fn ip(fleet: &Fleet, name: &str, arguments: &str) {
    let mut command = Command::new("ip");
    command.args(arguments.split(' '));
    let done =
        fleet.lab.node(name).namespace.run_inside(|| command.status()).expect("ip can be run");
    assert!(done.success(), "{name}: ip {arguments}");
}

/// Sends what a machine has for the real server to nobody, or no longer.
fn lose(fleet: &Fleet, name: &str, lost: bool) {
    match lost {
        true => {
            let nobody = "lladdr 02:00:00:00:00:99 nud permanent";
            ip(fleet, name, &format!("neigh replace {REAL_SERVER} {nobody} dev eth0"));
        }
        false => ip(fleet, name, &format!("neigh del {REAL_SERVER} dev eth0")),
    }
}

#[test]
fn a_director_that_is_cut_off_from_real_servers_is_noticed_and_gives_the_vips_away() {
    // A busy machine is not to change its leader meanwhile.
    let options = Options { profile: "wan".into(), ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    ip(&fleet, CLIENT.0, &format!("address add {REAL_SERVER}/24 dev eth0"));
    let _pages = WebServer::start(fleet.client(), 81);
    let check =
        "{ kind: tcp, interval: 500ms, timeout: 500ms, retries: 1, delay_before_retry: 100ms }";
    let pools_and_services = format!(
        "pools: [{{ name: web, real_servers: [{{ address: {REAL_SERVER}, port: 81 }}], check: {check} }}]\n"
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let first = fleet.wait_for_holder();
    let second = if first == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };

    let told = |what: &str| {
        eventually(what, Duration::from_secs(60), || {
            fleet.ctl.run(&["events", "-n", "0"]).out.contains(what).then_some(())
        });
    };
    lose(&fleet, second, true);
    let misses = format!(
        "director {second} does not reach 1 of 1 real servers that another director reaches, such as {REAL_SERVER}:81: "
    );
    fleet.wait_for_status("the status says it", Duration::from_secs(60), |status| {
        status.warnings.iter().any(|line| line.starts_with(&misses))
    });
    told(&misses);
    lose(&fleet, second, false);
    told(&format!("director {second} reaches the same real servers as the leader again"));

    lose(&fleet, &first, true);
    told("of pool web is down: ");
    // It must have led for a minute.
    eventually("the VIPs move", Duration::from_secs(150), || {
        (fleet.nodes_with_vip() == [second]).then_some(())
    });
    told(&format!("{second} reaches most real servers, and the previous holder did not"));
    told("of pool web is up");
}
