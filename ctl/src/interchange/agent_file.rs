//! The parts of a director's `agent.toml` that stand for keepalived's scripts and tracking. The agent has its own, strict reader.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Entries by name.
pub(crate) type Entries = BTreeMap<String, Entry>;

/// One director's file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AgentFile {
    pub(crate) name: Option<String>,
    pub(crate) roles: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) interfaces: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) checks: Section,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) track: Section,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) notify: Section,
}

/// `checks`, `track` or `notify`; each has some of these keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Section {
    pub(crate) priority: Option<u8>,
    pub(crate) fifo: Option<String>,
    /// `user`, the timing, and `notify.command`.
    #[serde(flatten)]
    pub(crate) usual: Entry,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) commands: BTreeMap<String, Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) instances: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) script: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) process: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) file: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) interface: Entries,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) port: Entries,
}

/// A script or a tracked thing; each kind has some of these keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub(crate) vip: Option<String>,
    pub(crate) service: Option<String>,
    pub(crate) real_server: Option<String>,
    pub(crate) on: Option<Vec<String>>,
    pub(crate) command: Option<Vec<String>>,
    pub(crate) user: Option<User>,
    pub(crate) group: Option<String>,
    pub(crate) process: Option<String>,
    pub(crate) full_command: Option<bool>,
    pub(crate) arguments: Option<Vec<String>>,
    #[serde(rename = "match")]
    pub(crate) matching: Option<String>,
    pub(crate) quorum: Option<u32>,
    pub(crate) quorum_max: Option<u32>,
    pub(crate) path: Option<String>,
    pub(crate) interface: Option<String>,
    pub(crate) address: Option<String>,
    pub(crate) interval: Option<String>,
    pub(crate) timeout: Option<String>,
    pub(crate) fall: Option<u32>,
    pub(crate) rise: Option<u32>,
    pub(crate) weight: Option<i32>,
}

/// Whom a script runs as.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum User {
    One(String),
    /// The first that exists.
    First(Vec<String>),
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl AgentFile {
    /// Whether the director needs it.
    pub(crate) fn is_needed(&self) -> bool {
        !(self.interfaces.is_empty()
            && [&self.checks, &self.track, &self.notify].into_iter().all(is_default))
    }

    pub(crate) fn text(&self) -> Result<String, toml::ser::Error> {
        let head = "# Written by lvsctl import keepalived. Install it as /etc/lvsmesh/agent.toml; `lvs-agent init` or `join` adds what is missing.";
        Ok(format!("{head}\n\n{}", toml::to_string(self)?))
    }
}

impl Section {
    /// The names of all its entries.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        [&self.script, &self.process, &self.file, &self.interface, &self.port]
            .into_iter()
            .flat_map(BTreeMap::keys)
    }
}
