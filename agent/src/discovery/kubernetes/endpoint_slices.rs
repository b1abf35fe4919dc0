//! What a Kubernetes says of a service's endpoints: slices of up to a hundred, each an object of its own, all with the label `kubernetes.io/service-name`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::RealServer;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// A slice that has it gives its endpoints that weight; others give them 1.
const WEIGHT: &str = "lvsmesh/weight";

/// HTTP's own word for it, in events as well: changes since then are not known any more.
pub(super) const GONE: u16 = 410;

/// All slices of a service, as of one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Slices {
    /// Of that moment. What it is made of means nothing to others.
    version: String,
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
    /// All of one machine; the first does.
    addresses: Vec<String>,
    #[serde(default)]
    conditions: Conditions,
}

/// Nothing said of `ready` is a yes, of `serving` the same as `ready`, and of `terminating` a no.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Port {
    /// Absent or empty if the service has only one.
    name: Option<String>,
    /// Absent: any.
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

/// A line of a watch.
#[derive(Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
enum Event {
    Added(Slice),
    Modified(Slice),
    Deleted(Slice),
    /// Nothing has changed until then.
    Bookmark(Bookmark),
    Error(Status),
}

#[derive(Deserialize)]
struct Bookmark {
    metadata: ListMetadata,
}

/// Why something was not done.
#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) code: Option<u16>,
    #[serde(default)]
    pub(super) message: String,
}

/// What a line of a watch comes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WatchEvent {
    /// Slices are others than before.
    Change,
    /// Only time has passed.
    Nothing,
    /// The slices have to be listed again, because of that.
    Lost(String),
}

pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    serde_json::from_slice(bytes)
        .map_err(|error| format!("invalid response from Kubernetes: {error}"))
}

impl Slices {
    /// Reads a list.
    pub(super) fn listed(bytes: &[u8]) -> Result<Self, String> {
        let list: List = read(bytes)?;
        let named = |slice: Slice| (slice.metadata.name.clone(), slice);
        let by_name = list.items.into_iter().flatten().map(named).collect();
        Ok(Self { version: list.metadata.resource_version, by_name })
    }

    /// From where on changes are news.
    pub(super) fn version(&self) -> &str {
        &self.version
    }

    /// Takes a line of a watch.
    pub(super) fn hear(&mut self, line: &[u8]) -> WatchEvent {
        let event = match read(line) {
            Ok(event) => event,
            Err(reason) => return WatchEvent::Lost(reason),
        };
        let slice = match event {
            Event::Added(slice) | Event::Modified(slice) => {
                self.version.clone_from(&slice.metadata.resource_version);
                let (name, known) =
                    (slice.metadata.name.clone(), self.by_name.get(&slice.metadata.name));
                let same = known.is_some_and(|known| known.says_the_same_as(&slice));
                self.by_name.insert(name, slice);
                return if same { WatchEvent::Nothing } else { WatchEvent::Change };
            }
            Event::Deleted(slice) => slice,
            Event::Bookmark(Bookmark { metadata }) => {
                self.version = metadata.resource_version;
                return WatchEvent::Nothing;
            }
            Event::Error(Status { code, message }) => {
                let code = code.map_or_else(String::new, |code| format!("{code} "));
                return WatchEvent::Lost(format!("{code}{message}"));
            }
        };
        self.by_name.remove(&slice.metadata.name);
        self.version = slice.metadata.resource_version;
        WatchEvent::Change
    }

