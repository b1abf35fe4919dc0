//! The `dig` DNS client.

use std::net::SocketAddr;
use std::process::Command;

use crate::lab::Node;

/// Queries a name server, and returns one line per record, or none if the server does not respond. Needs
/// `tests/install peers`.
#[must_use]
pub fn dig(node: &Node, server: SocketAddr, record_type: &str, name: &str) -> Vec<String> {
    let mut command = Command::new("dig");
    command.args(["+short", "+time=2", "+tries=1", "-p", &server.port().to_string()]);
    command.args([&format!("@{}", server.ip()), record_type, name]);
    let output = node.namespace.run_inside(|| command.output()).expect("dig is there");
    let stdout = String::from_utf8_lossy(&output.stdout);
    // dig prints errors as comment lines.
    stdout.lines().filter(|line| !line.starts_with(';')).map(ToOwned::to_owned).collect()
}
