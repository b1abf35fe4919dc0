//! `agent.toml` as types.
//!
//! *In*: the file. *Out*: a [`Config`] in which every value is usable as it stands, or every fault of the file with its key and its limit.

mod check_programs;
mod interfaces;
mod join;
mod lease_timing;
mod log;
mod notify;
mod routing_daemon;
mod script;
mod telemetry;
mod toml_reader;
mod track;
mod value_parsers;
mod web_ui;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_common::text::{NOT_UTF_8, Text, Unreadable, file};
use lvsmesh_core::kernel_planner::Interfaces;
use lvsmesh_core::model::{NodeName, Role, text as words};

pub use check_programs::Checks;
pub use join::Join;
pub(crate) use join::derived_keys;
pub use lease_timing::Beat;
pub use notify::{Ensure, NotifyScript};
pub use routing_daemon::RoutingDaemon;
pub use script::Script;
pub use telemetry::{LogFormat, Telemetry};
pub use toml_reader::Fault;
use toml_reader::{Section, boolean, text};
pub use track::{Process, Target, Track, Tracker};
use value_parsers::{absolute, command, duration_from, list, name};
pub use web_ui::PageNames;

/// The commented file that `--print-default-config` prints.
pub const DEFAULT: &str = include_str!("../../deploy/config/agent.toml");

/// The same for a machine that is in no fleet yet: what `lvs-agent init` and `join` find out stands in comments.
#[must_use]
pub fn template() -> String {
    let value = |line: &str| line.starts_with(|first: char| first.is_ascii_lowercase());
    let lines = DEFAULT.lines().map(|line| match value(line) {
        true => format!("#{line}\n"),
        false => format!("{line}\n"),
    });
    lines.collect()
}

/// Where the file is looked for unless `--config` says otherwise.
pub const PATH: &str = "/etc/lvsmesh/agent.toml";

const DEFAULT_DATA_DIR: &str = "/var/lib/lvsmesh";
const DEFAULT_GRPC: &str = "0.0.0.0:7400";
const DEFAULT_LEASE: &str = "0.0.0.0:7401";
const DEFAULT_METRICS: &str = "127.0.0.1:7402";

/// What one machine's agent must know about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The node's name.
    pub name: NodeName,
    /// At least one.
    pub roles: BTreeSet<Role>,
    /// At least one; the first is advertised.
    pub addresses: Vec<IpAddr>,
    /// This machine's names for the interfaces that the document names.
    pub interfaces: Interfaces,
    /// Identity and Raft log.
    pub data_dir: PathBuf,
    /// For files that need not survive a reboot: a tmpfs.
    pub run_dir: PathBuf,
    /// Where documents may name files with passwords and tokens.
    pub secrets: PathBuf,
    /// Where the agent listens.
    pub listen: Listen,
    /// Where others reach it.
    pub advertise: Advertise,
    /// How browsers know the page.
    pub page: PageNames,
    /// Certificates from files; without them the fleet makes its own, or has none with `--insecure`.
    pub tls: Option<TlsFiles>,
    /// How long the certificates last that this node gives out, if it is a director of a fleet that makes its own.
    pub certificate_lifetime: Duration,
    /// The lease's timing and scheduling.
    pub beat: Beat,
    /// What runs when this machine takes or gives up VIPs: a program and its first arguments; empty for nothing.
    pub notify: Vec<String>,
    /// Whether that hears of services as well, when their pools lose and regain their quorum.
    pub notify_pools: bool,
    /// Whether it hears of real servers, when they go down and come up.
    pub notify_real_servers: bool,
    /// A named pipe that gets all of this as lines.
    pub notify_fifo: Option<PathBuf>,
    /// Scripts for single VIP groups, services and real servers, by name.
    pub notify_scripts: BTreeMap<String, NotifyScript>,
    /// How long one of them may delay the scripts of the next state.
    pub notify_wait: Duration,
    /// By VIP group, the name that all of these are told in its place.
    pub notify_instances: BTreeMap<String, String>,
    /// Programs that may say whether a real server is well.
    pub checks: Checks,
    /// Programs that say whether this director should hold the VIPs.
    pub track: Track,
    /// The daemon whose BGP sessions `status` and `doctor` show.
    pub routing: Option<RoutingDaemon>,
    /// How `run` joins a fleet.
    pub join: Option<Join>,
    /// Logs, traces, metrics.
    pub telemetry: Telemetry,
}

