//! Runs Debian's snmpd on a lab machine, with `lvsctl snmp` and an AgentX socket for keepalived.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use super::{start_process, wait_for_listener};
use crate::fleet::Fleet;
use crate::netns::Namespace;
use crate::pki::CertificateFiles;
use crate::process::{Process, binary_path};

/// The OID of `KEEPALIVED-MIB`.
const ROOT: &str = ".1.3.6.1.4.1.9586.100.5";
const AGENTX_PORT: u16 = 705;

/// The objects of `KEEPALIVED-MIB` as `TYPE: VALUE`, by their OID below its root, such as `2.3.1.4.1`.
pub type Walk = BTreeMap<String, String>;

/// A running snmpd. Needs `tests/install snmp`.
#[derive(Debug)]
pub struct Snmpd {
    _process: Process,
    namespace: Namespace,
    home: PathBuf,
}

impl Snmpd {
    /// Starts snmpd with the manual's line, and a viewer's login that lists all directors.
    #[must_use]
    pub fn start(fleet: &Fleet, name: &str) -> Self {
        let (node, home) = (fleet.lab.node(name), fleet.lab.directory(name).join("snmp"));
        let login_directory = home.join(".config/lvsmesh");
        std::fs::create_dir_all(&login_directory).expect("the lab's directory is writable");
        let CertificateFiles { ca, cert, key } = fleet.ca.issue_viewer(&home, "snmp");
        let endpoints = &fleet.ctl.endpoints;
        let login =
            format!("{{endpoints: {endpoints:?}, ca: {ca:?}, cert: {cert:?}, key: {key:?}}}");
        let manual = include_str!("../../../docs/reference/snmp.md");
        let line = manual.lines().find(|it| it.starts_with("pass_persist"));
        let line = line
            .expect("the manual has the line")
            .replace("/var/lib/snmp", &home.to_string_lossy())
            .replace("/usr/bin/lvsctl", &binary_path("lvsctl").to_string_lossy());
        let config = format!(
            "agentaddress 127.0.0.1\nrwcommunity public 127.0.0.1\n\
             master agentx\nagentXSocket tcp:{}:{AGENTX_PORT}\nagentXTimeout 30\n{line}\n",
            node.address
        );
        let config_file = home.join("test.conf");
        for (file, text) in [(&login_directory.join("config.yaml"), login), (&config_file, config)]
        {
            std::fs::write(file, text).expect("the lab's directory is writable");
        }
        let mut command = Command::new("snmpd");
        command.args(["-f", "-Lo", "-I", "-smux", "-C", "-c"]).arg(config_file);
        command.env("SNMP_PERSISTENT_DIR", &home).env("MIBS", "").env_remove("LVSCTL_ENDPOINTS");
        let process = start_process(node, "snmpd", &mut command, home.join("snmpd.log"));
        wait_for_listener(node, AGENTX_PORT);
        Self { _process: process, namespace: node.namespace.clone(), home }
    }

    /// Returns the lines for keepalived's `global_defs` that connect it to the snmpd at `address`.
    #[must_use]
    pub fn keepalived_settings(address: std::net::Ipv4Addr) -> String {
        format!("enable_snmp_vrrp\nenable_snmp_checker\nsnmp_socket tcp:{address}:{AGENTX_PORT}\n")
    }

    /// Runs a net-snmp client for an OID below the root. Returns its output and its errors.
    #[must_use]
    pub fn request(&self, program: &str, oid: &str, arguments: &[&str]) -> String {
        let mut command = Command::new(program);
        command.args(["-v2c", "-c", "public", "-On", "-t", "60", "-r", "0", "127.0.0.1"]);
        command.arg(format!("{ROOT}{oid}")).args(arguments);
        command.env("SNMP_PERSISTENT_DIR", self.home.join("client")).env("MIBS", "");
        let output = self.namespace.run_inside(|| command.output()).expect("snmp is installed");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    #[must_use]
    pub fn walk(&self) -> Walk {
        let object = |line: &str| {
            let (oid, value) = line.strip_prefix(ROOT)?.strip_prefix('.')?.split_once(" = ")?;
            (!value.starts_with("No more")).then(|| (oid.to_owned(), value.trim().to_owned()))
        };
        self.request("snmpbulkwalk", "", &[]).lines().filter_map(object).collect()
    }
}
