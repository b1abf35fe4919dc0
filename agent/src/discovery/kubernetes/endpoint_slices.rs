//! A Kubernetes service's EndpointSlices: objects of up to 100 endpoints, labelled `kubernetes.io/service-name`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::discovery::{InstanceHealth, Instances, Targets};
use lvsmesh_core::model::RealServer;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Slice label that sets the weight of the slice's endpoints. The default weight is 1.
const WEIGHT_LABEL: &str = "lvsmesh/weight";

/// HTTP 410, also used in watch events: the requested resource version has expired.
pub(super) const STATUS_GONE: u16 = 410;

/// All EndpointSlices of a service at one resource version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Slices {
    /// Kubernetes' opaque `resourceVersion`, from which a watch resumes.
    resource_version: String,
    by_name: BTreeMap<String, Slice>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Slice {
    metadata: Metadata,
    #[serde(default)]
    address_type: String,
    endpoints: Option<Vec<Endpoint>>,
    ports: Option<Vec<Port>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[serde(default)]
    name: String,
    resource_version: String,
    #[serde(default)]
    labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Endpoint {
    /// Addresses of the same endpoint. Only the first is used.
    addresses: Vec<String>,
    #[serde(default)]
    conditions: Conditions,
}

/// Endpoint conditions. If absent, `ready` is true, `serving` equals `ready`, and `terminating` is false.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Port {
    /// The port's name. Absent or empty if the service has a single port.
    name: Option<String>,
    /// If absent, the endpoints accept all ports.
    port: Option<u16>,
}

#[derive(Deserialize)]
struct List {
    metadata: ListMetadata,
    items: Option<Vec<Slice>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListMetadata {
    resource_version: String,
}

/// One line of a watch response.
#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
enum Event {
    Added(Slice),
    Modified(Slice),
    Deleted(Slice),
    /// Advances the resource version without a change.
    Bookmark(Bookmark),
    Error(Status),
}

#[derive(Deserialize)]
struct Bookmark {
    metadata: ListMetadata,
}

/// Kubernetes `Status` object, which describes a failed request.
#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) code: Option<u16>,
    #[serde(default)]
    pub(super) message: String,
}

/// Effect of one watch event on the cached slices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WatchEvent {
    Changed,
    Unchanged,
    /// The slices must be listed again, for the given reason.
    RelistNeeded(String),
}

#[derive(Debug, thiserror::Error)]
#[error("invalid response from Kubernetes: {0}")]
pub(super) struct InvalidJson(serde_json::Error);

#[derive(Debug, thiserror::Error)]
#[error("{first_warning}")]
pub(super) struct NoUsableEndpoint {
    first_warning: String,
}

#[derive(Debug, thiserror::Error)]
enum PortError {
    #[error("has no port")]
    Missing,
    #[error("has no port `{name}`; it has {available}")]
    UnknownName { name: String, available: String },
    #[error("has several ports ({available}); choose one with `port`")]
    Ambiguous { available: String },
}

pub(super) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, InvalidJson> {
    serde_json::from_slice(bytes).map_err(InvalidJson)
}

impl Slices {
    pub(super) fn parse_list(bytes: &[u8]) -> Result<Self, InvalidJson> {
        let list: List = parse_json(bytes)?;
        let with_name = |slice: Slice| (slice.metadata.name.clone(), slice);
        let by_name = list.items.into_iter().flatten().map(with_name).collect();
        Ok(Self { resource_version: list.metadata.resource_version, by_name })
    }

    pub(super) fn resource_version(&self) -> &str {
        &self.resource_version
    }

    pub(super) fn apply_watch_event(&mut self, line: &[u8]) -> WatchEvent {
        let event = match parse_json(line) {
            Ok(event) => event,
            Err(error) => return WatchEvent::RelistNeeded(error.to_string()),
        };
        let slice = match event {
            Event::Added(slice) | Event::Modified(slice) => {
                self.resource_version.clone_from(&slice.metadata.resource_version);
                let (name, previous) =
                    (slice.metadata.name.clone(), self.by_name.get(&slice.metadata.name));
                let is_unchanged =
                    previous.is_some_and(|previous| previous.has_same_targets(&slice));
                self.by_name.insert(name, slice);
                return if is_unchanged { WatchEvent::Unchanged } else { WatchEvent::Changed };
            }
            Event::Deleted(slice) => slice,
            Event::Bookmark(Bookmark { metadata }) => {
                self.resource_version = metadata.resource_version;
                return WatchEvent::Unchanged;
            }
            Event::Error(Status { code, message }) => {
                let code = code.map_or_default(|code| format!("{code} "));
                return WatchEvent::RelistNeeded(format!("{code}{message}"));
            }
        };
        self.by_name.remove(&slice.metadata.name);
        self.resource_version = slice.metadata.resource_version;
        WatchEvent::Changed
    }

    /// Whether the service certainly has no endpoint. Without any slice, it may only be misnamed.
    pub(super) fn exist_and_are_empty(&self) -> bool {
        !self.by_name.is_empty() && self.by_name.values().all(Slice::is_empty)
    }

