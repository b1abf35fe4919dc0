//! The checks and the known differences of `cases.toml`, and the keepalived configuration of a check.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::document::{RS_1, VIP};

/// The servers that no check may pass, however much of it the import omits.
const BROKEN_SERVERS: [&str; 2] = ["closed", "failing"];

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cases {
    pub(super) checks: BTreeMap<String, Check>,
    pub(super) differences: Vec<Difference>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Check {
    protocol: String,
    url: Vec<String>,
    settings: Vec<String>,
    server: Vec<String>,
    service: Vec<String>,
    servers: Option<Vec<String>>,
    pub(super) fails: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Difference {
    protocols: Vec<String>,
    servers: Vec<String>,
    checks: Option<Vec<String>>,
    is_up: bool,
    pub(super) note: String,
}

/// A server of `servers.py`.
#[derive(Debug, Deserialize)]
pub(super) struct Server {
    protocol: String,
    pub(super) name: String,
    pub(super) port: u16,
}

impl Server {
    pub(super) fn is_broken(&self) -> bool {
        BROKEN_SERVERS.contains(&self.name.as_str())
    }
}

impl Difference {
    /// Whether it explains that only lvsmesh has the verdict `is_up`.
    pub(super) fn explains(&self, check: &str, server: &Server, is_up: bool) -> bool {
        self.is_up == is_up
            && self.protocols.contains(&server.protocol)
            && self.servers.contains(&server.name)
            && self.checks.as_ref().is_none_or(|names| names.iter().any(|name| name == check))
    }
}

impl Check {
    pub(super) fn meets(&self, server: &Server) -> bool {
        let is_listed = self.servers.as_ref().is_none_or(|names| names.contains(&server.name));
        server.protocol == self.protocol
            && (is_listed || server.name == "healthy" || server.is_broken())
    }

    /// Returns a `virtual_server` on `port` that runs this check against `servers`.
    pub(super) fn virtual_server(&self, port: u16, servers: &[&Server]) -> String {
        let keyword = match self.protocol.as_str() {
            "http" => "HTTP_GET".to_owned(),
            "https" => "SSL_GET".to_owned(),
            protocol => format!("{}_CHECK", protocol.to_uppercase()),
        };
        let mut check = vec!["connect_timeout 2\nretry 1\ndelay_before_retry 1".to_owned()];
        check.extend((!self.url.is_empty()).then(|| block("url", &self.url)));
        check.extend_from_slice(&self.settings);
        let real_server = [&self.server[..], &[block(&keyword, &check)]].concat();
        let mut service = vec!["delay_loop 3\nlb_algo rr\nlb_kind NAT\nprotocol TCP".to_owned()];
        service.extend_from_slice(&self.service);
        for server in servers {
            service.push(block(&format!("real_server {} {}", RS_1.1, server.port), &real_server));
        }
        block(&format!("virtual_server {VIP} {port}"), &service)
    }
}

fn block(header: &str, statements: &[String]) -> String {
    format!("{header} {{\n{}\n}}\n", statements.join("\n"))
}