/// Where the agent listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// Clients and peers, TCP.
    pub grpc: SocketAddr,
    /// The lease, UDP.
    pub lease: SocketAddr,
    /// Prometheus' page, TCP.
    pub metrics: SocketAddr,
    /// The fleet's page for browsers, TCP; `None`: this node serves none.
    pub page: Option<SocketAddr>,
}

/// Where others reach the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertise {
    /// Clients and peers.
    pub grpc: SocketAddr,
    /// The lease.
    pub lease: SocketAddr,
}

/// PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate authority of the fleet.
    pub ca: PathBuf,
    /// This node's certificate, with intermediates after it.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Why there is no configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: Unreadable,
    },
    /// A value in the file is not UTF-8.
    #[error("{}:{line}: {NOT_UTF_8}", path.display())]
    Damaged { path: PathBuf, line: usize },
    /// The file is no TOML.
    #[error("{} is not valid TOML", path.display())]
    Syntax {
        path: PathBuf,
        /// Where and why.
        #[source]
        source: Box<toml::de::Error>,
    },
    /// The file has missing, unknown or impossible values.
    #[error("{} has {} {}:{}", path.display(), faults.len(), if faults.len() == 1 { "error" } else { "errors" }, lines(faults))]
    Faults {
        path: PathBuf,
        /// All of them, in no particular order.
        faults: Vec<Fault>,
    },
}

impl ConfigError {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Read { path, source } if source.is_missing() => Some(format!(
                "create one with `lvs-agent --print-default-config > {}`, or name another file with --config",
                path.display()
            )),
            Self::Read { .. } | Self::Damaged { .. } | Self::Syntax { .. } => None,
            Self::Faults { .. } => {
                Some("`lvs-agent --print-default-config` explains every key".to_owned())
            }
        }
    }
}

fn lines(faults: &[Fault]) -> String {
    faults.iter().map(|fault| format!("\n  {}: {}", fault.key, fault.message)).collect()
}