    /// Converts the endpoints to real servers on the named `port`, or on the only port if `None`.
    ///
    /// A terminating endpoint that still serves gets weight 0, unless no endpoint is ready.
    pub(super) fn targets(&self, port: Option<&str>) -> Result<Targets, NoUsableEndpoint> {
        let mut found = Instances::default();
        let mut ignored = BTreeSet::new();
        // The slice of a service without pods has no ports either.
        for slice in self.by_name.values().filter(|slice| !slice.is_empty()) {
            let name = &slice.metadata.name;
            let port_number = match slice.select_port(port) {
                Ok(port_number) => port_number,
                Err(reason) => {
                    ignored.insert(format!("slice {name}: {reason}"));
                    continue;
                }
            };
            let weight = slice.metadata.labels.get(WEIGHT_LABEL);
            let weight = weight.map_or(Ok(1), |weight| weight.parse::<u16>());
            let Ok(weight) = weight else {
                ignored.insert(format!(
                    "slice {name}: invalid label {WEIGHT_LABEL}: expected a weight from 0 to 65535"
                ));
                continue;
            };
            for endpoint in slice.endpoints.iter().flatten() {
                let Some(health) = endpoint.conditions.health() else { continue };
                let Some(Ok(address)) =
                    endpoint.addresses.first().map(|first| first.parse::<IpAddr>())
                else {
                    let address_type = &slice.address_type;
                    ignored
                        .insert(format!("slice {name}: unsupported address type {address_type}"));
                    continue;
                };
                // While an endpoint moves from one slice to another, it is in both.
                found.add(RealServer::new(address, port_number, weight.into()), health);
            }
        }
        if let (true, Some(first)) = (found.is_empty(), ignored.first()) {
            return Err(NoUsableEndpoint { first_warning: first.clone() });
        }
        let has_ready = found.iter().any(|(_, health)| health == InstanceHealth::Healthy);
        let weighted = found.iter().map(|(server, health)| {
            let is_draining = has_ready && health == InstanceHealth::Degraded;
            (RealServer { weight: if is_draining { 0 } else { server.weight }, ..server }, health)
        });
        let found = weighted.collect::<Instances>().into_targets();
        Ok(found.with_warnings(ignored.into_iter().collect()))
    }

    /// Estimates the size of the slices as JSON, in bytes.
    pub(super) fn estimated_len(&self) -> usize {
        const ENDPOINT_LEN: usize = 100;
        let endpoint_count = |slice: &Slice| slice.endpoints.as_ref().map_or(0, Vec::len);
        self.by_name.values().map(endpoint_count).sum::<usize>() * ENDPOINT_LEN
    }
}

impl Slice {
    fn is_empty(&self) -> bool {
        self.endpoints.iter().flatten().all(|endpoint| endpoint.conditions.health().is_none())
    }

    fn has_same_targets(&self, other: &Self) -> bool {
        let weight = |slice: &Self| slice.metadata.labels.get(WEIGHT_LABEL).cloned();
        (&self.endpoints, &self.ports, weight(self))
            == (&other.endpoints, &other.ports, weight(other))
    }

    fn select_port(&self, port_name: Option<&str>) -> Result<u16, PortError> {
        let ports = self.ports.iter().flatten();
        let matching = ports.filter(|port| {
            port_name.is_none_or(|port_name| port.name.as_deref().unwrap_or_default() == port_name)
        });
        // DNS has one port for TCP and UDP, with two names.
        let matching: BTreeSet<u16> =
            matching.filter_map(|port| port.port).filter(|&port| port > 0).collect();
        match (matching.len(), matching.first(), port_name) {
            (1, Some(&port), _) => Ok(port),
            (0, _, Some(port_name)) => Err(PortError::UnknownName {
                name: port_name.to_owned(),
                available: self.format_ports(),
            }),
            (0, _, None) => Err(PortError::Missing),
            _ => Err(PortError::Ambiguous { available: self.format_ports() }),
        }
    }

    fn format_ports(&self) -> String {
        let format_port = |port: &Port| {
            let name = port.name.as_deref().filter(|name| !name.is_empty()).unwrap_or("unnamed");
            port.port.map_or_else(|| name.to_owned(), |port| format!("{name} ({port})"))
        };
        let descriptions: Vec<String> = self.ports.iter().flatten().map(format_port).collect();
        if descriptions.is_empty() { "none".to_owned() } else { descriptions.join(", ") }
    }
}

impl Conditions {
    /// Returns `None` for a terminating endpoint that no longer serves.
    fn health(self) -> Option<InstanceHealth> {
        let ready = self.ready.unwrap_or(true);
        match (ready, self.serving.unwrap_or(ready), self.terminating.unwrap_or(false)) {
            (_, true, true) => Some(InstanceHealth::Degraded),
            (true, _, false) => Some(InstanceHealth::Healthy),
            (false, _, false) => Some(InstanceHealth::Failing),
            (_, false, true) => None,
        }
    }
}
