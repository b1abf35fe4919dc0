//! Consul discovery: the instances of a service in the catalog, and their health check status.
//!
//! Uses blocking queries instead of polling: a request with the last response's index returns when something changes.
//! Its response is only a signal to read the instances, because Consul's streaming backend, which answers blocking
//! queries since 1.10, does not say whether it has hidden any.

mod connections;

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::discovery::{InstanceHealth, Instances, Targets, Warnings};
use lvsmesh_core::model::{ConsulSource, RealServer};
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};

use super::source::Source;
use crate::blocking::queue;
use crate::external_clients::consul as wire;
use crate::external_clients::error::ClientError;
use crate::external_clients::http_exchange::percent_encode;
use crate::external_clients::secret_files::Secrets;
use connections::AgentConnections;
pub(super) use connections::ConsulConnections;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Duration of a blocking query if nothing changes. It is short because a hung agent does not close its connection.
const BLOCKING_QUERY_WAIT: Duration = Duration::from_secs(5);
/// Consul adds up to 1/16 of the wait as jitter.
const BLOCKING_QUERY_TIMEOUT: Duration = Duration::from_secs(8);

const RETRY_DELAY: Duration = Duration::from_secs(2);
const MIN_QUERY_INTERVAL: Duration = Duration::from_millis(200);

/// Interval of a pool for which no blocking query is left.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum time between two reads. Only a read shows that Consul has begun to hide instances which the pool never had.
const MAX_READ_INTERVAL: Duration = Duration::from_mins(1);

/// Time for which instances stay after Consul has hidden them. Their health is unknown meanwhile.
const HIDDEN_INSTANCES_TIMEOUT: Duration = Duration::from_mins(5);

const HIDDEN_INSTANCES_WARNING: &str = "the removal of real servers that Consul hides from the token, \
                                        which needs `service:read` and `node:read`";

/// Discovery source that watches a Consul service.
#[derive(Debug)]
pub(super) struct Consul {
    source: ConsulSource,
    api: wire::Consul,
    connections: Arc<AgentConnections>,
    /// The right to keep a blocking query open.
    watch_permit: Option<OwnedSemaphorePermit>,
    /// `X-Consul-Index` for the next blocking query, or `None` if the next read is to provide it.
    last_consul_index: Option<u64>,
    /// The last result of `snapshot`. A changed ACL policy changes Consul's answer, but not its index.
    reported: Listing,
    /// The instances of the last unfiltered response that no response has listed since.
    last_unfiltered: Instances,
    /// When the current series of filtered responses began.
    filtered_since: Option<Instant>,
}

/// One response of Consul.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Listing {
    instances: Instances,
    warnings: Warnings,
    /// Whether Consul reports that it has omitted instances which the token may not see.
    is_filtered: bool,
}

impl Listing {
    /// Whether this response to a blocking query shows a change since the last `read`.
    fn differs_from(&self, read: &Self) -> bool {
        self.instances != read.instances
            || self.warnings != read.warnings
            || (self.is_filtered && !read.is_filtered)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ConsulError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("consul at {url}: {cause}")]
    Response { url: String, cause: ResponseError },
    /// Consul omits the instances that a token may not see, without an error.
    #[error(
        "consul returned no real servers; if it has some, the token needs `service:read` and `node:read`"
    )]
    Empty,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ResponseError {
    #[error(transparent)]
    Unsuccessful(ClientError),
    #[error("invalid response from Consul: {0}")]
    InvalidJson(serde_json::Error),
    #[error("{first_warning}")]
    NoUsableInstance { first_warning: String },
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
    #[serde(default)]
    checks: Vec<Check>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    address: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    /// If empty, the node's address applies.
    #[serde(default)]
    address: String,
    port: i64,
    weights: Option<Weights>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: i64,
    warning: i64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(default, rename = "CheckID")]
    id: String,
    status: String,
}

impl Check {
    fn is_failing(&self) -> bool {
        self.status != "passing" && self.status != "warning"
    }

    /// Whether this is one of the critical checks that `consul maint` adds to a node or a service.
    fn is_maintenance(&self) -> bool {
        self.id == "_node_maintenance" || self.id.starts_with("_service_maintenance:")
    }
}

impl Consul {
    pub(super) fn new(
        source: &ConsulSource,
        secrets: &Secrets,
        connections: &ConsulConnections,
    ) -> Self {
        let ConsulSource { url, token_file, verify, tls, .. } = source;
        let api = wire::Consul::new(url, token_file.as_deref(), (tls, *verify), secrets);
        Self {
            source: source.clone(),
            api,
            connections: connections.to_agent(url),
            watch_permit: None,
            last_consul_index: None,
            reported: Listing::default(),
            last_unfiltered: Instances::default(),
            filtered_since: None,
        }
    }

