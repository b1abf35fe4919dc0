//! Services of a Consul's agent. Each has two checks: that the fleet lives, which it has to say again and again, and how the service is.
//!
//! An agent whose fleet says nothing any more takes its services out of DNS after the `ttl`, and out of the catalogue a minute later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{Method, StatusCode};
use lvsmesh_core::model::ConsulAgent;
use lvsmesh_core::service_registration::{Change, Entry, Health};
use serde::de::IgnoredAny;
use serde_json::json;

use super::registry_client::Registry;
use crate::external_clients::consul as wire;
use crate::external_clients::http_exchange::encoded;
use crate::external_clients::secret_files::Secrets;

/// An answer that is not there by then is taken for a failure.
const PATIENCE: Duration = Duration::from_secs(10);

/// The least that Consul knows.
const FORGOTTEN_AFTER: &str = "1m";

/// How a service is stays true until something else is said. Consul wants to know a span.
const FOR_GOOD: &str = "876000h";

/// An agent that is told of services.
#[derive(Debug)]
pub(super) struct Consul {
    api: wire::Consul,
    tags: Vec<String>,
    ttl: Duration,
}

impl Consul {
    pub(super) fn new(agent: &ConsulAgent, ttl: Duration, secrets: &Secrets) -> Self {
        let ConsulAgent { url, tags, token_file, verify, tls } = agent;
        let api = wire::Consul::new(url, token_file.as_deref(), (tls, *verify), secrets);
        Self { api, tags: tags.clone(), ttl }
    }

    /// The inner error is Consul's own.
    async fn put(
        &self,
        path: &str,
        sent: &serde_json::Value,
    ) -> Result<Result<(), String>, String> {
        let answer = self.api.ask(path, Some((Method::PUT, sent.to_string())), PATIENCE).await?;
        Ok(answer.page().map(drop).map_err(String::from))
    }

    async fn register(&self, entry: &Entry, health: &Health) -> Result<Result<(), String>, String> {
        let (status, output) = match health {
            Health::Passing => ("passing", "clients are served"),
            Health::Warning(trouble) => ("warning", trouble.as_str()),
            Health::Critical => ("critical", "no real server accepts new connections"),
        };
        let sent = json!({
            "ID": entry.to_string(),
            "Name": entry.service,
            "Tags": self.tags,
            "Address": entry.address,
            "Port": entry.port.map_or(0, |(_, port)| port),
            "Meta": { "lvsmesh-fleet": entry.fleet },
            "Checks": [
                {
                    "CheckID": lives(entry),
                    "Name": "fleet",
                    "Notes": format!("heartbeat from the leader of fleet {}", entry.fleet),
                    "TTL": format!("{}ms", self.ttl.as_millis()),
                    "Status": "passing",
                    "DeregisterCriticalServiceAfter": FORGOTTEN_AFTER,
                },
                {
                    "CheckID": serves(entry),
                    "Name": "real servers",
                    "TTL": FOR_GOOD,
                    "Status": status,
                },
            ],
        });
        if let Err(reason) = self.put("/v1/agent/service/register", &sent).await? {
            return Ok(Err(reason));
        }
        // Checks that were there before keep their status.
        let sent = json!({ "Status": status, "Output": output });
        self.put(&format!("/v1/agent/check/update/{}", encoded(&serves(entry))), &sent).await
    }
}

/// The check that fails when the fleet falls silent.
fn lives(entry: &Entry) -> String {
    format!("{entry}:fleet")
}

/// The check that says how the service is.
fn serves(entry: &Entry) -> String {
    format!("{entry}:service")
}

impl Registry for Consul {
    async fn entries(&mut self) -> Result<BTreeSet<Entry>, String> {
        let answer = self.api.ask("/v1/agent/services", None, PATIENCE).await?;
        let page = answer.page().map_err(|error| self.api.failed(&error.to_string()))?;
        let services: BTreeMap<String, IgnoredAny> = serde_json::from_slice(&page)
            .map_err(|error| self.api.failed(&format!("invalid response from Consul: {error}")))?;
        Ok(services.keys().filter_map(|id| id.parse().ok()).collect())
    }

    async fn renew(&mut self, own: &BTreeSet<Entry>) -> Result<bool, String> {
        let mut all = true;
        for entry in own {
            let path = format!("/v1/agent/check/pass/{}", encoded(&lives(entry)));
            let answer = self.api.ask(&path, Some((Method::PUT, String::new())), PATIENCE).await?;
            all &= answer.status == StatusCode::OK;
        }
        Ok(all)
    }

    async fn change(&mut self, change: &Change) -> Result<Result<(), String>, String> {
        for (entry, health) in &change.put {
            if let Err(reason) = self.register(entry, health).await? {
                return Ok(Err(reason));
            }
        }
        for entry in &change.gone {
            let path = format!("/v1/agent/service/deregister/{}", encoded(&entry.to_string()));
            let answer = self.api.ask(&path, Some((Method::PUT, String::new())), PATIENCE).await?;
            // It may have forgotten it by itself.
            if answer.status != StatusCode::NOT_FOUND
                && let Err(reason) = answer.page()
            {
                return Ok(Err(reason.into()));
            }
        }
        Ok(Ok(()))
    }
}
