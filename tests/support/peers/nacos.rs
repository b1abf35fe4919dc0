//! r-nacos, the Nacos group's Rust implementation of the Nacos server.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::process::Process;
use crate::timing;

/// A Nacos server on port 8848, with the single user `lvs`. It loses all state, including logins, when it stops.
#[derive(Debug)]
pub struct Nacos {
    process: Option<Process>,
    directory: PathBuf,
    node: Node,
    access_token: String,
    /// Weight of each registered instance, by `ADDRESS:PORT`.
    registered_weights: BTreeMap<String, u32>,
}

impl Nacos {
    /// Password of the user `lvs`.
    pub const PASSWORD: &str = "open-sesame";

    /// Starts the server. Panics if `tests/install` has not installed it, or if login fails for 30 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node) -> Self {
        let (directory, node) = (lab.directory(&node.name), node.clone());
        let mut nacos = Self {
            process: None,
            directory,
            node,
            access_token: String::new(),
            registered_weights: BTreeMap::new(),
        };
        nacos.start_again();
        nacos
    }

    /// Replaces the instances of the service `web` in the group `shop`. Each instance is an `ADDRESS:PORT` and a
    /// weight.
    pub fn set_instances(&mut self, instances: &[(&str, u32)]) {
        let desired: BTreeMap<String, u32> =
            instances.iter().map(|&(endpoint, weight)| (endpoint.to_owned(), weight)).collect();
        let changed = desired
            .iter()
            .filter(|(endpoint, weight)| self.registered_weights.get(*endpoint) != Some(weight));
        let removed =
            self.registered_weights.iter().filter(|(endpoint, _)| !desired.contains_key(*endpoint));
        for (method, (endpoint, weight)) in
            changed.map(|it| ("POST", it)).chain(removed.map(|it| ("DELETE", it)))
        {
            let (ip, port) = endpoint.rsplit_once(':').expect("an address with a port");
            let path = format!(
                "ns/instance?serviceName=web&groupName=shop&ip={ip}&port={port}&weight={weight}"
            );
            assert_eq!(self.request(method, &path).as_deref(), Some("ok"), "{method} {path}");
        }
        self.registered_weights = desired;
    }

    /// Sends an API request and returns the response body.
    fn request(&self, method: &str, path: &str) -> Option<String> {
        let token = &self.access_token;
        let request = format!(
            "{method} /nacos/v1/{path}&accessToken={token} HTTP/1.0\r\nContent-Length: 0\r\n\r\n"
        );
        let mut connection =
            self.node.namespace.run_inside(|| TcpStream::connect("127.0.0.1:8848")).ok()?;
        connection.write_all(request.as_bytes()).ok()?;
        let mut response = String::new();
        connection.read_to_string(&mut response).ok()?;
        response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned())
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.stop_with(Signal::SIGKILL);
        }
    }

    /// Starts the server again, with an empty registry.
    pub fn start_again(&mut self) {
        self.registered_weights.clear();
        let program =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/peers/nacos/bin/rnacos");
        assert!(program.exists(), "Nacos: `tests/install nacos` not found brings it");
        let data = self.directory.join("nacos");
        let mut command = Command::new(program);
        command.current_dir(&self.directory).env("RNACOS_DATA_DIR", &data).envs([
            ("RUST_LOG", "warn"),
            ("RNACOS_ENABLE_OPEN_API_AUTH", "true"),
            ("RNACOS_INIT_ADMIN_USERNAME", "lvs"),
            ("RNACOS_INIT_ADMIN_PASSWORD", Self::PASSWORD),
            ("RNACOS_API_LOGIN_ONE_MINUTE_LIMIT", "10000"),
            // No instance sends heartbeats.
            ("RNACOS_NAMING_HEALTH_TIMEOUT_SECOND", "3600"),
            ("RNACOS_NAMING_INSTANCE_TIMEOUT_SECOND", "7200"),
        ]);
        let log = self.directory.join("nacos.log");
        let mut launch = || {
            let _absent = (std::fs::remove_dir_all(&data), std::fs::remove_file(&log));
            start_process(&self.node, "rnacos", &mut command, log.clone())
        };
        let mut process = launch();
        let login = format!("auth/login?username=lvs&password={}", Self::PASSWORD);
        let token = timing::eventually("Nacos lets its user in", Duration::from_secs(30), || {
            // On a busy machine, r-nacos 0.8.8 may apply its log before it is initialised. It then panics, but keeps
            // running without the user.
            if process.output().contains("panicked at") {
                process.stop_with(Signal::SIGKILL);
                process = launch();
            }
            let response: serde_json::Value =
                serde_json::from_str(&self.request("POST", &login)?).ok()?;
            response["accessToken"].as_str().map(str::to_owned)
        });
        (self.process, self.access_token) = (Some(process), token);
    }
}
