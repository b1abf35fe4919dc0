//! Consul, a service registry.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::pki::CertificateFiles;
use crate::process::Process;
use crate::timing;

/// ACL token for the API. Requests without a token are denied.
const TOKEN: &str = "7a1c4f0e-5b3d-4e92-9f6a-2d8b1c0e3f47";

/// A single Consul server with HTTP on port 8500, HTTPS on 8501 and DNS on 8600. It loses all state when it stops.
#[derive(Debug)]
pub struct Consul {
    process: Option<Process>,
    directory: PathBuf,
    node: Node,
    /// Weight of each registered instance, by `ADDRESS:PORT`.
    registered_weights: BTreeMap<String, u32>,
}

impl Consul {
    /// Starts Consul with this certificate. Panics if `tests/install` has not installed it, or if it has no leader
    /// within 30 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &CertificateFiles) -> Self {
        let directory = lab.directory(&node.name);
        let config = json!({
            "acl": {
                "enabled": true,
                "default_policy": "deny",
                "tokens": { "master": TOKEN, "agent": TOKEN },
            },
            "ports": { "https": 8501 },
            "cert_file": certificate.cert,
            "key_file": certificate.key,
        });
        std::fs::write(directory.join("consul.json"), config.to_string())
            .expect("the lab's directory is writable");
        let mut consul = Self {
            process: None,
            directory,
            node: node.clone(),
            registered_weights: BTreeMap::new(),
        };
        consul.start_again();
        consul
    }

    /// Writes the ACL token to a file in `directory`, and returns the path.
    #[must_use]
    pub fn write_token_file(&self, directory: &Path) -> PathBuf {
        let file = directory.join("consul-token");
        std::fs::write(&file, TOKEN).expect("the lab's directory is writable");
        file
    }

    /// Replaces the instances of the service `web`. Each instance is an `ADDRESS:PORT` and a weight.
    pub fn set_instances(&mut self, instances: &[(&str, u32)]) {
        let desired: BTreeMap<String, u32> =
            instances.iter().map(|&(endpoint, weight)| (endpoint.to_owned(), weight)).collect();
        for (endpoint, weight) in &desired {
            if self.registered_weights.get(endpoint) == Some(weight) {
                continue;
            }
            let (address, port) = endpoint.rsplit_once(':').expect("an address with a port");
            let port: u16 = port.parse().expect("a port");
            let service = json!({
                "ID": endpoint, "Name": "web", "Tags": ["live"], "Address": address, "Port": port,
                "Weights": { "Passing": weight, "Warning": 1 },
            });
            self.put("/v1/agent/service/register", &service.to_string());
        }
        for endpoint in
            self.registered_weights.keys().filter(|endpoint| !desired.contains_key(*endpoint))
        {
            self.put(&format!("/v1/agent/service/deregister/{endpoint}"), "");
        }
        self.registered_weights = desired;
    }

    /// Allows anonymous reads of the catalogue, which DNS queries need.
    pub fn allow_anonymous_reads(&self) {
        let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
        let policy = json!({ "Name": "everybody", "Rules": rules });
        self.put("/v1/acl/policy", &policy.to_string());
        let anonymous = json!({ "Policies": [{ "Name": "everybody" }] });
        self.put("/v1/acl/token/00000000-0000-0000-0000-000000000002", &anonymous.to_string());
    }

    /// Sends a PUT request to the API. Panics unless the status is 200.
    pub fn put(&self, path: &str, body: &str) {
        let response = self.request("PUT", path, body).unwrap_or_default();
        assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
    }

    /// Returns the response to a GET request with its headers, or an empty string on failure.
    #[must_use]
    pub fn get(&self, path: &str) -> String {
        self.request("GET", path, "").unwrap_or_default()
    }

    /// Returns the response, including its headers.
    fn request(&self, method: &str, path: &str, body: &str) -> std::io::Result<String> {
        let endpoint = format!("{}:8500", self.node.address);
        self.node.namespace.run_inside(|| {
            let mut connection = TcpStream::connect(&endpoint)?;
            write!(
                connection,
                "{method} {path} HTTP/1.1\r\nHost: {endpoint}\r\nX-Consul-Token: {TOKEN}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )?;
            let mut response = String::new();
            connection.read_to_string(&mut response)?;
            Ok(response)
        })
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.stop_with(Signal::SIGKILL);
        }
    }

    /// Starts Consul again, with an empty catalogue.
    pub fn start_again(&mut self) {
        self.registered_weights.clear();
        let program =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/peers/consul/usr/bin/consul");
        assert!(program.exists(), "no Consul: run `tests/install consul`");
        let address = self.node.address.to_string();
        let mut command = Command::new(program);
        command.args([
            "agent",
            "-dev",
            "-log-level",
            "warn",
            "-bind",
            &address,
            "-client",
            &address,
        ]);
        command.arg("-config-file").arg(self.directory.join("consul.json"));
        // In development mode, Consul looks for its state in the working directory.
        command.current_dir(&self.directory);
        let log = self.directory.join("consul.log");
        self.process = Some(start_process(&self.node, "consul", &mut command, log));
        timing::eventually("Consul has a leader", Duration::from_secs(30), || {
            let response = self.request("GET", "/v1/health/service/consul?passing", "").ok()?;
            response.contains("serfHealth").then_some(())
        });
    }
}
