//! Third-party programs that a fleet must interoperate with.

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
mod nonconforming;
mod pool_client;
mod prometheus;
mod receiver;
mod reflecting_client;
mod snmpd;
mod tshark;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub use consul::Consul;
pub use dig::dig;
pub use etcd::Etcd;
pub use frr::Frr;
pub use grpcurl::{Grpcurl, ResponseStream};
pub use health_server::HealthServer;
pub use keepalived::{Instance, Keepalived};
pub use kubernetes::Kubernetes;
pub use mail_server::{Mail, MailServer};
pub use nacos::Nacos;
pub use name_server::NameServer;
pub use nginx::Nginx;
pub use nonconforming::start_nonconforming_servers;
pub use pool_client::PoolClient;
pub use prometheus::Prometheus;
pub use receiver::{LogRecord, OtlpReceiver, Span};
pub use reflecting_client::call_with_python;
pub use snmpd::{Snmpd, Walk};
pub use tshark::{DecodedAdvert, Tshark};

use crate::lab::Node;
use crate::process::Process;
use crate::timing;

fn start_process(node: &Node, name: &str, command: &mut Command, log: PathBuf) -> Process {
    Process::start(&node.namespace, name, command, &log).unwrap_or_else(|error| panic!("{error}"))
}

/// Waits until a server listens on `port` of the node.
///
/// # Panics
///
/// After 20 s (scaled), or if the port is ephemeral. Any outgoing connection could take such a port before the server
/// does, and the connection made here could connect to itself.
fn wait_for_listener(node: &Node, port: u16) {
    assert!(port < 32_768, "port {port} is in the ephemeral range");
    let endpoint = format!("{}:{port}", node.address);
    timing::eventually(&format!("somebody listens on {endpoint}"), Duration::from_secs(20), || {
        node.namespace.run_inside(|| std::net::TcpStream::connect(&endpoint)).ok()
    });
}

/// Returns the directory that `tests/install NAME` fills.
pub(crate) fn peer_directory(name: &str) -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/peers")).join(name)
}

/// Returns the Python virtual environment that `tests/run` creates. Panics if `package` is not installed in it.
pub(crate) fn venv_with_package(package: &str) -> PathBuf {
    let root = peer_directory("python");
    let pythons = std::fs::read_dir(root.join("lib")).into_iter().flatten().filter_map(Result::ok);
    let mut packages = pythons.map(|python| python.path().join("site-packages").join(package));
    assert!(
        packages.any(|package| package.is_dir()),
        "no {package} in {}: tests/run puts it there",
        root.display()
    );
    root
}
