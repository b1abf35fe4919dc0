//! A Python client that supplies a pool's real servers.

use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal;

use super::{start_process, venv_with_package};
use crate::lab::Node;
use crate::pki::CertificateFiles;
use crate::process::Process;

/// Keeps the real servers of the pool `web` up to date over gRPC.
#[derive(Debug)]
pub struct PoolClient {
    process: Option<Process>,
    directory: PathBuf,
    operator_certificate: CertificateFiles,
    agent_endpoint: String,
}

impl PoolClient {
    /// Prepares a client that connects to `agent_endpoint` as `operator_certificate`, but does not start it.
    #[must_use]
    pub fn new(
        directory: &Path,
        operator_certificate: CertificateFiles,
        agent_endpoint: String,
    ) -> Self {
        std::fs::write(directory.join("protos.bin"), lvsmesh_proto::DESCRIPTORS)
            .expect("the lab's directory is writable");
        Self {
            process: None,
            directory: directory.to_owned(),
            operator_certificate,
            agent_endpoint,
        }
    }

    /// Sets the real servers that the client reports, as address, port and weight.
    pub fn publish(&self, servers: &[(&str, u16, u32)]) {
        let (file, new) = (self.directory.join("pool.json"), self.directory.join("pool.new"));
        std::fs::write(&new, serde_json::json!(servers).to_string())
            .and_then(|()| std::fs::rename(&new, &file))
            .expect("the lab's directory is writable");
    }

    /// Starts the client on `node`. Call [`Self::publish`] first. Needs Python with gRPC.
    pub fn start_on(&mut self, node: &Node) {
        let mut command = Command::new(venv_with_package("grpc").join("bin/python"));
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/support/peers/pool_client.py"));
        command.arg(&self.agent_endpoint);
        command.args([
            &self.operator_certificate.ca,
            &self.operator_certificate.cert,
            &self.operator_certificate.key,
        ]);
        command.args(["protos.bin", "pool.json"].map(|file| self.directory.join(file)));
        let log = self.directory.join("pool_client.log");
        self.process = Some(start_process(node, "the pool's client", &mut command, log));
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.stop_with(Signal::SIGKILL);
        }
    }
}
