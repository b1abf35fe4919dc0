//! r-nacos, the Nacos server that the Nacos group has in Rust.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::start;
use crate::lab::{Lab, Node};
use crate::pace;
use crate::process::Process;

/// A real one on a machine, on port 8848, for the user `lvs` alone. It forgets everything when it is stopped, logins too.
#[derive(Debug)]
pub struct Nacos {
    process: Option<Process>,
    directory: PathBuf,
    node: Node,
    token: String,
    /// Address and port, with the weight.
    registered: BTreeMap<String, u32>,
}

impl Nacos {
    /// That of its user.
    pub const PASSWORD: &str = "open-sesame";

    /// Starts it.
    ///
    /// # Panics
    ///
    /// If `tests/install` has not put it there, or it lets nobody in within 30 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node) -> Self {
        let (directory, node) = (lab.directory(&node.name), node.clone());
        let mut nacos = Self {
            process: None,
            directory,
            node,
            token: String::new(),
            registered: BTreeMap::new(),
        };
        nacos.resume();
        nacos
    }

    /// Registers the instances of the service `web` in the group `shop`, by address and port with their weights, and takes out all others.
    ///
    /// # Panics
    ///
    /// If it refuses.
    pub fn publish(&mut self, instances: &[(&str, u32)]) {
        let wanted: BTreeMap<String, u32> =
            instances.iter().map(|&(at, weight)| (at.to_owned(), weight)).collect();
        let new = wanted.iter().filter(|(at, weight)| self.registered.get(*at) != Some(weight));
        let gone = self.registered.iter().filter(|(at, _)| !wanted.contains_key(*at));
        for (method, (at, weight)) in
            new.map(|it| ("POST", it)).chain(gone.map(|it| ("DELETE", it)))
        {
            let (ip, port) = at.rsplit_once(':').expect("an address with a port");
            let path = format!(
                "ns/instance?serviceName=web&groupName=shop&ip={ip}&port={port}&weight={weight}"
            );
            assert_eq!(self.ask(method, &path).as_deref(), Some("ok"), "{method} {path}");
        }
        self.registered = wanted;
    }

    /// The body of its answer.
    fn ask(&self, method: &str, path: &str) -> Option<String> {
        let token = &self.token;
        let request = format!(
            "{method} /nacos/v1/{path}&accessToken={token} HTTP/1.0\r\nContent-Length: 0\r\n\r\n"
        );
        let mut connection =
            self.node.namespace.inside(|| TcpStream::connect("127.0.0.1:8848")).ok()?;
        connection.write_all(request.as_bytes()).ok()?;
        let mut answer = String::new();
        connection.read_to_string(&mut answer).ok()?;
        answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned())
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
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/peers/bin/rnacos");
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
            start(&self.node, "rnacos", &mut command, log.clone())
        };
        let mut process = launch();
        let login = format!("auth/login?username=lvs&password={}", Self::PASSWORD);
        let token = pace::eventually("Nacos lets its user in", Duration::from_secs(30), || {
            // On a busy machine r-nacos 0.8.8 may apply its log before it is initialised. It panics, and stays up without its user.
            if process.output().contains("panicked at") {
                process.end(Signal::SIGKILL);
                process = launch();
            }
            let answer: serde_json::Value =
                serde_json::from_str(&self.ask("POST", &login)?).ok()?;
            answer["accessToken"].as_str().map(str::to_owned)
        });
        (self.process, self.token) = (Some(process), token);
    }
}
