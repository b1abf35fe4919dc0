//! The steps in `docs/guides/floating-ip.md` for a pair that has lost a machine, with the package and systemd.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::pages::{HttpClient, WebServer};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{eventually, timing};

use super::{A, B, guide_code_blocks, untracked_pair_commands};

/// Runs the commands of a transcript on the survivor, and returns the real transcript.
fn replay(site: &Site, transcript: &str) -> String {
    let mut real = String::new();
    for command in transcript.lines().filter_map(|line| line.strip_prefix("$ ")) {
        let output = site.machine(B).run(&format!("{command} 2>&1")).stdout;
        real += &format!("$ {command}\n{}", String::from_utf8_lossy(&output));
    }
    timing::log_line(&real);
    real
}

#[test]
fn survivor_shows_the_failover_and_the_guides_steps_lose_no_request() {
    let mut site = Site::boot_nodes(&[LVS_1, LVS_2]);
    let _servers = [A, B].map(|name| WebServer::start(site.lab.node(name), 81));
    site.run_commands(&untracked_pair_commands().concat());
    let transcripts = guide_code_blocks("## When one machine is down", "text");
    let (interval, timeout) = (Duration::from_millis(10), Duration::from_secs(3));
    let client = HttpClient::start(site.lab.node(CLIENT.0), (VIP, 81).into(), interval, timeout);
    let wait_until_served_by = |name: &str| {
        eventually(name, Duration::from_secs(30), || {
            client.requests().pop()?.result.ok().filter(|it| it == name)
        });
    };
    wait_until_served_by(A);
    site.machine(B).retry_until_ok("lvsctl node can-stop lvs-1");
    site.machine(B)
        .run_ok("systemd-run -u events -p StandardOutput=file:/root/events lvsctl events -w");
    site.machine(B).retry_until_ok("grep 'lvs-1 holds the VIPs' events");

    // Unplug it first, so that it cannot hand over.
    site.lab.unplug(A);
    wait_until_served_by(B);
    let first_checked = client.requests().len();
    let moved = "the VIPs moved from lvs-1 to lvs-2: lvs-1 is unreachable";
    site.reboot(A, |site| {
        let survivor = site.machine(B);
        for event in [moved, "node lvs-1 is unreachable"] {
            let is_marked = format!("grep '{event}.* (not committed)$'");
            survivor.retry_until_ok(&format!(
                "lvsctl events --since 1h | {is_marked} && {is_marked} events"
            ));
        }
        let json = survivor.run_ok("lvsctl events -o json");
        assert!(!json.contains(moved), "scripts must opt in: {json}");
        survivor.run_ok("lvsctl events -o json --uncommitted | grep '\"uncommitted\": *true'");
        survivor.retry_until_ok(&format!("journalctl -u lvs-agent | grep '{moved}.*www ({VIP})'"));

        for transcript in &transcripts[..2] {
            assert_eq!(replay(site, transcript), *transcript);
        }
        site.lab.plug(A);
    });
    site.machine(A).retry_until_ok("lvsctl get | grep 192.168.3.110");
    let survivor = site.machine(B);
    survivor.retry_until_ok("lvsctl node can-stop lvs-2");
    assert_eq!(replay(&site, &transcripts[2]), transcripts[2]);

    let results = client.requests().split_off(first_checked).into_iter().map(|it| it.result);
    let unexpected: Vec<_> = results.filter(|result| result.as_deref() != Ok(B)).collect();
    assert!(unexpected.is_empty(), "{unexpected:?}");

    // The failover is committed by now, and neither the list nor the watch has it twice.
    survivor.retry_until_ok("grep 'quorum was lost' events");
    let [listed, watched] = ["lvsctl events", "cat events"].map(|command| survivor.run_ok(command));
    assert!(listed.matches(moved).count() == 1 && !listed.contains("not committed"), "{listed}");
    assert_eq!(watched.matches(moved).count(), 1, "{watched}");
}
