//! The owner record: lists the kernel objects that this agent created. Each is written to disk *before* it is created.
//!
//! A restarted agent reads the record to distinguish its own services from an operator's. The record is written to a
//! new file and then renamed, so that a power failure leaves either the old or the new record. Listing too much is
//! harmless, because removing a missing object is not an error. Listing too little would make the agent's own services
//! look foreign.

mod found;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use lvsmesh_common::atomic_file;
use lvsmesh_core::kernel_diff::{
    Owned, ServiceKey, SettingChange, SyncDaemon, SyncRole, Sysctl, Timeout, forwarding,
};
use lvsmesh_core::model::Protocol;
use serde::{Deserialize, Serialize};

/// File name of the record in the data directory.
pub(crate) const FILE: &str = "owned.json";

/// File name of the fallback record in the run directory.
const FALLBACK_FILE: &str = "owned.spare.json";

/// The format version that this release writes.
const VERSION: u32 = 1;

/// Reads and writes the file that lists the kernel objects that this agent created.
#[derive(Clone, Debug)]
pub struct OwnerRecord {
    path: PathBuf,
    /// Path used while the data directory cannot be written. If this file exists, it is newer than the one at `path`.
    fallback_path: Option<PathBuf>,
}

/// Why the record could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum OwnedError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// The record is incomplete or invalid.
    #[error("{} is corrupt", path.display())]
    Damaged { path: PathBuf, source: serde_json::Error },
    /// A newer release wrote the record.
    #[error("{} has format version {found}; this agent supports up to {VERSION}", path.display())]
    Newer {
        path: PathBuf,
        /// The record's format version.
        found: u32,
    },
    #[error("cannot write {}", path.display())]
    Write { path: PathBuf, source: io::Error },
}

impl OwnedError {
    /// Returns a suggested remedy for the operator.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Read { path, .. } => {
                format!("check the owner and the mode of {}", path.display())
            }
            Self::Damaged { path, .. } => format!(
                "move {} aside and restart the agent: the IPVS services listed in that file will be shown as foreign unless they are in the desired state, and the original sysctl values will not be restored",
                path.display()
            ),
            Self::Newer { .. } => {
                "run the version of lvs-agent that wrote it, or a later one".to_owned()
            }
            Self::Write { path, .. } => {
                format!("check free space and the mode of the directory of {}", path.display())
            }
        }
    }
}

impl OwnerRecord {
    /// Returns the record in `data_dir`. The directory must exist before the first [`Self::store`].
    #[must_use]
    pub fn in_data_dir(data_dir: &Path) -> Self {
        Self { path: data_dir.join(FILE), fallback_path: None }
    }

    /// Falls back to `run_dir` while the data directory cannot be written. The fallback record lasts until a reboot, as
    /// the kernel state does.
    #[must_use]
    pub(crate) fn with_fallback_dir(self, run_dir: &Path) -> Self {
        Self { fallback_path: Some(run_dir.join(FALLBACK_FILE)), ..self }
    }

    /// Loads the owned objects. Returns an empty set if there is no record.
    ///
    /// # Errors
    ///
    /// If the record is unreadable, is corrupt, or has a newer format version.
    pub fn load(&self) -> Result<Owned, OwnedError> {
        let path = self.fallback_path.as_ref().filter(|it| it.exists()).unwrap_or(&self.path);
        let found = found::load(path)?;
        let Some(bytes) = read_if_exists(path)? else {
            return Ok(Owned { found, ..Owned::default() });
        };
        let damaged = |source| OwnedError::Damaged { path: path.clone(), source };
        let version: Version = serde_json::from_slice(&bytes).map_err(damaged)?;
        if version.version > VERSION {
            return Err(OwnedError::Newer { path: path.clone(), found: version.version });
        }
        let record: Record = serde_json::from_slice(&bytes).map_err(damaged)?;
        let mut owned = Owned { found, ..record.into() };
        // The two files are not replaced together.
        owned.services.retain(|key| !owned.found.services.contains(key));
        Ok(owned)
    }

    /// Replaces the record, and syncs it to disk.
    ///
    /// # Errors
    ///
    /// If the file or its directory cannot be written. The old record then remains.
    pub fn store(&self, owned: &Owned) -> Result<(), OwnedError> {
        let stored = match (Self::write_atomically(&self.path, owned), &self.fallback_path) {
            (Ok(()), Some(fallback_path)) if fallback_path.exists() => {
                fs::remove_file(fallback_path)
            }
            (Err(error), Some(fallback_path)) => {
                Self::write_atomically(fallback_path, owned).or(Err(error))
            }
            (result, _) => result,
        };
        stored.map_err(|source| OwnedError::Write { path: self.path.clone(), source })
    }