    /// The endpoints as real servers, at the port of that name; `None`: at the only one.
    ///
    /// One that stops and still serves gets no new connections, unless all do: then they are better than nobody.
    pub(super) fn targets(&self, port: Option<&str>) -> Result<Targets, String> {
        let mut found: BTreeMap<SocketAddr, (Phase, u32)> = BTreeMap::new();
        let mut ignored = BTreeSet::new();
        for slice in self.by_name.values() {
            let name = &slice.metadata.name;
            let at = match slice.port(port) {
                Ok(at) => at,
                Err(reason) => {
                    ignored.insert(format!("slice {name}: {reason}"));
                    continue;
                }
            };
            let weight = slice.metadata.labels.get(WEIGHT);
            let weight = weight.map_or(Ok(1), |weight| weight.parse::<u16>());
            let Ok(weight) = weight else {
                ignored.insert(format!(
                    "slice {name}: invalid label {WEIGHT}: expected a weight from 0 to 65535"
                ));
                continue;
            };
            for endpoint in slice.endpoints.iter().flatten() {
                let Some(phase) = endpoint.conditions.phase() else { continue };
                let Some(Ok(address)) =
                    endpoint.addresses.first().map(|first| first.parse::<IpAddr>())
                else {
                    let kind = &slice.address_type;
                    ignored.insert(format!("slice {name}: unsupported address type {kind}"));
                    continue;
                };
                let own = (phase, u32::from(weight));
                // While an endpoint moves from one slice to another, it is in both.
                match found.entry(SocketAddr::new(address, at)) {
                    Entry::Vacant(entry) => _ = entry.insert(own),
                    Entry::Occupied(mut entry) => _ = entry.insert(own.max(*entry.get())),
                }
            }
        }
        if let (true, Some(first)) = (found.is_empty(), ignored.first()) {
            return Err(first.clone());
        }
        let none_ready = !found.values().any(|(phase, _)| *phase == Phase::Ready);
        let unready = found.iter().filter(|(_, (phase, _))| *phase == Phase::Unready);
        let unhealthy = unready.map(|(at, _)| *at).collect();
        let real_servers = found.into_iter().map(|(at, (phase, weight))| {
            let weight = if phase != Phase::Terminating || none_ready { weight } else { 0 };
            RealServer::new(at.ip(), at.port(), weight)
        });
        Ok(Targets {
            real_servers: real_servers.collect(),
            unhealthy,
            ignored: ignored.into_iter().collect(),
        })
    }
}

impl Slice {
    fn says_the_same_as(&self, other: &Self) -> bool {
        let weight = |slice: &Self| slice.metadata.labels.get(WEIGHT).cloned();
        (&self.endpoints, &self.ports, weight(self))
            == (&other.endpoints, &other.ports, weight(other))
    }

    fn port(&self, wanted: Option<&str>) -> Result<u16, String> {
        let ports = self.ports.iter().flatten();
        let fitting = ports.filter(|port| {
            wanted.is_none_or(|wanted| port.name.as_deref().unwrap_or_default() == wanted)
        });
        // DNS has one port for TCP and UDP, with two names.
        let fitting: BTreeSet<u16> =
            fitting.filter_map(|port| port.port).filter(|&port| port > 0).collect();
        match (fitting.len(), fitting.first(), wanted) {
            (1, Some(&port), _) => Ok(port),
            (0, _, Some(wanted)) => Err(format!("has no port `{wanted}`; it has {}", self.ports())),
            (0, _, None) => Err("has no port".to_owned()),
            _ => Err(format!("has several ports ({}); choose one with `port`", self.ports())),
        }
    }

    fn ports(&self) -> String {
        let told = |port: &Port| {
            let name = port.name.as_deref().filter(|name| !name.is_empty()).unwrap_or("unnamed");
            port.port.map_or_else(|| name.to_owned(), |port| format!("{name} ({port})"))
        };
        let all: Vec<String> = self.ports.iter().flatten().map(told).collect();
        if all.is_empty() { "none".to_owned() } else { all.join(", ") }
    }
}

/// The best last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Unready,
    /// And still serving.
    Terminating,
    Ready,
}

impl Conditions {
    /// `None`: it has stopped.
    fn phase(self) -> Option<Phase> {
        let ready = self.ready.unwrap_or(true);
        match (ready, self.serving.unwrap_or(ready), self.terminating.unwrap_or(false)) {
            (_, true, true) => Some(Phase::Terminating),
            (true, _, false) => Some(Phase::Ready),
            (false, _, false) => Some(Phase::Unready),
            (_, false, true) => None,
        }
    }
}
