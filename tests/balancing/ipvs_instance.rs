//! A fleet takes over the most common keepalived setup as one VIP group: one instance with several VIPs and a virtual
//! server on each.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::pages::{WebServer, fetch_server_name};
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::process::Process;
use lvsmesh_tests::reference::http_timeout;
use lvsmesh_tests::{Lab, eventually};
use nix::sys::signal::Signal;

const OLD_1: (&str, Ipv4Addr) = ("old-1", Ipv4Addr::new(192, 168, 3, 104));
const OLD_2: (&str, Ipv4Addr) = ("old-2", Ipv4Addr::new(192, 168, 3, 105));

const VIPS: [Ipv4Addr; 3] = [
    Ipv4Addr::new(192, 168, 3, 110),
    Ipv4Addr::new(192, 168, 3, 111),
    Ipv4Addr::new(192, 168, 3, 112),
];

fn keepalived_configuration(state: &str, priority: u8) -> String {
    let [one, two, three] = VIPS;
    let instance = format!(
        "vrrp_instance SHOP {{
    state {state}
    interface eth0
    virtual_router_id 61
    priority {priority}
    advert_int 1
    authentication {{
        auth_type PASS
        auth_pass 1111
    }}
    virtual_ipaddress {{
        {one}
        {two}
        {three}
    }}
}}
"
    );
    let server = |vip: Ipv4Addr| {
        // A virtual server with different settings becomes a separate service on its own address.
        let persistence = if vip == three { "    persistence_timeout 10\n" } else { "" };
        format!(
            "virtual_server {vip} 80 {{
    delay_loop 2
{persistence}    lb_algo rr
    lb_kind DR
    protocol TCP
    real_server {} 80 {{
        TCP_CHECK {{
            connect_timeout 3
        }}
    }}
}}
",
            RS_1.1
        )
    };
    VIPS.map(server).into_iter().fold(instance, |text, server| text + &server)
}

/// Starts keepalived with both VRRP and IPVS. Returns the process and the path of its configuration.
fn start_keepalived(lab: &Lab, name: &str, configuration: &str) -> (Process, PathBuf) {
    let directory = lab.directory(name);
    let file = directory.join("keepalived.conf");
    std::fs::write(&file, configuration).expect("the lab's directory is writable");
    let mut command = Command::new("keepalived");
    command.args(["--dont-fork", "--log-console", "--log-detail", "--use-file"]).arg(&file);
    for (option, pid) in [("--pid", "k"), ("--vrrp_pid", "v"), ("--checkers_pid", "c")] {
        command.arg(option).arg(directory.join(pid));
    }
    let log = directory.join("keepalived.log");
    let process = Process::start(&lab.node(name).namespace, "keepalived", &mut command, &log)
        .expect("keepalived starts");
    (process, file)
}

/// Waits until every VIP serves the page.
fn wait_until_all_vips_serve(fleet: &Fleet, phase: &str) {
    for vip in VIPS {
        eventually(&format!("{vip} has the page {phase}"), Duration::from_secs(60), || {
            let page = || fetch_server_name(SocketAddr::from((vip, 80)), http_timeout()).ok();
            fleet.client().namespace.run_inside(page).filter(|page| page == RS_1.0)
        });
    }
}

#[test]
fn running_instance_with_three_vips_is_imported_and_taken_over() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, OLD_1, OLD_2]);
    // On a CPU-starved machine both keepalived processes sometimes answer, which is not the fleet's fault.
    let lab = lab.allow_double_answers(&[OLD_1.0, OLD_2.0]);
    let fleet = Fleet::start_on(lab, &Options::default());
    let _pages = WebServer::start(fleet.lab.node(RS_1.0), 80);
    let (mut master, master_file) =
        start_keepalived(&fleet.lab, OLD_1.0, &keepalived_configuration("MASTER", 150));
    let (mut backup, backup_file) =
        start_keepalived(&fleet.lab, OLD_2.0, &keepalived_configuration("BACKUP", 100));

    // The fleet would claim the VIPs of an instance that has not started announcing them.
    eventually("the pair holds its VIPs", Duration::from_secs(60), || {
        master.output().contains("Entering MASTER STATE").then_some(())
    });

    let node_argument = |name: &str, file: &PathBuf| format!("{name}={}", file.display());
    let imported = fleet.ctl.run(&[
        "import",
        "keepalived",
        "--no-strict",
        "--fleet",
        FLEET,
        "--node",
        &node_argument(LVS_1.0, &master_file),
        "--node",
        &node_argument(LVS_2.0, &backup_file),
    ]);
    let document = imported.expect_success();
    let _applied = fleet.ctl.apply(&document, &[]).expect_success();
    let status =
        fleet.wait_for_status("the status names the pair", Duration::from_secs(60), |status| {
            status.all_warnings().contains("192.168.3.104 with priority 150; yielding to it")
        });
    let [group] = status.vips.as_slice() else { panic!("not one VIP group:\n{document}") };
    assert_eq!(status.services.len(), 2, "{document}");
    // The pair still forwards, now to a real server that the fleet has set up.
    wait_until_all_vips_serve(&fleet, "from the pair");

    let capture = fleet.lab.start_capture();
    let _arp_probers =
        VIPS.map(|vip| ArpProber::start(fleet.client(), vip, Duration::from_millis(20)));
    let _taken = fleet.ctl.run(&["vip", "take", &group.name]).expect_success();
    eventually("a node of the fleet answers for each VIP", Duration::from_secs(60), || {
        wait_until_all_vips_serve(&fleet, "from the fleet or the pair");
        let is_answered_by_fleet = |vip: &Ipv4Addr| {
            capture
                .responder_runs(*vip)
                .last()
                .is_some_and(|(node_argument, _)| node_argument.starts_with("lvs-"))
        };
        VIPS.iter().all(is_answered_by_fleet).then_some(())
    });
    for old in [&mut backup, &mut master] {
        old.stop_with(Signal::SIGTERM);
    }
    wait_until_all_vips_serve(&fleet, "from the fleet");
}