    /// Fetches all instances and the response's index. With `after_index`, blocks until there is a newer result.
    async fn fetch_instances(
        &self,
        after_index: Option<u64>,
    ) -> Result<(Option<u64>, Listing), ConsulError> {
        let ConsulSource { service, datacenter, tags, .. } = &self.source;
        let mut path = format!("/v1/health/service/{}?", percent_encode(service));
        // Writing to a String cannot fail.
        for tag in tags {
            let _ = write!(path, "tag={}&", percent_encode(tag));
        }
        if let Some(datacenter) = datacenter {
            let _ = write!(path, "dc={}&", percent_encode(datacenter));
        }
        let mut timeout = REQUEST_TIMEOUT;
        if let Some(index) = after_index {
            let _ = write!(path, "index={index}&wait={}s", BLOCKING_QUERY_WAIT.as_secs());
            timeout = BLOCKING_QUERY_TIMEOUT;
        }
        let with_url = |cause| ConsulError::Response {
            url: self.source.url.trim_end_matches('/').to_owned(),
            cause,
        };
        let response = self.api.request(path.trim_end_matches(['?', '&']), None, timeout).await?;
        let index = response.headers.get("x-consul-index");
        let index =
            index.and_then(|index| index.to_str().ok()?.parse().ok()).filter(|&index| index > 0);
        let filtered = response.headers.get("x-consul-results-filtered-by-acls");
        let is_filtered = filtered.is_some_and(|it| it == "true");
        let body = response
            .into_success_body()
            .map_err(|error| with_url(ResponseError::Unsuccessful(error)))?;
        let found = queue::DISCOVERY.run(body.len(), move || {
            serde_json::from_slice(&body).map(|all: Vec<Instance>| parse_instances(&all))
        });
        let found = found.await.map_err(|error| with_url(ResponseError::InvalidJson(error)))?;
        match found.warnings.kept.first() {
            Some(warning) if found.instances.is_empty() => {
                Err(with_url(ResponseError::NoUsableInstance { first_warning: warning.clone() }))
            }
            Some(_) | None => Ok((index, Listing { is_filtered, ..found })),
        }
    }

    fn keeps_hidden_instances(&self) -> bool {
        self.filtered_since.is_some() && !self.last_unfiltered.is_empty()
    }

    /// Adds the instances that have been missing ever since Consul began to filter its responses.
    fn keep_hidden_instances(&mut self, listing: Listing) -> Targets {
        let Listing { mut instances, mut warnings, is_filtered } = listing;
        self.filtered_since = is_filtered.then(|| self.filtered_since.unwrap_or_else(Instant::now));
        if self.filtered_since.is_some_and(|it| it.elapsed() >= HIDDEN_INSTANCES_TIMEOUT) {
            self.last_unfiltered = Instances::default();
        }
        if is_filtered {
            self.last_unfiltered.subtract(&instances);
            self.last_unfiltered.iter().for_each(|(server, health)| instances.add(server, health));
            if !self.last_unfiltered.is_empty() {
                warnings.add(|| HIDDEN_INSTANCES_WARNING.to_owned());
            }
        } else {
            self.last_unfiltered.clone_from(&instances);
        }
        instances.into_targets().with_warnings(warnings)
    }
}

impl Source for Consul {
    type Error = ConsulError;

