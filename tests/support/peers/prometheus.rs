//! Prometheus, which scrapes agents.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;

use super::start;
use crate::lab::{Lab, Node};
use crate::netns::Namespace;
use crate::pki::Files;
use crate::process::Process;

const CONFIG: &str = include_str!("../../../deploy/prometheus/prometheus.yml");
const ALERTS: &str = include_str!("../../../deploy/prometheus/alerts.yml");
const DASHBOARD: &str = include_str!("../../../deploy/grafana/lvsmesh.json");

/// A real Prometheus with the files of `deploy/prometheus/`, except that it scrapes each second.
#[derive(Debug)]
pub struct Prometheus {
    _process: Process,
    namespace: Namespace,
}

impl Prometheus {
    /// Starts it with this certificate.
    ///
    /// # Panics
    ///
    /// If it cannot be started: the package is missing.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, viewer: &Files) -> Self {
        let directory = lab.directory(&node.name).join("prometheus");
        std::fs::create_dir_all(directory.join("lvsmesh"))
            .expect("the lab's directory is writable");
        for (from, to) in [(&viewer.ca, "ca"), (&viewer.cert, "cert"), (&viewer.key, "key")] {
            std::fs::copy(from, directory.join(format!("lvsmesh/{to}.pem"))).expect("it is there");
        }
        std::fs::write(directory.join("alerts.yml"), ALERTS)
            .expect("the lab's directory is writable");
        let config = CONFIG.replace("15s", &format!("{}s", crate::pace::slow()))
            + "global: { evaluation_interval: 1s }\n";
        let file = directory.join("prometheus.yml");
        std::fs::write(&file, config).expect("the lab's directory is writable");
        let mut command = Command::new("prometheus");
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", directory.join("data").display()))
            .arg("--web.listen-address=127.0.0.1:9090");
        let process = start(node, "prometheus", &mut command, directory.join("log"));
        Self { _process: process, namespace: node.namespace.clone() }
    }

    /// Every query of the alert rules and the dashboard.
    #[must_use]
    pub fn queries() -> Vec<String> {
        // That series exists only during a fault, in which `ipvs_paths` finds it.
        alerts()
            .into_iter()
            .chain(panels())
            .filter(|it| !it.contains("lvsmesh_service_path_failing"))
            .collect()
    }

    /// How many series a query has; `None` while it does not answer.
    ///
    /// # Panics
    ///
    /// If it refuses the query.
    #[must_use]
    pub fn series(&self, query: &str) -> Option<usize> {
        let answer = self.namespace.inside(|| ask(query)).ok()?;
        let (_, body) = answer.split_once("\r\n\r\n")?;
        let answer: Value = serde_json::from_str(body).ok()?;
        assert_eq!(answer["status"], "success", "{query}: {answer}");
        answer["data"]["result"].as_array().map(Vec::len)
    }
}

/// What the alerts compare, whether it is as bad as that or not.
fn alerts() -> BTreeSet<String> {
    let expressions = ALERTS.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    // Only fleets with routed groups have these series: `netns/routed.rs` looks for them.
    let compared = expressions.filter(|it| !it.contains("lvsmesh_route_")).map(|expression| {
        let at = [" == ", " > ", " < "].iter().filter_map(|sign| expression.rfind(sign)).max();
        expression[..at.unwrap_or_else(|| panic!("{expression} compares nothing"))].to_owned()
    });
    compared.collect()
}

fn panels() -> BTreeSet<String> {
    let board: Value = serde_json::from_str(DASHBOARD).expect("the dashboard is JSON");
    let panels = board["panels"].as_array().expect("it has panels");
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    let query = |target: &Value| {
        target["expr"]
            .as_str()
            .expect("a query")
            .replace("$__rate_interval", "1m")
            .replace("=\"$fleet\"", "!=\"\"")
    };
    targets.map(query).collect()
}

fn ask(query: &str) -> std::io::Result<String> {
    let encoded = query.bytes().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ok = write!(text, "%{byte:02X}");
        text
    });
    let mut connection = TcpStream::connect("127.0.0.1:9090")?;
    write!(connection, "GET /api/v1/query?query={encoded} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    Ok(answer)
}
