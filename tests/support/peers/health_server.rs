//! A Python gRPC server with the standard health service.

use std::process::Command;

use super::{start_process, venv_with_package, wait_for_listener};
use crate::lab::{Lab, Node};
use crate::pki::CertificateFiles;
use crate::process::Process;

/// A gRPC server that is healthy overall, while its service `shop.Orders` is not. Listens on port 9051, and
/// on 9052 with TLS.
#[derive(Debug)]
pub struct HealthServer {
    _process: Process,
}

impl HealthServer {
    /// Starts the server with this certificate, and waits until it listens.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &CertificateFiles) -> Self {
        let mut command = Command::new(venv_with_package("grpc_health").join("bin/python"));
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/support/peers/health_server.py"));
        command.args(["0.0.0.0", "9051", "9052"]);
        command.args([&certificate.cert, &certificate.key]);
        let log = lab.directory(&node.name).join("grpc.log");
        let process = start_process(node, "the gRPC server", &mut command, log);
        wait_for_listener(node, 9052);
        Self { _process: process }
    }
}
