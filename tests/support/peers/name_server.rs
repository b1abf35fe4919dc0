//! BIND, a name server.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::process::Process;
use crate::timing;

/// A BIND server with one zone, `lab.test`.
#[derive(Debug)]
pub struct NameServer {
    process: Option<Process>,
    directory: PathBuf,
    zone_serial: u32,
}

impl NameServer {
    /// Starts BIND on port 53 of the node's address. `records` are zone file lines. Panics if BIND is not installed or
    /// not running within 20 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, records: &str) -> Self {
        Self::start_with_config(lab, node, records, "", "")
    }

    /// Like [`Self::start`], but accepts dynamic updates that are signed with the given TSIG key.
    #[must_use]
    pub fn start_with_updates(
        lab: &Lab,
        node: &Node,
        records: &str,
        [name, secret]: [&str; 2],
    ) -> Self {
        let key = format!("key \"{name}\" {{ algorithm hmac-sha256; secret \"{secret}\"; }};\n");
        let allowed = format!(" allow-update {{ key \"{name}\"; }};");
        Self::start_with_config(lab, node, records, &key, &allowed)
    }

    /// `global` holds extra top-level statements, and `zone` extra statements for the zone.
    fn start_with_config(lab: &Lab, node: &Node, records: &str, global: &str, zone: &str) -> Self {
        let directory = lab.directory(&node.name);
        let path = directory.display();
        let config = format!(
            "options {{\n  directory \"{path}\";\n  pid-file \"{path}/named.pid\";\n  session-keyfile \"{path}/session.key\";\n  \
             listen-on port 53 {{ {}; }};\n  listen-on-v6 {{ none; }};\n  recursion no;\n  dnssec-validation no;\n}};\ncontrols {{ }};\n{global}\
             zone \"lab.test\" {{ type primary; file \"{path}/lab.test.zone\";{zone} }};\n",
            node.address
        );
        std::fs::write(directory.join("named.conf"), config)
            .expect("the lab's directory is writable");
        let mut server = Self { process: None, directory, zone_serial: 0 };
        server.write_zone_file(records);
        server.start_again(node);
        server
    }

    /// Rewrites the zone file without reloading it, for use while the server is down.
    pub fn write_zone_file(&mut self, records: &str) {
        self.zone_serial += 1;
        let mut zone = format!(
            "$TTL 0\n@ IN SOA ns hostmaster {} 3600 600 86400 0\n@ IN NS ns\nns IN A 127.0.0.1\n",
            self.zone_serial
        );
        let _infallible = writeln!(zone, "{records}");
        std::fs::write(self.directory.join("lab.test.zone"), zone)
            .expect("the lab's directory is writable");
    }

    /// Replaces the zone's records and waits until BIND has loaded them. Panics if BIND is not running.
    pub fn publish(&mut self, records: &str) {
        self.write_zone_file(records);
        let process = self.process.as_ref().expect("the name server runs");
        process.signal(Signal::SIGHUP);
        let loaded = format!("zone lab.test/IN: loaded serial {}", self.zone_serial);
        timing::eventually("the zone is loaded", Duration::from_secs(20), || {
            process.output().contains(&loaded).then_some(())
        });
    }

    /// Kills BIND, so that queries are refused.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.stop_with(Signal::SIGKILL);
        }
    }

    pub fn start_again(&mut self, node: &Node) {
        let log = self.directory.join("named.log");
        // Remove the old log, so that the check below matches only this start.
        let _absent = std::fs::remove_file(&log);
        let mut command = Command::new("named");
        command.args(["-g", "-4", "-n", "1", "-c"]).arg(self.directory.join("named.conf"));
        let process = start_process(node, "named", &mut command, log);
        timing::eventually("the name server runs", Duration::from_secs(20), || {
            process.output().lines().any(|line| line.ends_with(" running")).then_some(())
        });
        self.process = Some(process);
    }
}
