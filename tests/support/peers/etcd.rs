//! etcd, a key-value store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::pki::CertificateFiles;
use crate::process::Process;
use crate::timing;

const PASSWORD: &str = "sesame";

/// Operations sent in one transaction. Must not exceed etcd's default limit of 128.
const MAX_OPS_PER_TXN: usize = 100;

/// A single etcd server with HTTP on port 2379 and HTTPS on 2378.
#[derive(Debug)]
pub struct Etcd {
    process: Option<Process>,
    directory: PathBuf,
    node: Node,
    certificate: CertificateFiles,
    /// Whether authentication is enabled, with `root` as the only user.
    auth_enabled: bool,
    /// The keys and values that [`Self::publish`] last wrote.
    published_keys: BTreeMap<String, String>,
}

impl Etcd {
    /// Starts etcd with this certificate, and enables authentication. Panics if etcd is not installed or does not
    /// respond within 30 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &CertificateFiles) -> Self {
        let mut etcd = Self::start_without_auth(lab, node, certificate);
        for command in [
            &["user", "add", &format!("root:{PASSWORD}")][..],
            &["user", "grant-role", "root", "root"],
            &["auth", "enable"],
        ] {
            let _output = etcd.etcdctl(command);
        }
        etcd.auth_enabled = true;
        etcd
    }

    /// Like [`Self::start`], without authentication.
    #[must_use]
    pub fn start_without_auth(lab: &Lab, node: &Node, certificate: &CertificateFiles) -> Self {
        let mut etcd = Self {
            process: None,
            directory: lab.directory(&node.name),
            node: node.clone(),
            certificate: certificate.clone(),
            auth_enabled: false,
            published_keys: BTreeMap::new(),
        };
        etcd.start_again();
        etcd
    }

    /// Writes the password to a file in `directory`, and returns the path.
    #[must_use]
    pub fn write_password_file(&self, directory: &Path) -> PathBuf {
        let file = directory.join("etcd-password");
        std::fs::write(&file, PASSWORD).expect("the lab's directory is writable");
        file
    }

    /// Writes these keys and values, and deletes all other keys that earlier calls wrote.
    pub fn publish(&mut self, pairs: &[(String, String)]) {
        let desired: BTreeMap<String, String> = pairs.iter().cloned().collect();
        let changed =
            desired.iter().filter(|(key, value)| self.published_keys.get(*key) != Some(*value));
        let removed = self.published_keys.keys().filter(|key| !desired.contains_key(*key));
        // Quote values as JSON, because etcd 3.4 truncates text in single quotes.
        let changes =
            changed.map(|(key, value)| format!("put {key} {}\n", Value::from(value.as_str())));
        let changes: Vec<String> =
            changes.chain(removed.map(|key| format!("del {key}\n"))).collect();
        for batch in changes.chunks(MAX_OPS_PER_TXN) {
            // A transaction has three sections: conditions (none), success operations, and failure operations (none).
            let file = self.directory.join("etcd-txn");
            std::fs::write(&file, format!("\n{}\n\n", batch.concat()))
                .expect("the lab's directory is writable");
            let output = self.try_etcdctl(&["txn"], Some(&file));
            output.unwrap_or_else(|output| panic!("etcdctl txn {batch:?}: {output}"));
        }
        self.published_keys = desired;
    }

    /// Runs `etcdctl` and returns its output. Panics if it fails.
    pub fn etcdctl(&self, arguments: &[&str]) -> String {
        self.try_etcdctl(arguments, None)
            .unwrap_or_else(|stderr| panic!("etcdctl {arguments:?}: {stderr}"))
    }

    /// Runs `etcdctl`, with the file `input` as its standard input if given.
    fn try_etcdctl(&self, arguments: &[&str], input: Option<&Path>) -> Result<String, String> {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3");
        command.args(["--dial-timeout=20s", "--command-timeout=30s"]);
        command.arg(format!("--endpoints=http://{}:2379", self.node.address));
        if self.auth_enabled {
            command.args(["--user", &format!("root:{PASSWORD}")]);
        }
        command.args(arguments);
        if let Some(input) = input {
            command.stdin(std::fs::File::open(input).map_err(|error| error.to_string())?);
        }
        let output = self.node.namespace.run_inside(|| command.output());
        let output = output.map_err(|error| error.to_string())?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.stop_with(Signal::SIGKILL);
        }
    }

    /// Starts etcd again, with its existing data.
    pub fn start_again(&mut self) {
        let address = self.node.address;
        let clients = format!("http://{address}:2379,https://{address}:2378");
        let mut command = Command::new("etcd");
        command
            .arg("--data-dir")
            .arg(self.directory.join("etcd"))
            .args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &format!("http://{address}:2380")])
            // Use a low bcrypt cost, because each command logs in again.
            .args(["--bcrypt-cost", "4"])
            .arg("--cert-file")
            .arg(&self.certificate.cert)
            .arg("--key-file")
            .arg(&self.certificate.key);
        self.process =
            Some(start_process(&self.node, "etcd", &mut command, self.directory.join("etcd.log")));
        timing::eventually("etcd answers", Duration::from_secs(30), || {
            self.try_etcdctl(&["get", "/"], None).ok().map(drop)
        });
    }
}
