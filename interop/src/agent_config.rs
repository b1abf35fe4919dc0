//! The script and tracking sections of a director's `agent.toml`. The agent has its own, strict parser.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lvsmesh_core::model::SetName;
use serde::{Deserialize, Deserializer, Serialize};

/// Scripts or tracked items, by name.
pub type Entries = BTreeMap<String, Entry>;

/// One director's `agent.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentFile {
    pub name: Option<String>,
    pub roles: Vec<String>,
    /// Maps the document's interface names to this machine's.
    #[serde(skip_serializing_if = "is_default")]
    pub interfaces: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub checks: Section,
    #[serde(skip_serializing_if = "is_default", deserialize_with = "deserialize_track")]
    pub track: Section,
    #[serde(skip_serializing_if = "is_default")]
    pub notify: Section,
}

/// The `checks`, `track` or `notify` section. Each section uses a subset of these keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Section {
    /// This director's base priority, to which tracking weights are added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Addresses from which a health check's `source` selects.
    #[serde(skip_serializing_if = "is_default")]
    pub source_addresses: Vec<IpAddr>,
    pub fifo: Option<String>,
    /// Services that are notified as down when the agent stops.
    #[serde(skip_serializing_if = "is_default")]
    pub down_at_stop: Vec<String>,
    /// Maximum time that a notify script may delay the scripts of the next state.
    pub wait: Option<String>,
    /// Keys set directly in the section: the default `user` and timing of its entries, and `notify.command`.
    #[serde(flatten)]
    pub usual: Entry,
    /// The base priority by failover set: the table form of the key `priority`. Empty if `priority` is set.
    #[serde(
        rename(serialize = "priority"),
        skip_deserializing,
        skip_serializing_if = "is_default"
    )]
    pub set_priorities: BTreeMap<String, u8>,
    #[serde(skip_serializing_if = "is_default")]
    pub commands: BTreeMap<String, Vec<String>>,
    /// Instance names passed to notify scripts, by VIP group.
    #[serde(skip_serializing_if = "is_default")]
    pub instances: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub script: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub process: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub file: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub interface: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub port: Entries,
}

/// A script or a tracked item. Each kind uses a subset of these keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub vip: Option<String>,
    pub service: Option<String>,
    pub real_server: Option<String>,
    /// States that trigger a notify script.
    pub on: Option<Vec<String>>,
    pub command: Option<Vec<String>>,
    pub user: Option<User>,
    pub group: Option<String>,
    pub process: Option<String>,
    pub full_command: Option<bool>,
    pub arguments: Option<Vec<String>>,
    /// How a tracked process's `arguments` are compared: `exact`, `initial` or `partial`.
    #[serde(rename = "match")]
    pub matching: Option<String>,
    /// Minimum number of matching processes.
    pub quorum: Option<u32>,
    pub quorum_max: Option<u32>,
    pub path: Option<String>,
    pub interface: Option<String>,
    pub address: Option<String>,
    pub interval: Option<String>,
    pub timeout: Option<String>,
    pub fall: Option<u32>,
    pub rise: Option<u32>,
    pub weight: Option<i32>,
    /// Whether the director may hold the VIPs only while this tracked item passes.
    pub mandatory: Option<bool>,
    /// The failover sets for which this tracked item counts. `None` means all.
    pub sets: Option<Vec<String>>,
    /// If set, the notify script is retried and repeated while this machine is master.
    pub ensure: Option<String>,
}

/// The user account that runs a script.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum User {
    One(String),
    /// Candidate users, of which the first that exists is used.
    First(Vec<String>),
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads the `track` section, whose `priority` is a number or a table by failover set.
fn deserialize_track<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Section, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a priority, or a table of priorities by failover set")]
    enum Priority {
        All(u8),
        BySet(BTreeMap<String, u8>),
    }
    #[derive(Deserialize)]
    struct Track {
        priority: Option<Priority>,
        #[serde(flatten)]
        section: Section,
    }

    let Track { priority, mut section } = Track::deserialize(deserializer)?;
    match priority {
        Some(Priority::All(priority)) => section.priority = Some(priority),
        Some(Priority::BySet(priorities)) => section.set_priorities = priorities,
        None => {}
    }
    Ok(section)
}

impl AgentFile {
    /// Whether the file has any settings besides the name and the roles.
    pub fn is_needed(&self) -> bool {
        !(self.interfaces.is_empty()
            && [&self.checks, &self.track, &self.notify].into_iter().all(is_default))
    }

    pub fn text(&self) -> Result<String, toml::ser::Error> {
        let header = "# Written by lvsctl import keepalived. Install it as /etc/lvsmesh/agent.toml; `lvs-agent init` or `join` adds what is missing.";
        Ok(format!("{header}\n\n{}", toml::to_string(self)?))
    }
}

impl Section {
    /// Returns the names of the section's scripts and tracked items.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        [&self.script, &self.process, &self.file, &self.interface, &self.port]
            .into_iter()
            .flat_map(BTreeMap::keys)
    }

    /// Returns the section's scripts and tracked items.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        [&self.script, &self.process, &self.file, &self.interface, &self.port]
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// Returns the director's base priority in `set`.
    pub(crate) fn priority_in(&self, set: &SetName) -> Option<u8> {
        self.priority.or_else(|| self.set_priorities.get(&set.to_string()).copied())
    }
}

impl Entry {
    /// Whether this tracked item names `set`, or no sets at all.
    pub(crate) fn counts_for(&self, set: &SetName) -> bool {
        self.sets.as_ref().is_none_or(|names| names.iter().any(|name| SetName::new(name) == *set))
    }
}