impl Config {
    /// Reads and checks the file. A missing name, roles or addresses are those that the node joined with.
    ///
    /// # Errors
    ///
    /// If it cannot be read, is no TOML, or has faults: then all of them.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let written = table(path)?;
        let data_dir =
            written.get("data_dir").and_then(toml::Value::as_str).unwrap_or(DEFAULT_DATA_DIR);
        let mut merged = table(&derived_keys(data_dir.as_ref())).unwrap_or_default();
        merged.extend(written);
        Self::from_table(merged)
            .map_err(|faults| ConfigError::Faults { path: path.to_owned(), faults })
    }

    /// What the file says, with stand-ins for the name, roles and addresses that it may lack: all else, for a machine that is in no fleet yet. There may
    /// be no file.
    ///
    /// # Errors
    ///
    /// As [`Self::load`].
    pub fn outline(path: &Path) -> Result<Self, ConfigError> {
        let mut table = match table(path) {
            Err(ConfigError::Read { source, .. }) if source.is_missing() => toml::Table::new(),
            table => table?,
        };
        let list = |value: &str| toml::Value::from(vec![value]);
        for (key, value) in [
            ("name", "nobody".into()),
            ("roles", list("director")),
            ("addresses", list("127.0.0.1")),
        ] {
            table.entry(key).or_insert(value);
        }
        Self::from_table(table)
            .map_err(|faults| ConfigError::Faults { path: path.to_owned(), faults })
    }

    /// What a file with this text would say.
    ///
    /// # Errors
    ///
    /// All faults of it.
    pub fn read(text: &str) -> Result<Self, Vec<Fault>> {
        let table = text.parse::<toml::Table>().map_err(|error| {
            vec![Fault { key: "agent.toml".to_owned(), message: error.message().to_owned() }]
        })?;
        Self::from_table(table)
    }

    /// All scripts for the script runner, each with its key in the file.
    pub fn scripts(&self) -> impl Iterator<Item = (String, &Script)> {
        let checks =
            self.checks.scripts.iter().map(|(name, it)| (format!("checks.script.{name}"), it));
        let tracked = self.track.items.iter().filter_map(|(name, it)| {
            let Target::Script(script) = &it.target else { return None };
            Some((format!("track.script.{name}"), script))
        });
        let notify = self.notify_scripts.iter();
        checks
            .chain(tracked)
            .chain(notify.map(|(name, it)| (format!("notify.script.{name}"), &it.script)))
    }

    /// What scripts are told as the name of a VIP group.
    #[must_use]
    pub fn instance<'a>(&'a self, group: &'a str) -> &'a str {
        self.notify_instances.get(group).map_or(group, String::as_str)
    }

    fn from_table(table: toml::Table) -> Result<Self, Vec<Fault>> {
        let mut faults = Vec::new();
        let mut root = Section::root(table, &mut faults);
        let name = root.required("name", name);
        let roles = root.required("roles", roles);
        let addresses = root.required("addresses", addresses);
        let interfaces = root.optional("interfaces", interfaces::read).unwrap_or_default();
        let data_dir = root.or("data_dir", DEFAULT_DATA_DIR, absolute);
        let run_dir = root.or("run_dir", "/run/lvsmesh", absolute);
        let secrets = root.or("secrets", "/etc/lvsmesh/secrets", absolute);
        let certificate_lifetime = root.or("certificate_lifetime", "720h", lifetime);

        let mut section = root.section("listen");
        let grpc = section.or("grpc", DEFAULT_GRPC, listener);
        let lease = section.or("lease", DEFAULT_LEASE, listener);
        let metrics = section.or("metrics", DEFAULT_METRICS, listener);
        let listen_page = section.optional("page", listener);
        section.finish();

        let mut section = root.section("advertise");
        let advertised_grpc = section.optional("grpc", reachable);
        let advertised_lease = section.optional("lease", reachable);
        section.finish();

        let tls = root.subsection("tls").and_then(|mut section| {
            let ca = section.required("ca", absolute);
            let cert = section.required("cert", absolute);
            let key = section.required("key", absolute);
            section.finish();
            Some(TlsFiles { ca: ca?, cert: cert?, key: key? })
        });

        let page = web_ui::read(root.section("page"), listen_page.is_some());

        let beat = lease_timing::read(root.section("beat"));

        let mut section = root.section("notify");
        let notify = section.optional("command", command).unwrap_or_default();
        let notify_pools = section.optional("pools", boolean).unwrap_or_default();
        let notify_real_servers = section.optional("real_servers", boolean).unwrap_or_default();
        let notify_fifo = section.optional("fifo", absolute);
        let notify_instances = section.optional("instances", notify::instances).unwrap_or_default();
        let notify_wait = section.or("wait", "60s", duration_from(Duration::ZERO));
        let notify_scripts = script::each(&mut section, "script", notify::read_script);
        section.finish();

        let checks = check_programs::read(root.section("checks"));
        let track = track::read(root.section("track"));
        let tracks = !track.items.is_empty();
        if tracks && roles.as_ref().is_some_and(|roles| !roles.contains(&Role::Director)) {
            let message = "only directors can use `track`; for a real server, use a health check with `by: agent`";
            let key = if track.programs.commands.is_empty() { "track" } else { "track.commands" };
            root.fault(key, message.to_owned());
        }

        let director = roles.as_ref().is_none_or(|roles| roles.contains(&Role::Director));
        let routing = routing_daemon::read(root.section("routing"), director);
        let join = root.subsection("join").and_then(join::read);
        let telemetry = telemetry::read(root.section("telemetry"));
        root.finish();

        let complete = || {
            let (addresses, grpc, lease): (Vec<IpAddr>, SocketAddr, SocketAddr) =
                (addresses?, grpc?, lease?);
            let first = *addresses.first()?;
            Some(Self {
                name: name?,
                roles: roles?,
                interfaces,
                data_dir: data_dir?,
                run_dir: run_dir?,
                secrets: secrets?,
                advertise: Advertise {
                    grpc: advertised_grpc.unwrap_or(SocketAddr::new(first, grpc.port())),
                    lease: advertised_lease.unwrap_or(SocketAddr::new(first, lease.port())),
                },
                listen: Listen { grpc, lease, metrics: metrics?, page: listen_page },
                page: page?,
                addresses,
                tls,
                certificate_lifetime: certificate_lifetime?,
                beat: beat?,
                notify,
                notify_pools,
                notify_real_servers,
                notify_fifo,
                notify_scripts,
                notify_wait: notify_wait?,
                notify_instances,
                checks,
                track,
                routing,
                join,
                telemetry: telemetry?,
            })
        };
        match complete() {
            Some(config) if faults.is_empty() => Ok(config),
            Some(_) | None => Err(faults),
        }
    }
}

