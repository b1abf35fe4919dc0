//! aiosmtpd, an SMTP server.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde::Deserialize;

use super::start;
use crate::lab::{Lab, Node};
use crate::pace;
use crate::pki::Files;
use crate::process::Process;

/// A real SMTP server on port 25 of a machine.
#[derive(Debug)]
pub struct MailServer {
    /// It ends with this.
    _process: Process,
    directory: PathBuf,
}

/// A mail that has arrived.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are a mail's own")]
pub struct Mail {
    pub id: String,
    pub subject: String,
    pub from: String,
    pub to: Vec<String>,
    pub text: String,
    /// It came after STARTTLS.
    pub encrypted: bool,
}

impl MailServer {
    /// Starts it and waits until it listens. `tls`: it takes mail of nobody but `lvs` with the password `secret`, and only after STARTTLS.
    ///
    /// # Panics
    ///
    /// If it is not installed, or does not listen within 20 s (scaled).
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, tls: Option<&Files>) -> Self {
        let directory = lab.directory(&node.name);
        let ours = || PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/venv"));
        let root = std::env::var_os("LVSMESH_VENV").map_or_else(ours, PathBuf::from);
        let mut command = Command::new(root.join("bin/python"));
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/support/peers/mail_server.py"));
        command.arg(&directory).arg("0.0.0.0");
        command.args(tls.into_iter().flat_map(|files| [&files.cert, &files.key]));
        let mut process =
            start(node, "aiosmtpd", &mut command, lab.directory(&node.name).join("mail.log"));
        pace::eventually("the mail server listens", Duration::from_secs(20), || {
            assert!(
                process.ended().is_none(),
                "no aiosmtpd in {}: tests/run puts it there, as do `python3 -m venv` and `pip install aiosmtpd`\n{}",
                root.display(),
                process.output()
            );
            let at = (node.address, 25);
            node.namespace.inside(|| std::net::TcpStream::connect(at)).ok()
        });
        Self { _process: process, directory }
    }

    /// Every mail that has arrived, also those that it does not own up to.
    #[must_use]
    pub fn mails(&self) -> Vec<Mail> {
        let text = std::fs::read_to_string(self.directory.join("mails")).unwrap_or_default();
        // The last may still be being written.
        let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        whole.map(|line| serde_json::from_str(line).expect("one mail a line")).collect()
    }

    /// Waits for so many mails.
    ///
    /// # Panics
    ///
    /// If there are more, or not as many within 90 s (scaled).
    #[must_use]
    pub fn wait(&self, count: usize) -> Vec<Mail> {
        let mails = pace::eventually(&format!("{count} mails"), Duration::from_secs(90), || {
            Some(self.mails()).filter(|mails| mails.len() >= count)
        });
        assert_eq!(mails.len(), count, "{mails:#?}");
        mails
    }

    /// From now on it takes mail and never says so, or is itself again.
    ///
    /// # Panics
    ///
    /// If the lab's directory is not writable.
    pub fn hold(&self, hold: bool) {
        let file = self.directory.join("hold");
        let done = if hold { std::fs::write(file, "") } else { std::fs::remove_file(file) };
        done.expect("the lab's directory is writable");
    }
}
