//! Consul, which knows where services run.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;

use super::start;
use crate::lab::{Lab, Node};
use crate::pace;
use crate::pki::Files;
use crate::process::Process;

/// What its API takes; whoever has no token sees nothing.
const TOKEN: &str = "7a1c4f0e-5b3d-4e92-9f6a-2d8b1c0e3f47";

/// A real Consul on a machine, alone: HTTP on port 8500, HTTPS on 8501, DNS on 8600. It forgets everything when it is stopped.
#[derive(Debug)]
pub struct Consul {
    process: Option<Process>,
    directory: PathBuf,
    node: Node,
    /// Address and port, with the weight.
    registered: BTreeMap<String, u32>,
}

impl Consul {
    /// Starts it with this certificate.
    ///
    /// # Panics
    ///
    /// If `tests/install` has not put it there, or it has no leader within 30 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &Files) -> Self {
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
        let mut consul =
            Self { process: None, directory, node: node.clone(), registered: BTreeMap::new() };
        consul.resume();
        consul
    }

    /// A file with the token, below that directory.
    ///
    /// # Panics
    ///
    /// If it cannot be written.
    #[must_use]
    pub fn token(&self, directory: &Path) -> PathBuf {
        let file = directory.join("consul-token");
        std::fs::write(&file, TOKEN).expect("the lab's directory is writable");
        file
    }

    /// Registers the instances of the service `web`, by address and port with their weights, and takes out all others.
    ///
    /// # Panics
    ///
    /// If it refuses.
    pub fn publish(&mut self, instances: &[(&str, u32)]) {
        let wanted: BTreeMap<String, u32> =
            instances.iter().map(|&(at, weight)| (at.to_owned(), weight)).collect();
        for (at, weight) in &wanted {
            if self.registered.get(at) == Some(weight) {
                continue;
            }
            let (address, port) = at.rsplit_once(':').expect("an address with a port");
            let port: u16 = port.parse().expect("a port");
            let service = json!({
                "ID": at, "Name": "web", "Tags": ["live"], "Address": address, "Port": port,
                "Weights": { "Passing": weight, "Warning": 1 },
            });
            self.put("/v1/agent/service/register", &service.to_string());
        }
        for at in self.registered.keys().filter(|at| !wanted.contains_key(*at)) {
            self.put(&format!("/v1/agent/service/deregister/{at}"), "");
        }
        self.registered = wanted;
    }

    /// Lets everybody read the catalogue, as its DNS does for whoever asks.
    pub fn open(&self) {
        let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
        let policy = json!({ "Name": "everybody", "Rules": rules });
        self.put("/v1/acl/policy", &policy.to_string());
        let anonymous = json!({ "Policies": [{ "Name": "everybody" }] });
        self.put("/v1/acl/token/00000000-0000-0000-0000-000000000002", &anonymous.to_string());
    }

    /// Sends something to its API.
    ///
    /// # Panics
    ///
    /// If it refuses.
    pub fn put(&self, path: &str, body: &str) {
        let answer = self.ask("PUT", path, body).unwrap_or_default();
        assert!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    }

    /// What it answers to a GET, with the headers; nothing if it does not.
    #[must_use]
    pub fn get(&self, path: &str) -> String {
        self.ask("GET", path, "").unwrap_or_default()
    }

    /// What it answers, with the headers.
    fn ask(&self, method: &str, path: &str, body: &str) -> std::io::Result<String> {
        let at = format!("{}:8500", self.node.address);
        self.node.namespace.inside(|| {
            let mut connection = TcpStream::connect(&at)?;
            write!(
                connection,
                "{method} {path} HTTP/1.1\r\nHost: {at}\r\nX-Consul-Token: {TOKEN}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )?;
            let mut answer = String::new();
            connection.read_to_string(&mut answer)?;
            Ok(answer)
        })
    }

    /// Kills it.
    pub fn crash(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::SIGKILL);
        }
    }

    /// Starts it again; it knows of nothing.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    pub fn resume(&mut self) {
        self.registered.clear();
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/peers/usr/bin/consul");
        assert!(program.exists(), "Consul: `tests/install consul` not found brings it");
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
        // In development mode it looks for its state in the working directory.
        command.current_dir(&self.directory);
        let log = self.directory.join("consul.log");
        self.process = Some(start(&self.node, "consul", &mut command, log));
        pace::eventually("Consul has a leader", Duration::from_secs(30), || {
            let answer = self.ask("GET", "/v1/health/service/consul?passing", "").ok()?;
            answer.contains("serfHealth").then_some(())
        });
    }
}
