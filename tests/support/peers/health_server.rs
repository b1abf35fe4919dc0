//! gRPC's own server in Python, with its health service.

use std::process::Command;

use super::{listens, start, venv};
use crate::lab::{Lab, Node};
use crate::pki::Files;
use crate::process::Process;

/// A gRPC server that is well, whose service `shop.Orders` is not. Port 9051, and 9052 with TLS.
#[derive(Debug)]
pub struct HealthServer {
    _process: Process,
}

impl HealthServer {
    /// Starts it on a machine, with this certificate, and waits until it listens.
    ///
    /// # Panics
    ///
    /// If it cannot be started: it is not installed.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &Files) -> Self {
        let mut command = Command::new(venv("grpc_health").join("bin/python"));
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/support/peers/health_server.py"));
        command.args(["0.0.0.0", "9051", "9052"]);
        command.args([&certificate.cert, &certificate.key]);
        let log = lab.directory(&node.name).join("grpc.log");
        let process = start(node, "the gRPC server", &mut command, log);
        listens(node, 9052);
        Self { _process: process }
    }
}