    async fn wait_until_due(&mut self) {
        if self.last_consul_index.is_none() {
            return sleep(RETRY_DELAY).await;
        }
        self.watch_permit = self.watch_permit.take().or_else(|| self.connections.try_watch());
        if self.watch_permit.is_none() {
            self.last_consul_index = None;
            return sleep(POLL_INTERVAL).await;
        }
        let read_at = Instant::now() + MAX_READ_INTERVAL;
        while let Some(last_index) = self.last_consul_index {
            sleep(MIN_QUERY_INTERVAL).await;
            let retry_at = Instant::now() + RETRY_DELAY;
            let Ok((index, found)) = self.fetch_instances(Some(last_index)).await else {
                // The next snapshot reports the error.
                self.last_consul_index = None;
                return sleep_until(retry_at).await;
            };
            // An index that goes backwards indicates that Consul was reset (Consul documentation, "Blocking Queries").
            self.last_consul_index = index.filter(|&index| index >= last_index);
            if found.differs_from(&self.reported)
                || self.keeps_hidden_instances()
                || Instant::now() >= read_at
            {
                return;
            }
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, ConsulError> {
        let result = self.connections.read(self.fetch_instances(None)).await;
        let (index, found) = result.inspect_err(|_| self.last_consul_index = None)?;
        // The streaming backend may count differently, so its own index is the one to wait for.
        self.last_consul_index = self.last_consul_index.or(index);
        self.reported.clone_from(&found);
        if found.instances.is_empty() {
            return Err(ConsulError::Empty);
        }
        Ok(self.keep_hidden_instances(found))
    }
}

/// Converts instances to real servers, weighted as in Consul DNS: an instance with a warning gets its warning weight,
/// and a failing instance is unhealthy.
fn parse_instances(instances: &[Instance]) -> Listing {
    let mut listing = Listing::default();
    for Instance { node, service, checks } in instances {
        let Service { id, address, port, weights } = service;
        let has_warning = checks.iter().any(|check| check.status == "warning");
        let failing = || checks.iter().filter(|check| check.is_failing());
        let is_in_maintenance = failing().any(Check::is_maintenance);
        let is_failing = failing().any(|check| !check.is_maintenance());
        let health = match (is_failing, is_in_maintenance) {
            (true, true) => InstanceHealth::FailingInMaintenance,
            (true, false) => InstanceHealth::Failing,
            (false, true) => InstanceHealth::InMaintenance,
            (false, false) if has_warning => InstanceHealth::Degraded,
            (false, false) => InstanceHealth::Healthy,
        };
        let address = if address.is_empty() { &node.address } else { address };
        let endpoint =
            address.parse::<IpAddr>().ok().zip(u16::try_from(*port).ok().filter(|&port| port > 0));
        let Some((address, port)) = endpoint else {
            listing.warnings.add(|| format!("instance {id}: invalid address {address}:{port}"));
            continue;
        };
        let weight =
            weights.as_ref().map_or(1, |it| if has_warning { it.warning } else { it.passing });
        let weight = u32::try_from(weight.clamp(0, 65_535)).unwrap_or_default();
        listing.instances.add(RealServer::new(address, port, weight), health);
    }
    listing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instances_to_targets(instances: &[Instance]) -> Targets {
        let Listing { instances, warnings, .. } = parse_instances(instances);
        instances.into_targets().with_warnings(warnings)
    }

    #[test]
    fn instances_are_weighted_as_in_consul_dns() {
        let instance = |id: &str, address: &str, port: i64, status: &str| {
            serde_json::json!({
                "Node": { "Address": "10.0.0.9" },
                "Service": { "ID": id, "Address": address, "Port": port, "Weights": { "Passing": 5, "Warning": 2 } },
                "Checks": [{ "Status": "passing" }, { "Status": status }],
            })
        };
        let response = serde_json::json!([
            instance("a", "10.0.0.1", 80, "passing"),
            instance("b", "10.0.0.2", 80, "warning"),
            instance("c", "10.0.0.3", 80, "critical"),
            instance("d", "", 81, "passing"),
            instance("e", "web.example", 80, "passing"),
            instance("f", "10.0.0.4", 0, "passing"),
            { "Node": { "Address": "10.0.0.8" }, "Service": { "ID": "g", "Port": 80 } },
        ]);
        let found =
            instances_to_targets(&serde_json::from_value::<Vec<Instance>>(response).unwrap());
        assert_eq!(found.unhealthy, ["10.0.0.3:80".parse().unwrap()].into());
        let formatted =
            found.real_servers.iter().map(|it| format!("{} {}", it.socket_addr(), it.weight));
        assert_eq!(
            formatted.collect::<Vec<_>>(),
            ["10.0.0.1:80 5", "10.0.0.2:80 2", "10.0.0.3:80 5", "10.0.0.8:80 1", "10.0.0.9:81 5"]
        );
        assert_eq!(
            found.ignored,
            [
                "instance e: invalid address web.example:80",
                "instance f: invalid address 10.0.0.4:0"
            ]
        );
    }

    #[test]
    fn hidden_instances_are_removed_after_their_timeout() {
        let source = ConsulSource {
            service: "web".to_owned(),
            url: "http://127.0.0.1:8500".to_owned(),
            datacenter: None,
            tags: Vec::new(),
            token_file: None,
            verify: true,
            tls: Default::default(),
        };
        let mut consul =
            Consul::new(&source, &Secrets::below("/".as_ref()), &ConsulConnections::default());
        let count_kept = |consul: &mut Consul, listed: u8, is_filtered: bool| {
            let servers = (1..=listed).map(|host| RealServer::new([10, 0, 0, host].into(), 80, 1));
            let instances = Instances::healthy(servers);
            let listing = Listing { instances, is_filtered, ..Listing::default() };
            consul.keep_hidden_instances(listing).real_servers.len()
        };
        assert_eq!(count_kept(&mut consul, 3, false), 3);
        assert_eq!(count_kept(&mut consul, 2, true), 3);
        consul.filtered_since = consul.filtered_since.map(|it| it - HIDDEN_INSTANCES_TIMEOUT);
        assert_eq!(count_kept(&mut consul, 2, true), 2);
    }

    #[test]
    fn only_the_first_invalid_instances_are_named() {
        let instance = serde_json::json!({ "Node": { "Address": "web" }, "Service": { "ID": "a", "Port": 80 } });
        let instances: Vec<Instance> = serde_json::from_value(vec![instance; 250].into()).unwrap();
        let found = instances_to_targets(&instances);
        assert_eq!((found.ignored.len(), found.more_ignored), (100, 150));
    }
}
