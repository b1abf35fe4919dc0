//! Sites that differ from the reference deployment: only IPv6 or none, link-local gateways, RHEL 8, bonds, and routers.

mod bonds;
mod ipv6_only;
mod link_local;
mod nat_forwarding;
mod no_ipv6;
mod obstacles;
mod rhel8;
mod router;
mod router_advertisements;
mod standby_gateway;

use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::CLIENT;
use lvsmesh_tests::probe::probe_once;
use lvsmesh_tests::{Lab, eventually};

const TIMEOUT: Duration = Duration::from_secs(20);

fn wait_until_answered_by(lab: &Lab, address: impl Into<IpAddr>, name: &str) {
    let address = address.into();
    eventually(&format!("{name} answers for {address}"), TIMEOUT, || {
        probe_once(lab.node(CLIENT.0), address).filter(|it| it == name)
    });
}

/// Returns the standard output of a script.
pub(crate) fn output_of(lab: &Lab, name: &str, script: &str) -> String {
    let run = || Command::new("sh").args(["-c", script]).output();
    let output = lab.node(name).namespace.run_inside(run).expect("the shell starts");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