/// The file as it stands, with keys that may be missing or unknown.
pub(crate) fn table(path: &Path) -> Result<toml::Table, ConfigError> {
    let text = file(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let table = text.as_str().parse::<toml::Table>().map_err(|source| ConfigError::Syntax {
        path: path.to_owned(),
        source: Box::new(source),
    })?;
    match damaged(&text, &table) {
        Some(line) => Err(ConfigError::Damaged { path: path.to_owned(), line }),
        None => Ok(table),
    }
}

/// The line of the first value that is not UTF-8. Comments may be as they like.
fn damaged(text: &Text, table: &toml::Table) -> Option<usize> {
    fn within(text: &Text, value: &toml::Value) -> Option<usize> {
        match value {
            toml::Value::String(part) => text.damaged(part),
            toml::Value::Array(values) => values.iter().find_map(|value| within(text, value)),
            toml::Value::Table(table) => damaged(text, table),
            toml::Value::Integer(_)
            | toml::Value::Float(_)
            | toml::Value::Boolean(_)
            | toml::Value::Datetime(_) => None,
        }
    }
    table.iter().find_map(|(key, value)| text.damaged(key).or_else(|| within(text, value)))
}

// Each of the functions below turns one value into its type, or says what is wrong with it.

fn roles(value: toml::Value) -> Result<BTreeSet<Role>, String> {
    let mut roles = BTreeSet::new();
    for word in list(value)? {
        let role = match word.as_str() {
            "director" => Role::Director,
            "realserver" => Role::RealServer,
            _ => {
                return Err(format!(
                    "invalid role `{word}`: expected \"director\" or \"realserver\""
                ));
            }
        };
        if !roles.insert(role) {
            return Err(format!("`{word}` is listed twice"));
        }
    }
    Ok(roles)
}

fn addresses(value: toml::Value) -> Result<Vec<IpAddr>, String> {
    let mut addresses = Vec::new();
    for text in list(value)? {
        let address = text.parse::<IpAddr>().map_err(|_| {
            format!(
                "invalid address `{text}`: expected an IP address without port or prefix length"
            )
        })?;
        if address.is_unspecified() || address.is_multicast() {
            return Err(format!("`{address}` is not a unicast address"));
        }
        if addresses.contains(&address) {
            return Err(format!("`{address}` is listed twice"));
        }
        addresses.push(address);
    }
    Ok(addresses)
}

fn lifetime(value: toml::Value) -> Result<Duration, String> {
    const LEAST: Duration = Duration::from_secs(10);
    const MOST: Duration = Duration::from_secs(8760 * 3600);
    let text = text(value)?;
    let lifetime = words::parse_duration(&text).ok_or_else(|| {
        format!("invalid duration `{text}`: expected a value such as 720h or 90m")
    })?;
    match (LEAST..=MOST).contains(&lifetime) {
        true => Ok(lifetime),
        false => Err(format!("invalid duration `{text}`: expected 10s to 8760h")),
    }
}

fn listener(value: toml::Value) -> Result<SocketAddr, String> {
    let text = text(value)?;
    let address = text.parse::<SocketAddr>().map_err(|_| {
        format!(
            "invalid address `{text}`: expected ADDRESS:PORT, such as 0.0.0.0:7400 or [::]:7400"
        )
    })?;
    match address.port() {
        0 => Err(format!(
            "invalid port 0 in `{text}`: expected 1 to 65535, because peers must know the port"
        )),
        _ => Ok(address),
    }
}

fn reachable(value: toml::Value) -> Result<SocketAddr, String> {
    let address = listener(value)?;
    match address.ip().is_unspecified() {
        true => Err(format!("`{address}` cannot be reached from another machine")),
        false => Ok(address),
    }
}

#[cfg(test)]
mod tests;
