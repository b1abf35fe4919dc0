//! etcd, a store of keys.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

use super::start;
use crate::lab::{Lab, Node};
use crate::pace;
use crate::pki::Files;
use crate::process::Process;

const PASSWORD: &str = "sesame";

/// Changes that it takes together, unless told otherwise, are 128.
const AT_ONCE: usize = 100;

/// A real etcd on a machine, alone: HTTP on port 2379, HTTPS on 2378.
#[derive(Debug)]
pub struct Etcd {
    process: Option<Process>,
    directory: PathBuf,
    node: Node,
    certificate: Files,
    /// Only the user `root` may do anything.
    locked: bool,
    /// Keys of its own, as [`Self::publish`] left them.
    keys: BTreeMap<String, String>,
}

impl Etcd {
    /// Starts it with this certificate.
    ///
    /// # Panics
    ///
    /// If it cannot be started (the package is missing) or does not answer within 30 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &Files) -> Self {
        let mut etcd = Self::open(lab, node, certificate);
        for command in [
            &["user", "add", &format!("root:{PASSWORD}")][..],
            &["user", "grant-role", "root", "root"],
            &["auth", "enable"],
        ] {
            let _said = etcd.run(command);
        }
        etcd.locked = true;
        etcd
    }

    /// The same, in which everybody may do anything.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn open(lab: &Lab, node: &Node, certificate: &Files) -> Self {
        let mut etcd = Self {
            process: None,
            directory: lab.directory(&node.name),
            node: node.clone(),
            certificate: certificate.clone(),
            locked: false,
            keys: BTreeMap::new(),
        };
        etcd.resume();
        etcd
    }

    /// A file with the password, below that directory.
    ///
    /// # Panics
    ///
    /// If it cannot be written.
    #[must_use]
    pub fn password(&self, directory: &Path) -> PathBuf {
        let file = directory.join("etcd-password");
        std::fs::write(&file, PASSWORD).expect("the lab's directory is writable");
        file
    }

    /// Puts these values, by key, and takes out those that were put before.
    ///
    /// # Panics
    ///
    /// If it refuses.
    pub fn publish(&mut self, pairs: &[(String, String)]) {
        let wanted: BTreeMap<String, String> = pairs.iter().cloned().collect();
        let news = wanted.iter().filter(|(key, value)| self.keys.get(*key) != Some(*value));
        let gone = self.keys.keys().filter(|key| !wanted.contains_key(*key));
        // Quoted as in JSON: single quotes cut texts short in etcd 3.4.
        let changes =
            news.map(|(key, value)| format!("put {key} {}\n", Value::from(value.as_str())));
        let changes: Vec<String> = changes.chain(gone.map(|key| format!("del {key}\n"))).collect();
        for some in changes.chunks(AT_ONCE) {
            // No conditions; what is done; what would be done otherwise.
            let file = self.directory.join("etcd-txn");
            std::fs::write(&file, format!("\n{}\n\n", some.concat()))
                .expect("the lab's directory is writable");
            let said = self.ctl(&["txn"], Some(&file));
            said.unwrap_or_else(|said| panic!("etcdctl txn {some:?}: {said}"));
        }
        self.keys = wanted;
    }

    /// Runs `etcdctl`, and returns what it says.
    ///
    /// # Panics
    ///
    /// If it fails.
    pub fn run(&self, arguments: &[&str]) -> String {
        self.ctl(arguments, None).unwrap_or_else(|said| panic!("etcdctl {arguments:?}: {said}"))
    }

    /// With the file as its input, if there is one.
    fn ctl(&self, arguments: &[&str], input: Option<&Path>) -> Result<String, String> {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3");
        command.args(["--dial-timeout=20s", "--command-timeout=30s"]);
        command.arg(format!("--endpoints=http://{}:2379", self.node.address));
        if self.locked {
            command.args(["--user", &format!("root:{PASSWORD}")]);
        }
        command.args(arguments);
        if let Some(input) = input {
            command.stdin(std::fs::File::open(input).map_err(|error| error.to_string())?);
        }
        let output = self.node.namespace.inside(|| command.output());
        let output = output.map_err(|error| error.to_string())?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    /// Kills it.
    pub fn crash(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.end(Signal::SIGKILL);
        }
    }

    /// Starts it again, with what it had.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    pub fn resume(&mut self) {
        let address = self.node.address;
        let clients = format!("http://{address}:2379,https://{address}:2378");
        let mut command = Command::new("etcd");
        command
            .arg("--data-dir")
            .arg(self.directory.join("etcd"))
            .args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &format!("http://{address}:2380")])
            // Each command logs in anew.
            .args(["--bcrypt-cost", "4"])
            .arg("--cert-file")
            .arg(&self.certificate.cert)
            .arg("--key-file")
            .arg(&self.certificate.key);
        self.process =
            Some(start(&self.node, "etcd", &mut command, self.directory.join("etcd.log")));
        pace::eventually("etcd answers", Duration::from_secs(30), || {
            self.ctl(&["get", "/"], None).ok().map(drop)
        });
    }
}
