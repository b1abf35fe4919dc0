//! aiosmtpd, an SMTP server.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde::Deserialize;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::pki::CertificateFiles;
use crate::process::Process;
use crate::timing;

/// An SMTP server on port 25.
#[derive(Debug)]
pub struct MailServer {
    _process: Process,
    directory: PathBuf,
}

/// A received mail.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub struct Mail {
    pub id: String,
    pub subject: String,
    pub from: String,
    pub to: Vec<String>,
    pub text: String,
    /// Whether the mail was sent after STARTTLS.
    pub encrypted: bool,
}

impl MailServer {
    /// Starts the server and waits up to 20 s (scaled) until it listens. With `tls`, it requires STARTTLS and the user
    /// `lvs` with the password `secret`.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, tls: Option<&CertificateFiles>) -> Self {
        let directory = lab.directory(&node.name);
        let root = super::venv_with_package("aiosmtpd");
        let mut command = Command::new(root.join("bin/python"));
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/support/peers/mail_server.py"));
        command.arg(&directory).arg("0.0.0.0");
        command.args(tls.into_iter().flat_map(|files| [&files.cert, &files.key]));
        let mut process = start_process(
            node,
            "aiosmtpd",
            &mut command,
            lab.directory(&node.name).join("mail.log"),
        );
        timing::eventually("the mail server listens", Duration::from_secs(20), || {
            assert!(
                process.try_wait().is_none(),
                "no aiosmtpd in {}: tests/run puts it there, as do `python3 -m venv` and `pip install aiosmtpd`\n{}",
                root.display(),
                process.output()
            );
            let endpoint = (node.address, 25);
            node.namespace.run_inside(|| std::net::TcpStream::connect(endpoint)).ok()
        });
        Self { _process: process, directory }
    }

    /// Returns all received mails, including those that the server has not acknowledged.
    #[must_use]
    pub fn mails(&self) -> Vec<Mail> {
        let text = std::fs::read_to_string(self.directory.join("mails")).unwrap_or_default();
        // The last line may be incomplete.
        let complete_lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete_lines.map(|line| serde_json::from_str(line).expect("one mail a line")).collect()
    }

    /// Waits for exactly `count` mails. Panics if there are more, or still fewer after 90 s (scaled).
    #[must_use]
    pub fn wait_for_mails(&self, count: usize) -> Vec<Mail> {
        let mails = timing::eventually(&format!("{count} mails"), Duration::from_secs(90), || {
            Some(self.mails()).filter(|mails| mails.len() >= count)
        });
        assert_eq!(mails.len(), count, "{mails:#?}");
        mails
    }

    /// While `hold` is set, the server stores each mail but does not acknowledge it.
    pub fn withhold_acks(&self, hold: bool) {
        let file = self.directory.join("hold");
        let result = if hold { std::fs::write(file, "") } else { std::fs::remove_file(file) };
        result.expect("the lab's directory is writable");
    }
}