    fn write_atomically(path: &Path, owned: &Owned) -> io::Result<()> {
        found::store(path, &owned.found)?;
        replace_file(path, &Record::from(owned))
    }
}

fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, OwnedError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(OwnedError::Read { path: path.to_owned(), source }),
    }
}

fn replace_file(path: &Path, content: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_vec_pretty(content)?;
    text.push(b'\n');
    atomic_file::replace(path, &text, 0o666, File::sync_all)?;
    atomic_file::sync_directory_of(path)
}

/// Only the record's format version. Parsed first, so that a newer format is not reported as corruption.
#[derive(Deserialize)]
struct Version {
    version: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    version: u32,
    services: BTreeSet<Service>,
    addresses: BTreeSet<Address>,
    sysctls: BTreeMap<String, Value>,
    /// A stored record may lack these and the daemons.
    #[serde(default)]
    timeouts: BTreeMap<TimeoutKind, Value>,
    #[serde(default)]
    daemons: BTreeSet<Daemon>,
    #[serde(default)]
    tunnels: BTreeSet<String>,
    #[serde(default)]
    gue_ports: BTreeSet<Port>,
    #[serde(default)]
    rules: BTreeSet<Rule>,
    #[serde(default)]
    routes: BTreeSet<Route>,
    #[serde(default)]
    marks: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    conntrack: bool,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct Port {
    ipv6: bool,
    port: u16,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct Rule {
    source: IpAddr,
    protocol: Transport,
    first: u16,
    last: u16,
    table: u32,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct Route {
    table: u32,
    gateway: IpAddr,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
enum TimeoutKind {
    Tcp,
    TcpFin,
    Udp,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "lowercase")]
enum Role {
    Master,
    Backup,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct Daemon {
    role: Role,
    interface: String,
    sync_id: u32,
    max_length: u16,
    group: Option<IpAddr>,
    port: u16,
    ttl: u8,
}

/// A kernel setting that the agent changed: `before` is the original value, and `ours` the value that the agent set.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Value {
    before: i64,
    ours: i64,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(untagged, deny_unknown_fields)]
enum Service {
    Address { protocol: Transport, address: IpAddr, port: u16 },
    Mark { ipv6: bool, mark: u32 },
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "lowercase")]
enum Transport {
    Tcp,
    Udp,
    Sctp,
}

#[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(deny_unknown_fields)]
struct Address {
    interface: String,
    address: IpAddr,
}

impl From<&Owned> for Record {
    fn from(owned: &Owned) -> Self {
        let address = |(interface, address)| Address { interface, address };
        let sysctls = owned.sysctls.iter().map(|(name, &SettingChange { before, ours })| {
            (name.0.clone(), Value { before, ours })
        });
        let timeouts = owned.timeouts.iter().map(|(timeout, &SettingChange { before, ours })| {
            let kind = match timeout {
                Timeout::Tcp => TimeoutKind::Tcp,
                Timeout::TcpFin => TimeoutKind::TcpFin,
                Timeout::Udp => TimeoutKind::Udp,
            };
            (kind, Value { before, ours })
        });
        let forwarding::OwnedPaths { tunnels, ports, rules, routes } = &owned.paths;
        let ports = ports.iter().map(|&forwarding::GuePort { ipv6, port }| Port { ipv6, port });
        let rules = rules.iter().map(|rule| {
            let &forwarding::Rule { source, protocol, first, last, table } = rule;
            Rule { source, protocol: protocol.into(), first, last, table }
        });
        let routes =
            routes.iter().map(|&forwarding::Route { table, gateway }| Route { table, gateway });
        Self {
            version: VERSION,
            services: owned.services.iter().map(Service::from).collect(),
            addresses: owned.addresses.iter().cloned().map(address).collect(),
            sysctls: sysctls.collect(),
            timeouts: timeouts.collect(),
            daemons: owned.daemons.iter().map(Daemon::from).collect(),
            tunnels: tunnels.clone(),
            gue_ports: ports.collect(),
            rules: rules.collect(),
            routes: routes.collect(),
            marks: owned.marks,
            conntrack: owned.conntrack,
        }
    }
}

impl From<Record> for Owned {
    fn from(record: Record) -> Self {
        let sysctl =
            |(name, Value { before, ours })| (Sysctl(name), SettingChange { before, ours });
        let timeout = |(kind, Value { before, ours })| {
            let timeout = match kind {
                TimeoutKind::Tcp => Timeout::Tcp,
                TimeoutKind::TcpFin => Timeout::TcpFin,
                TimeoutKind::Udp => Timeout::Udp,
            };
            (timeout, SettingChange { before, ours })
        };
        let port = |Port { ipv6, port }| forwarding::GuePort { ipv6, port };
        let rule = |Rule { source, protocol, first, last, table }| {
            let protocol = protocol.into();
            forwarding::Rule { source, protocol, first, last, table }
        };
        let route = |Route { table, gateway }| forwarding::Route { table, gateway };
        Self {
            services: record.services.into_iter().map(ServiceKey::from).collect(),
            addresses: record.addresses.into_iter().map(|a| (a.interface, a.address)).collect(),
            sysctls: record.sysctls.into_iter().map(sysctl).collect(),
            timeouts: record.timeouts.into_iter().map(timeout).collect(),
            daemons: record.daemons.into_iter().map(SyncDaemon::from).collect(),
            marks: record.marks,
            conntrack: record.conntrack,
            found: Default::default(),
            paths: forwarding::OwnedPaths {
                tunnels: record.tunnels,
                ports: record.gue_ports.into_iter().map(port).collect(),
                rules: record.rules.into_iter().map(rule).collect(),
                routes: record.routes.into_iter().map(route).collect(),
            },
        }
    }
}

impl From<&SyncDaemon> for Daemon {
    fn from(daemon: &SyncDaemon) -> Self {
        let SyncDaemon { role, interface, sync_id, max_length, group, port, ttl } = daemon.clone();
        let role = match role {
            SyncRole::Master => Role::Master,
            SyncRole::Backup => Role::Backup,
        };
        Self { role, interface, sync_id, max_length, group, port, ttl }
    }
}

impl From<Daemon> for SyncDaemon {
    fn from(daemon: Daemon) -> Self {
        let Daemon { role, interface, sync_id, max_length, group, port, ttl } = daemon;
        let role = match role {
            Role::Master => SyncRole::Master,
            Role::Backup => SyncRole::Backup,
        };
        Self { role, interface, sync_id, max_length, group, port, ttl }
    }
}

impl From<Protocol> for Transport {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Tcp => Self::Tcp,
            Protocol::Udp => Self::Udp,
            Protocol::Sctp => Self::Sctp,
        }
    }
}

