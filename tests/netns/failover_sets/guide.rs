//! `docs/guides/active-active.md`, with the package and systemd.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::pages::{HttpClient, WebServer};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::timing;

use super::{A, B};
use crate::releases::readme::markdown::fenced_blocks;

const API_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const WWW_PORT: u16 = 80;
const API_PORT: u16 = 8080;

fn guide_code_block(language: &str, index: usize) -> String {
    let text = include_str!("../../../docs/guides/active-active.md");
    fenced_blocks(text, Some(language)).remove(index)
}

fn append_to_file(site: &Site, machine: &str, path: &str, text: &str) {
    site.machine(machine).run_ok(&format!("cat >>{path} <<'END'\n{text}\nEND\n"));
}

#[test]
fn each_vip_follows_its_own_service() {
    let site = Site::boot_nodes(&[LVS_1, LVS_2]);
    let serve = |name: &str, port: u16| WebServer::start(site.lab.node(name), port);
    let _servers = [serve(A, WWW_PORT), serve(B, WWW_PORT), serve(A, API_PORT)];
    let api_server = serve(B, API_PORT);
    site.run_commands(&guide_code_block("sh", 0));
    for name in [A, B] {
        append_to_file(&site, name, "/etc/lvsmesh/agent.toml", &guide_code_block("toml", 0));
    }
    append_to_file(&site, A, "pair.yaml", &guide_code_block("yaml", 0));
    site.run_commands(&guide_code_block("sh", 1));

    let (interval, timeout) = (Duration::from_millis(20), Duration::from_secs(3));
    let clients = [(VIP, WWW_PORT), (API_VIP, API_PORT)]
        .map(|server| HttpClient::start(site.lab.node(CLIENT.0), server.into(), interval, timeout));
    let wait_until_served_by = |expected: [&str; 2]| {
        let latest = || {
            clients.each_ref().map(|client| {
                client.requests().pop().and_then(|it| it.result.ok()).unwrap_or_default()
            })
        };
        let served =
            timing::poll_until(Duration::from_secs(40), || (latest() == expected).then_some(()));
        assert!(served.is_some(), "{:?} serve, not {expected:?}", latest());
    };
    // Report all outdated transcripts at the end, so that one run prints what the guide should say.
    let mut outdated = Vec::new();

    wait_until_served_by([A, B]);
    site.machine(A).retry_until_ok("lvsctl node can-stop lvs-1 && lvsctl node can-stop lvs-2");
    let first_checked = clients[0].requests().len();
    outdated.extend(site.transcript_mismatch(A, &guide_code_block("text", 0)));

    drop(api_server);
    wait_until_served_by([A, A]);
    outdated.extend(site.transcript_mismatch(A, &guide_code_block("text", 1)));
    let _api_server = serve(B, API_PORT);
    wait_until_served_by([A, B]);

    let moves = guide_code_block("sh", 2);
    for (command, holders) in moves.lines().zip([[A, A], [A, B]]) {
        site.machine(A).retry_until_ok("lvsctl node can-stop lvs-1 && lvsctl node can-stop lvs-2");
        site.run_commands(command);
        wait_until_served_by(holders);
    }

    let results = clients[0].requests().split_off(first_checked).into_iter().map(|it| it.result);
    let unexpected: Vec<_> = results.filter(|result| result.as_deref() != Ok(A)).collect();
    assert!(unexpected.is_empty(), "www was disturbed: {unexpected:?}");
    assert!(outdated.is_empty(), "the guide should say:\n{}", outdated.join("\n"));
}
