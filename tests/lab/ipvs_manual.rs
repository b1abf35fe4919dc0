//! Follows the manual through a new user's first tasks: set up a service, diagnose an unreachable VIP, and replace a
//! dead director.

use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::pages::fetch_server_name;
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{Lab, eventually, timing};

use crate::markdown::{fenced_blocks, section};

const INSTALL_GUIDE: &str = include_str!("../../docs/install.md");
const RECOVERY_GUIDE: &str = include_str!("../../docs/recovery.md");
const TIMEOUT: Duration = Duration::from_secs(40);

fn first_code_block_in_section(page: &str, heading: &str, language: &str) -> String {
    fenced_blocks(section(page, heading).expect("the page has that section"), Some(language))
        .remove(0)
}

/// Waits until a command on that machine exits with `code` and prints `expected`.
fn wait_for_command_output(site: &Site, machine: &str, command: &str, code: i32, expected: &str) {
    let mut last_output = String::new();
    let matched = timing::poll_until(TIMEOUT, || {
        let output = site.machine(machine).run(&format!("{command} 2>&1"));
        last_output = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code() == Some(code) && last_output.contains(expected)).then_some(())
    });
    timing::log_line(&format!("$ {command}\n{last_output}"));
    assert!(matched.is_some(), "`{command}` did not exit with {code} and print {expected:?}");
}

fn client_can_fetch_page(site: &Site) -> bool {
    site.lab
        .node(CLIENT.0)
        .namespace
        .run_inside(|| fetch_server_name(HTTP_SERVICE, http_timeout()))
        .is_ok()
}

#[test]
fn install_and_recovery_guides_set_up_diagnose_and_repair_a_service() {
    Lab::require_ipvs();
    let site = Site::boot(Path::new("/"));
    site.run_commands("apt install ./lvsmesh_*.deb # on lvs-1, lvs-2 and rs-1");
    site.run_commands(&first_code_block_in_section(INSTALL_GUIDE, "## Create a fleet", "sh"));
    let document = first_code_block_in_section(INSTALL_GUIDE, "## Create a service", "yaml");
    std::fs::write(site.machine(LVS_1.0).host_path("/root/shop.yaml"), document)
        .expect("there is room");
    site.follow_instructions(&first_code_block_in_section(
        INSTALL_GUIDE,
        "## Create a service",
        "sh",
    ));
    wait_for_command_output(&site, LVS_1.0, "lvsctl status", 0, "serving");

    let real_server = site.machine(RS_1.0);
    real_server.run_ok("ip rule add ipproto tcp sport 80 blackhole");
    assert!(!client_can_fetch_page(&site));
    wait_for_command_output(&site, LVS_1.0, "lvsctl status", 3, "health check failed");
    wait_for_command_output(&site, LVS_1.0, "lvsctl explain http", 0, "> check");
    real_server.run_ok("ip rule del ipproto tcp sport 80 blackhole");

    // The second director comes back with an empty disk.
    let dead = site.machine(LVS_2.0);
    dead.run_ok("systemctl stop lvs-agent; rm -r /var/lib/lvsmesh/*");
    wait_for_command_output(&site, LVS_1.0, "lvsctl status", 3, "lvs-2");
    let steps = first_code_block_in_section(RECOVERY_GUIDE, "## Replace a dead director", "sh");
    let [token, _, start, _] = steps.lines().collect::<Vec<_>>()[..] else { panic!("{steps}") };
    let output = site.machine(LVS_1.0).run_ok(token);
    let join = output.lines().find(|line| line.contains("lvs-agent join"));
    dead.run_ok(join.expect("it prints the join command"));
    dead.run_ok(start);
    wait_for_command_output(&site, LVS_1.0, "lvsctl failover --to lvs-2", 0, "lvs-2");
    wait_for_command_output(&site, LVS_2.0, "lvsctl status", 0, "serving");
    eventually("the new director serves", TIMEOUT, || client_can_fetch_page(&site).then_some(()));
}
