//! Deployment from files, following the guides: `[join]`, Ansible, containers and Kubernetes.

mod ansible;
mod backups;
mod ci;
mod container;
mod examples;
mod join;
mod kubernetes;

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{HttpClient, WebServer};
use lvsmesh_tests::site::Site;
use lvsmesh_tests::{eventually, timing};

use crate::releases::readme::markdown::fenced_blocks;

const REPOSITORY_ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const A: &str = LVS_1.0;
const B: &str = LVS_2.0;
const MACHINES: [(&str, Ipv4Addr); 5] = [
    LVS_1,
    LVS_2,
    ("lvs-3", Ipv4Addr::new(192, 168, 3, 103)),
    RS_1,
    ("rs-2", Ipv4Addr::new(192, 168, 3, 4)),
];

fn guide_code_block(guide: &str, language: &str, index: usize) -> String {
    let text = std::fs::read_to_string(format!("{REPOSITORY_ROOT}/docs/guides/{guide}.md"));
    fenced_blocks(&text.expect("the guide exists"), Some(language)).remove(index)
}

/// Returns the `[beat]` section of `agent.toml` for the test's timing profile.
fn timing_config() -> String {
    format!("[beat]\nprofile = {:?}\n", timing::profile())
}

/// Returns the first join token in the output of `init`, which is the token for directors.
fn first_token(output: &str) -> &str {
    output.split_whitespace().skip_while(|it| *it != "--token").nth(1).expect("there is a token")
}

/// Returns a shell command that succeeds if `count` nodes have converged.
fn converged_command(count: usize) -> String {
    format!("[ $(lvsctl node list | grep -c ' converged$') = {count} ]")
}

/// A client that polls the VIP. Each machine responds with its name.
struct Traffic {
    client: HttpClient,
    _pages: Vec<WebServer>,
}

impl Traffic {
    fn start(site: &Site) -> Self {
        let pages = site.lab.nodes().iter().map(|node| WebServer::start(node, 81)).collect();
        Self { _pages: pages, ..Self::start_client_only(site, 81) }
    }

    /// Starts a client that polls `port` on the VIP. The machines must already run a server on that port.
    fn start_client_only(site: &Site, port: u16) -> Self {
        let (interval, timeout) = (Duration::from_millis(20), Duration::from_secs(3));
        let client =
            HttpClient::start(site.lab.node(CLIENT.0), (VIP, port).into(), interval, timeout);
        Self { client, _pages: Vec::new() }
    }

    /// Waits for a new response from a machine whose name starts with `name`.
    fn wait_until_served_by(&self, name: &str) {
        let before = self.client.requests().len();
        eventually(name, Duration::from_secs(30), || {
            self.client
                .requests()
                .split_off(before)
                .pop()?
                .result
                .ok()
                .filter(|it| it.starts_with(name))
        });
    }
}
