//! Programs that other people wrote, beside which a fleet must live.

mod awkward;
pub mod bgp;
mod consul;
pub mod debian;
mod dig;
mod etcd;
mod frr;
mod grpcurl;
mod health_server;
mod keepalived;
mod kubernetes;
mod mail_server;
mod nacos;
mod name_server;
mod nginx;
mod pool_client;
mod prometheus;
mod receiver;
mod reflecting_client;
mod tshark;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub use awkward::awkward_servers;
pub use consul::Consul;
pub use dig::dig;
pub use etcd::Etcd;
pub use frr::Frr;
pub use grpcurl::{Answers, Grpcurl};
pub use health_server::HealthServer;
pub use keepalived::{Instance, Keepalived};
pub use kubernetes::Kubernetes;
pub use mail_server::{Mail, MailServer};
pub use nacos::Nacos;
pub use name_server::NameServer;
pub use nginx::Nginx;
pub use pool_client::PoolClient;
pub use prometheus::Prometheus;
pub use receiver::{Receiver, Span};
pub use reflecting_client::ask_with_python;
pub use tshark::{Dissected, Tshark};

use crate::lab::Node;
use crate::pace;
use crate::process::Process;

fn start(node: &Node, name: &str, command: &mut Command, log: PathBuf) -> Process {
    Process::start(&node.namespace, name, command, &log).unwrap_or_else(|error| panic!("{error}"))
}

/// Waits until somebody listens on that port of a machine.
///
/// # Panics
///
/// If nobody does within 20 s (scaled), or if the port is an ephemeral one: any connection from that machine could take it before the server does, and the
/// one made here could connect to itself.
fn listens(node: &Node, port: u16) {
    assert!(port < 32_768, "port {port} is in the ephemeral range");
    let at = format!("{}:{port}", node.address);
    pace::eventually(&format!("somebody listens on {at}"), Duration::from_secs(20), || {
        node.namespace.inside(|| std::net::TcpStream::connect(&at)).ok()
    });
}

/// The virtual environment that `tests/run` makes, with that package in it.
pub(crate) fn venv(package: &str) -> PathBuf {
    let ours = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/venv"));
    let root = std::env::var_os("LVSMESH_VENV").map_or_else(ours, PathBuf::from);
    let pythons = std::fs::read_dir(root.join("lib")).into_iter().flatten().filter_map(Result::ok);
    let mut packages = pythons.map(|python| python.path().join("site-packages").join(package));
    assert!(
        packages.any(|package| package.is_dir()),
        "no {package} in {}: tests/run puts it there",
        root.display()
    );
    root
}