impl From<Transport> for Protocol {
    fn from(transport: Transport) -> Self {
        match transport {
            Transport::Tcp => Self::Tcp,
            Transport::Udp => Self::Udp,
            Transport::Sctp => Self::Sctp,
        }
    }
}

impl From<&ServiceKey> for Service {
    fn from(key: &ServiceKey) -> Self {
        match *key {
            ServiceKey::Address { protocol, address, port } => {
                Self::Address { protocol: protocol.into(), address, port }
            }
            ServiceKey::Mark { ipv6, mark } => Self::Mark { ipv6, mark },
        }
    }
}

impl From<Service> for ServiceKey {
    fn from(service: Service) -> Self {
        match service {
            Service::Address { protocol, address, port } => {
                Self::Address { protocol: protocol.into(), address, port }
            }
            Service::Mark { ipv6, mark } => Self::Mark { ipv6, mark },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn owned_objects_of_every_kind() -> Owned {
        Owned {
            found: lvsmesh_core::kernel_diff::Found {
                services: [ServiceKey::Mark { ipv6: false, mark: 801 }].into(),
                taken: [ServiceKey::Mark { ipv6: false, mark: 802 }].into(),
                addresses: [IpAddr::from([192, 0, 2, 80])].into(),
            },
            services: BTreeSet::from([
                ServiceKey::Address {
                    protocol: Protocol::Tcp,
                    address: "192.168.3.100".parse().unwrap(),
                    port: 80,
                },
                ServiceKey::Address {
                    protocol: Protocol::Sctp,
                    address: "2001:db8::1".parse().unwrap(),
                    port: 0,
                },
                ServiceKey::Mark { ipv6: true, mark: 7 },
            ]),
            addresses: BTreeSet::from([("lo".to_owned(), "192.168.3.100".parse().unwrap())]),
            sysctls: BTreeMap::from([(
                Sysctl("net/ipv4/conf/all/arp_ignore".to_owned()),
                SettingChange { before: 0, ours: 1 },
            )]),
            timeouts: BTreeMap::from([(Timeout::TcpFin, SettingChange { before: 120, ours: 60 })]),
            daemons: BTreeSet::from([SyncDaemon {
                role: SyncRole::Backup,
                interface: "eth0".to_owned(),
                sync_id: 7,
                max_length: 0,
                group: Some([224, 0, 0, 81].into()),
                port: 8848,
                ttl: 1,
            }]),
            marks: true,
            conntrack: true,
            paths: forwarding::OwnedPaths {
                tunnels: BTreeSet::from(["lvs-ipip".to_owned()]),
                ports: BTreeSet::from([forwarding::GuePort { ipv6: true, port: 6080 }]),
                rules: BTreeSet::from([forwarding::Rule {
                    source: "192.168.3.3".parse().unwrap(),
                    protocol: Protocol::Udp,
                    first: 53,
                    last: 54,
                    table: 7401,
                }]),
                routes: BTreeSet::from([forwarding::Route {
                    table: 7401,
                    gateway: "2001:db8::1".parse().unwrap(),
                }]),
            },
        }
    }

    #[test]
    fn stored_record_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        let record = OwnerRecord::in_data_dir(directory.path());
        assert_eq!(record.load().unwrap(), Owned::default(), "no record is an empty one");

        record.store(&owned_objects_of_every_kind()).unwrap();
        assert_eq!(record.load().unwrap(), owned_objects_of_every_kind());
        record.store(&Owned::default()).unwrap();
        assert_eq!(record.load().unwrap(), Owned::default());
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing is left beside it");
    }

    #[test]
    fn record_of_earlier_release_is_loaded() {
        let directory = tempfile::tempdir().unwrap();
        let record = OwnerRecord::in_data_dir(directory.path());
        let text = r#"{"version": 1, "services": [], "addresses": [{"interface": "lo", "address": "192.0.2.1"}], "sysctls": {}}"#;
        fs::write(directory.path().join(FILE), text).unwrap();
        let owned = record.load().unwrap();
        assert_eq!(owned.addresses.len(), 1);
        assert!(owned.timeouts.is_empty() && owned.daemons.is_empty() && owned.paths.is_empty());
    }

    #[test]
    fn truncated_record_is_rejected_with_path_and_hint() {
        let directory = tempfile::tempdir().unwrap();
        let record = OwnerRecord::in_data_dir(directory.path());
        record.store(&owned_objects_of_every_kind()).unwrap();
        let path = directory.path().join(FILE);
        let text = fs::read_to_string(&path).unwrap();

        let full_len = text.trim_end().len();
        for cut in [0, 1, full_len / 2, full_len - 1] {
            fs::write(&path, &text[..cut]).unwrap();
            let error = record.load().unwrap_err();
            assert_matches!(error, OwnedError::Damaged { .. }, "cut at {cut}: {error}");
            assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
            assert!(error.hint().contains("move"), "{}", error.hint());
        }
    }

    #[test]
    fn newer_format_is_not_reported_as_corrupt() {
        let directory = tempfile::tempdir().unwrap();
        let record = OwnerRecord::in_data_dir(directory.path());
        fs::write(directory.path().join(FILE), r#"{"version": 2, "tunnels": []}"#).unwrap();
        assert_matches!(record.load(), Err(OwnedError::Newer { found: 2, .. }));
    }

    #[test]
    fn store_in_missing_directory_fails_with_path() {
        let directory = tempfile::tempdir().unwrap();
        let record = OwnerRecord::in_data_dir(&directory.path().join("absent"));
        let error = record.store(&owned_objects_of_every_kind()).unwrap_err();
        assert!(error.to_string().contains("absent/owned.json"), "{error}");
    }

    #[test]
    fn record_falls_back_to_run_dir_while_data_dir_is_unwritable() {
        let (disk, run) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let data = disk.path().join("data");
        let record = OwnerRecord::in_data_dir(&data).with_fallback_dir(run.path());
        let owned = Owned { marks: true, ..Owned::default() };
        record.store(&owned).unwrap();
        assert_eq!(record.load().unwrap(), owned);

        fs::create_dir(&data).unwrap();
        record.store(&Owned::default()).unwrap();
        assert_eq!(record.load().unwrap(), Owned::default(), "the spare is outdated");
    }
}
