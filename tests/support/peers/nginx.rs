//! nginx, a web server.

use std::process::Command;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::pki::CertificateFiles;
use crate::process::Process;

/// An nginx on ports 80, 88 (HTTP/2 only) and 443 (TLS). `/up` returns 200 and `/down` returns 503. Other paths are
/// files under `pages` in the node's directory.
#[derive(Debug)]
pub struct Nginx {
    _process: Process,
}

impl Nginx {
    /// Starts nginx with this certificate.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, certificate: &CertificateFiles) -> Self {
        Self::start_with_tls_ports(lab, node, certificate, &[])
    }

    /// Like [`Self::start`], with additional TLS ports that each have their own certificate.
    #[must_use]
    pub fn start_with_tls_ports(
        lab: &Lab,
        node: &Node,
        certificate: &CertificateFiles,
        tls_ports: &[(u16, &CertificateFiles)],
    ) -> Self {
        let tls_server_block = |(port, files): &(u16, &CertificateFiles)| {
            let (cert, key) = (files.cert.display(), files.key.display());
            format!(
                "  server {{\n    listen {port} ssl;\n    ssl_certificate {cert};\n    ssl_certificate_key {key};\n  }}\n"
            )
        };
        let tls_ports: String = tls_ports.iter().map(tls_server_block).collect();
        Self::start_with_servers(lab, node, certificate, &tls_ports)
    }

    /// Like [`Self::start`], with additional `server` blocks.
    #[must_use]
    pub fn start_with_servers(
        lab: &Lab,
        node: &Node,
        certificate: &CertificateFiles,
        extra_servers: &str,
    ) -> Self {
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
             location / {{ root {path}/pages; }}\n  }}\n{extra_servers}}}\n"
        );
        std::fs::create_dir_all(directory.join("pages")).expect("the lab's directory is writable");
        let file = directory.join("nginx.conf");
        std::fs::write(&file, config).expect("the lab's directory is writable");
        let mut command = Command::new("nginx");
        command.args(["-e", "stderr", "-c"]).arg(&file);
        Self { _process: start_process(node, "nginx", &mut command, directory.join("nginx.log")) }
    }
}
