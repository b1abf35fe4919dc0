//! Registers services with a Consul agent. Each service has two checks: a TTL heartbeat from the fleet, and the
//! service's health.
//!
//! If the heartbeats stop, Consul removes the services from DNS after `ttl`, and from the catalog a minute later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{Method, StatusCode};
use lvsmesh_core::model::ConsulAgent;
use lvsmesh_core::service_registration::{Change, Entry, Health};
use serde::de::IgnoredAny;
use serde_json::json;

use super::registry_client::{ChangeOutcome, Registry};
use crate::external_clients::consul as wire;
use crate::external_clients::error::ClientError;
use crate::external_clients::http_exchange::{HttpResponse, percent_encode};
use crate::external_clients::secret_files::Secrets;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The minimum that Consul allows for `DeregisterCriticalServiceAfter`.
const DEREGISTER_AFTER: &str = "1m";

/// TTL of the health check in Consul: 100 years, because the status must remain valid until it is updated.
const HEALTH_CHECK_TTL: &str = "876000h";

/// Registry client for a Consul agent.
#[derive(Debug)]
pub(super) struct Consul {
    api: wire::Consul,
    url: String,
    tags: Vec<String>,
    ttl: Duration,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ConsulError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("consul at {url}: {cause}")]
    Unsuccessful { url: String, cause: ClientError },
    #[error("consul at {url}: invalid response from Consul: {cause}")]
    InvalidJson { url: String, cause: serde_json::Error },
}

impl Consul {
    pub(super) fn new(agent: &ConsulAgent, ttl: Duration, secrets: &Secrets) -> Self {
        let ConsulAgent { url, tags, token_file, verify, tls } = agent;
        let api = wire::Consul::new(url, token_file.as_deref(), (tls, *verify), secrets);
        Self { api, url: url.trim_end_matches('/').to_owned(), tags: tags.clone(), ttl }
    }

    async fn send_put(&self, path: &str, body: String) -> Result<HttpResponse, ClientError> {
        self.api.request(path, Some((Method::PUT, body)), REQUEST_TIMEOUT).await
    }

    async fn put(
        &self,
        path: &str,
        body: &serde_json::Value,
    ) -> Result<ChangeOutcome<ClientError>, ConsulError> {
        let response = self.send_put(path, body.to_string()).await?;
        Ok(match response.into_success_body() {
            Ok(_) => ChangeOutcome::Applied,
            Err(reason) => ChangeOutcome::Rejected(reason),
        })
    }

    async fn register(
        &self,
        entry: &Entry,
        health: &Health,
    ) -> Result<ChangeOutcome<ClientError>, ConsulError> {
        let (status, output) = match health {
            Health::Passing => ("passing", "clients are served"),
            Health::Warning(warning) => ("warning", warning.as_str()),
            Health::Critical => ("critical", "no real server accepts new connections"),
        };
        let body = json!({
            "ID": entry.to_string(),
            "Name": entry.service,
            "Tags": self.tags,
            "Address": entry.address,
            "Port": entry.port.map_or(0, |(_, port)| port),
            "Meta": { "lvsmesh-fleet": entry.fleet },
            "Checks": [
                {
                    "CheckID": heartbeat_check_id(entry),
                    "Name": "fleet",
                    "Notes": format!("heartbeat from the leader of fleet {}", entry.fleet),
                    "TTL": format!("{}ms", self.ttl.as_millis()),
                    "Status": "passing",
                    "DeregisterCriticalServiceAfter": DEREGISTER_AFTER,
                },
                {
                    "CheckID": health_check_id(entry),
                    "Name": "real servers",
                    "TTL": HEALTH_CHECK_TTL,
                    "Status": status,
                },
            ],
        });
        if let ChangeOutcome::Rejected(reason) =
            self.put("/v1/agent/service/register", &body).await?
        {
            return Ok(ChangeOutcome::Rejected(reason));
        }
        // Registration keeps the status of existing checks, so update it explicitly.
        let body = json!({ "Status": status, "Output": output });
        let path = format!("/v1/agent/check/update/{}", percent_encode(&health_check_id(entry)));
        self.put(&path, &body).await
    }
}

/// Returns the ID of the check that fails when the fleet stops sending heartbeats.
fn heartbeat_check_id(entry: &Entry) -> String {
    format!("{entry}:fleet")
}

/// Returns the ID of the check that reports the service's health.
fn health_check_id(entry: &Entry) -> String {
    format!("{entry}:service")
}

impl Registry for Consul {
    type Error = ConsulError;
    type Rejection = ClientError;

    async fn list_entries(&mut self) -> Result<BTreeSet<Entry>, ConsulError> {
        let response = self.api.request("/v1/agent/services", None, REQUEST_TIMEOUT).await?;
        let body = response
            .into_success_body()
            .map_err(|cause| ConsulError::Unsuccessful { url: self.url.clone(), cause })?;
        let services: BTreeMap<String, IgnoredAny> = serde_json::from_slice(&body)
            .map_err(|cause| ConsulError::InvalidJson { url: self.url.clone(), cause })?;
        Ok(services.keys().filter_map(|id| id.parse().ok()).collect())
    }

    async fn renew(&mut self, own_entries: &BTreeSet<Entry>) -> Result<bool, ConsulError> {
        let mut all_renewed = true;
        for entry in own_entries {
            let path =
                format!("/v1/agent/check/pass/{}", percent_encode(&heartbeat_check_id(entry)));
            let response = self.send_put(&path, String::new()).await?;
            all_renewed &= response.status == StatusCode::OK;
        }
        Ok(all_renewed)
    }

    async fn apply_change(
        &mut self,
        change: &Change,
    ) -> Result<ChangeOutcome<ClientError>, ConsulError> {
        for (entry, health) in &change.put {
            if let ChangeOutcome::Rejected(reason) = self.register(entry, health).await? {
                return Ok(ChangeOutcome::Rejected(reason));
            }
        }
        for entry in &change.gone {
            let path =
                format!("/v1/agent/service/deregister/{}", percent_encode(&entry.to_string()));
            let response = self.send_put(&path, String::new()).await?;
            // Consul may already have deregistered the service.
            if response.status != StatusCode::NOT_FOUND
                && let Err(reason) = response.into_success_body()
            {
                return Ok(ChangeOutcome::Rejected(reason));
            }
        }
        Ok(ChangeOutcome::Applied)
    }
}
