//! nginx, a web server.

use std::process::Command;

use super::start;
use crate::lab::{Lab, Node};
use crate::pki::Files;
use crate::process::Process;

/// A real nginx. `/up` says that all is well, `/down` answers 503, and everything else is a file below `pages` in its node's directory; port 80, 88 with HTTP/2 alone, and 443 with TLS.
#[derive(Debug)]
pub struct Nginx {
    _process: Process,
}

impl Nginx {
    /// Starts it on a machine, with this certificate.
    ///
    /// # Panics
    ///
    /// If it cannot be started: the package is missing.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &Files) -> Self {
        Self::with_others(lab, node, certificate, &[])
    }

    /// The same, which has other certificates on other ports.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn with_others(
        lab: &Lab,
        node: &Node,
        certificate: &Files,
        others: &[(u16, &Files)],
    ) -> Self {
        let encrypted = |(port, files): &(u16, &Files)| {
            let (cert, key) = (files.cert.display(), files.key.display());
            format!(
                "  server {{\n    listen {port} ssl;\n    ssl_certificate {cert};\n    ssl_certificate_key {key};\n  }}\n"
            )
        };
        let others: String = others.iter().map(encrypted).collect();
        Self::with_servers(lab, node, certificate, &others)
    }

    /// The same, with more `server` blocks.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn with_servers(lab: &Lab, node: &Node, certificate: &Files, others: &str) -> Self {
        let directory = lab.directory(&node.name);
        let path = directory.display();
        let (cert, key) = (certificate.cert.display(), certificate.key.display());
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("  {kind}_temp_path {path}/{kind};\n"))
            .concat();
        let config = format!(
            "daemon off;\nmaster_process off;\npid {path}/nginx.pid;\nerror_log stderr;\nevents {{ }}\nhttp {{\n  access_log off;\n{temporary}  \
             server {{\n    listen 80;\n    listen 88 http2;\n    listen 443 ssl http2;\n    ssl_certificate {cert};\n    ssl_certificate_key {key};\n    \
             location = /up {{ return 200 \"all is well\\n\"; }}\n    location = /down {{ return 503; }}\n    \
             location / {{ root {path}/pages; }}\n  }}\n{others}}}\n"
        );
        std::fs::create_dir_all(directory.join("pages")).expect("the lab's directory is writable");
        let file = directory.join("nginx.conf");
        std::fs::write(&file, config).expect("the lab's directory is writable");
        let mut command = Command::new("nginx");
        command.args(["-e", "stderr", "-c"]).arg(&file);
        Self { _process: start(node, "nginx", &mut command, directory.join("nginx.log")) }
    }
}
