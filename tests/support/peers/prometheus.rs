//! Prometheus, which scrapes agents.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use serde_json::Value;

use super::start_process;
use crate::lab::{Lab, Node};
use crate::netns::Namespace;
use crate::pki::CertificateFiles;
use crate::process::Process;

const CONFIG: &str = include_str!("../../../deploy/prometheus/prometheus.yml");
const ALERTS: &str = include_str!("../../../deploy/prometheus/alerts.yml");
const DASHBOARD: &str = include_str!("../../../deploy/grafana/lvsmesh.json");

/// A Prometheus server with the files from `deploy/prometheus/`, changed to scrape every second.
#[derive(Debug)]
pub struct Prometheus {
    _process: Process,
    namespace: Namespace,
}

impl Prometheus {
    /// Starts Prometheus, which scrapes with the client certificate `viewer`.
    #[must_use]
    pub fn start(lab: &Lab, node: &Node, viewer: &CertificateFiles) -> Self {
        let directory = lab.directory(&node.name).join("prometheus");
        std::fs::create_dir_all(directory.join("lvsmesh"))
            .expect("the lab's directory is writable");
        for (from, to) in [(&viewer.ca, "ca"), (&viewer.cert, "cert"), (&viewer.key, "key")] {
            std::fs::copy(from, directory.join(format!("lvsmesh/{to}.pem"))).expect("it is there");
        }
        std::fs::write(directory.join("alerts.yml"), ALERTS)
            .expect("the lab's directory is writable");
        let config = CONFIG.replace("15s", &format!("{}s", crate::timing::slowdown_factor()));
        let file = directory.join("prometheus.yml");
        std::fs::write(&file, config).expect("the lab's directory is writable");
        let mut command = Command::new("prometheus");
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", directory.join("data").display()))
            .arg("--web.listen-address=127.0.0.1:9090");
        let process = start_process(node, "prometheus", &mut command, directory.join("log"));
        Self { _process: process, namespace: node.namespace.clone() }
    }

    #[must_use]
    pub fn alert_and_dashboard_queries() -> Vec<String> {
        // This series exists only during a fault. The `ipvs_paths` test covers it.
        alert_queries()
            .into_iter()
            .chain(dashboard_queries())
            .filter(|it| !it.contains("lvsmesh_service_path_failing"))
            // Only the built-in CA records certificates. `security::certificates` covers this series.
            .filter(|it| !it.contains("lvsmesh_operator_certificate_expiring"))
            // Only fleets with named failover sets have this series.
            .filter(|it| it.contains("lvsmesh_holding") || !it.contains("lvsmesh_set_holding"))
            .collect()
    }

    /// Returns the number of series that match `query`, or `None` if Prometheus does not respond. Panics if it rejects
    /// the query.
    #[must_use]
    pub fn count_series(&self, query: &str) -> Option<usize> {
        let response = self.namespace.run_inside(|| send_query(query)).ok()?;
        let (_, body) = response.split_once("\r\n\r\n")?;
        let response: Value = serde_json::from_str(body).ok()?;
        assert_eq!(response["status"], "success", "{query}: {response}");
        response["data"]["result"].as_array().map(Vec::len)
    }
}

/// Returns the left-hand side of each alert's comparison, which has series even when the alert is not firing.
fn alert_queries() -> BTreeSet<String> {
    let expressions = ALERTS.lines().filter_map(|line| line.trim().strip_prefix("expr: "));
    // Only fleets with routed groups have these series. `netns/routed.rs` covers them.
    let queries = expressions.filter(|it| !it.contains("lvsmesh_route_")).map(|expression| {
        let operator_position =
            [" == ", " > ", " < "].iter().filter_map(|sign| expression.rfind(sign)).max();
        expression[..operator_position.unwrap_or_else(|| panic!("{expression} compares nothing"))]
            .to_owned()
    });
    queries.collect()
}

fn dashboard_queries() -> BTreeSet<String> {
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

fn send_query(query: &str) -> std::io::Result<String> {
    let encoded = query.bytes().fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ok = write!(text, "%{byte:02X}");
        text
    });
    let mut connection = TcpStream::connect("127.0.0.1:9090")?;
    write!(connection, "GET /api/v1/query?query={encoded} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}
