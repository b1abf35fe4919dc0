//! Parses and validates `agent.toml`.
//!
//! The result is either a fully validated [`Config`], or a list of all errors, each with its key and the violated
//! limit.

mod check_programs;
mod errors;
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
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_common::text::{NOT_UTF_8, Text, Unreadable, file};
use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{NodeName, Role, text as words};

pub(crate) use check_programs::Checks;
use errors::{AddressError, DurationError, KeyError, ValueError};
pub use join::Join;
pub(crate) use join::derived_keys_path;
pub(crate) use lease_timing::{Beat, sets_timing, timing_keys};
pub(crate) use notify::NotifyScript;
pub(crate) use routing_daemon::RoutingDaemon;
pub use script::Script;
pub(crate) use telemetry::LogFormat;
pub use telemetry::Telemetry;
pub use toml_reader::Fault;
use toml_reader::{Section, parse_bool, parse_string};
pub use track::Process;
pub(crate) use track::{Target, Track, Tracker};
use value_parsers::{
    duration_parser_with_min, parse_absolute_path, parse_command, parse_name, parse_string_list,
};
pub(crate) use web_ui::PageNames;

/// The commented file that `--print-default-config` prints.
pub const DEFAULT: &str = include_str!("../../deploy/config/agent.toml");

/// Returns [`DEFAULT`] with the values that `lvs-agent init` and `join` derive commented out, for a machine that has
/// not joined a fleet.
#[must_use]
pub fn template() -> String {
    let is_assignment = |line: &str| line.starts_with(|first: char| first.is_ascii_lowercase());
    let lines = DEFAULT.lines().map(|line| match is_assignment(line) {
        true => format!("#{line}\n"),
        false => format!("{line}\n"),
    });
    lines.collect()
}

/// Default path of the configuration file. `--config` overrides it.
pub const PATH: &str = "/etc/lvsmesh/agent.toml";

const DEFAULT_DATA_DIR: &str = "/var/lib/lvsmesh";
pub(crate) const DEFAULT_GRPC_PORT: u16 = 7400;
const DEFAULT_LEASE_PORT: u16 = 7401;
const DEFAULT_METRICS_ADDRESS: &str = "127.0.0.1:7402";

/// Returns the default listen address of a node that is reached at `registered`. Only an IPv6 node listens on `[::]`,
/// because the firewall rules of an IPv4 site would not cover that.
fn wildcard_for(registered: Option<IpAddr>, port: u16) -> SocketAddr {
    match registered {
        Some(IpAddr::V6(_)) => (Ipv6Addr::UNSPECIFIED, port).into(),
        Some(IpAddr::V4(_)) | None => (Ipv4Addr::UNSPECIFIED, port).into(),
    }
}

/// One agent's local configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub name: NodeName,
    /// The node's roles. Never empty.
    pub roles: BTreeSet<Role>,
    /// The node's addresses. Never empty, and the first is advertised.
    pub addresses: Vec<IpAddr>,
    /// Maps interface names in the fleet's configuration document to this machine's interface names.
    pub interfaces: Interfaces,
    /// Directory for the identity and the Raft log.
    pub data_dir: PathBuf,
    /// Directory on a tmpfs, for files that need not survive a reboot.
    pub run_dir: PathBuf,
    /// Directory of the password and token files that a document may refer to.
    pub secrets: PathBuf,
    pub listen: Listen,
    pub advertise: Advertise,
    /// The web UI's host name and certificate.
    pub page: PageNames,
    /// Certificate files from an external CA. Without them the fleet uses the built-in CA, or no TLS with `--insecure`.
    pub tls: Option<TlsFiles>,
    /// Validity of the certificates that this node issues as a director with the built-in CA.
    pub certificate_lifetime: Duration,
    /// The lease's timing and scheduling.
    pub beat: Beat,
    /// The notify hook's program and leading arguments, run when this machine takes or releases VIPs. Empty if there is
    /// none.
    pub notify: Vec<String>,
    /// Whether the notify hook also runs when a service's pool loses or regains its quorum.
    pub notify_pools: bool,
    /// Whether the notify hook also runs when a real server goes down or comes up.
    pub notify_real_servers: bool,
    /// A named pipe that receives the same notifications, one per line.
    pub notify_fifo: Option<PathBuf>,
    /// The services that are notified as down, with their real servers, when the agent stops. In keepalived's notation.
    pub notify_down_at_stop: Vec<String>,
    /// Notify scripts for individual VIP groups, services and real servers, by name.
    pub notify_scripts: BTreeMap<String, NotifyScript>,
    /// Maximum time that the notify scripts of a new state wait for those of the previous state to exit.
    pub notify_wait: Duration,
    /// Maps a VIP group to the instance name that notify hooks and scripts receive for it.
    pub notify_instances: BTreeMap<String, String>,
    /// The programs that health checks may run.
    pub checks: Checks,
    /// The scripts, processes, files, interfaces and ports whose state decides if this director should hold the VIPs.
    pub track: Track,
    /// The routing daemon (BIRD or FRR) to query for the BGP sessions shown by `status` and `doctor`.
    pub routing: Option<RoutingDaemon>,
    /// Settings for joining a fleet automatically at startup.
    pub join: Option<Join>,
    pub telemetry: Telemetry,
}

/// The agent's listen addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// TCP address for clients and peers.
    pub grpc: SocketAddr,
    /// UDP address for the lease protocol.
    pub lease: SocketAddr,
    /// TCP address of the Prometheus endpoint.
    pub metrics: SocketAddr,
    /// TCP address of the web UI. `None` disables it on this node.
    pub page: Option<SocketAddr>,
}

/// The addresses at which other machines reach the agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertise {
    /// TCP address for clients and peers.
    pub grpc: SocketAddr,
    /// UDP address for the lease protocol.
    pub lease: SocketAddr,
}

/// Paths of the PEM files for mutual TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The fleet's CA certificate.
    pub ca: PathBuf,
    /// This node's certificate, followed by any intermediates.
    pub cert: PathBuf,
    /// This node's private key.
    pub key: PathBuf,
}

/// Why the configuration cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: Unreadable },
    /// A value in the file is not UTF-8.
    #[error("{}:{line}: {NOT_UTF_8}", path.display())]
    Damaged { path: PathBuf, line: usize },
    #[error("{} is not valid TOML", path.display())]
    Syntax { path: PathBuf, source: Box<toml::de::Error> },
    /// The file has missing, unknown or invalid values.
    #[error("{} has {} {}:{}", path.display(), faults.len(), if faults.len() == 1 { "error" } else { "errors" }, format_faults(faults))]
    Faults {
        path: PathBuf,
        /// All errors, in no particular order.
        faults: Vec<Fault>,
    },
}

impl ConfigError {
    /// Returns a suggested fix.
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

fn format_faults(faults: &[Fault]) -> String {
    faults.iter().map(|fault| format!("\n  {}: {}", fault.key, fault.message)).collect()
}

impl Config {
    /// Reads and validates the file. For a missing name, roles, addresses or timing, uses what the node joined with.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is not valid TOML, or has invalid values. The error lists all invalid values.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let mut file_table = read_table(path)?;
        // A unit test must not take the name of the node that it runs on.
        let default_dir = if cfg!(test) { "/nonexistent" } else { DEFAULT_DATA_DIR };
        let data_dir =
            file_table.get("data_dir").and_then(toml::Value::as_str).unwrap_or(default_dir);
        let mut merged = read_table(&derived_keys_path(data_dir.as_ref())).unwrap_or_default();
        lease_timing::add_inherited_timing(&mut file_table, &merged);
        merged.extend(file_table);
        Self::from_table(merged)
            .map_err(|faults| ConfigError::Faults { path: path.to_owned(), faults })
    }

    /// Like [`Self::load`], but uses placeholders for a missing name, roles or addresses, and accepts a missing file.
    /// For a machine that has not joined a fleet.
    ///
    /// # Errors
    ///
    /// As [`Self::load`].
    pub fn load_with_placeholders(path: &Path) -> Result<Self, ConfigError> {
        let mut table = match read_table(path) {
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

    /// Parses and validates configuration text.
    ///
    /// # Errors
    ///
    /// Returns all errors in the text.
    pub fn read(text: &str) -> Result<Self, Vec<Fault>> {
        let table = text.parse::<toml::Table>().map_err(|error| {
            vec![Fault { key: "agent.toml".to_owned(), message: error.message().to_owned() }]
        })?;
        Self::from_table(table)
    }

    /// Returns all configured check, track and notify scripts, each with its dotted key in `agent.toml`.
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

    /// Returns the keepalived-style instance name that notify scripts receive for a VIP group.
    #[must_use]
    pub(crate) fn instance<'a>(&'a self, group: &'a str) -> &'a str {
        self.notify_instances.get(group).map_or(group, String::as_str)
    }

    fn from_table(table: toml::Table) -> Result<Self, Vec<Fault>> {
        let mut faults = Vec::new();
        let mut root = Section::root(table, &mut faults);
        let name = root.read_required("name", parse_name);
        let roles = root.read_required("roles", parse_roles);
        let addresses = root.read_required("addresses", parse_addresses);
        let interfaces = root
            .read_optional("interfaces", interfaces::parse_interface_mapping)
            .unwrap_or_default();
        let data_dir = root.read_or_default("data_dir", DEFAULT_DATA_DIR, parse_absolute_path);
        let run_dir = root.read_or_default("run_dir", "/run/lvsmesh", parse_absolute_path);
        let secrets = root.read_or_default("secrets", "/etc/lvsmesh/secrets", parse_absolute_path);
        let certificate_lifetime =
            root.read_or_default("certificate_lifetime", "720h", parse_certificate_lifetime);

        let mut section = root.section("listen");
        let grpc = section.read_optional("grpc", parse_listen_address);
        let lease = section.read_optional("lease", parse_listen_address);
        let metrics =
            section.read_or_default("metrics", DEFAULT_METRICS_ADDRESS, parse_listen_address);
        let listen_page = section.read_optional("page", parse_listen_address);
        section.reject_unknown_keys();

        let mut section = root.section("advertise");
        let advertised_grpc = section.read_optional("grpc", parse_advertise_address);
        let advertised_lease = section.read_optional("lease", parse_advertise_address);
        section.reject_unknown_keys();

        let first_address = addresses.as_ref().and_then(|addresses| addresses.first().copied());
        let default_listener = |advertised: Option<SocketAddr>, port: u16| {
            wildcard_for(advertised.map(|it| it.ip()).or(first_address), port)
        };
        let grpc = grpc.unwrap_or_else(|| default_listener(advertised_grpc, DEFAULT_GRPC_PORT));
        let lease = lease.unwrap_or_else(|| default_listener(advertised_lease, DEFAULT_LEASE_PORT));

        let tls = root.optional_section("tls").and_then(|mut section| {
            let ca = section.read_required("ca", parse_absolute_path);
            let cert = section.read_required("cert", parse_absolute_path);
            let key = section.read_required("key", parse_absolute_path);
            section.reject_unknown_keys();
            Some(TlsFiles { ca: ca?, cert: cert?, key: key? })
        });

        let page = web_ui::read_section(root.section("page"), listen_page.is_some());

        let beat = lease_timing::read_section(root.section("beat"));

        let mut section = root.section("notify");
        let notify = section.read_optional("command", parse_command).unwrap_or_default();
        let notify_pools = section.read_optional("pools", parse_bool).unwrap_or_default();
        let notify_real_servers =
            section.read_optional("real_servers", parse_bool).unwrap_or_default();
        let notify_fifo = section.read_optional("fifo", parse_absolute_path);
        let notify_down_at_stop =
            section.read_optional("down_at_stop", notify::parse_services).unwrap_or_default();
        let notify_instances =
            section.read_optional("instances", notify::parse_instances).unwrap_or_default();
        let notify_wait =
            section.read_or_default("wait", "60s", duration_parser_with_min(Duration::ZERO));
        let notify_scripts =
            script::read_named_subtables(&mut section, "script", notify::read_script);
        section.reject_unknown_keys();

        let checks = check_programs::read_section(root.section("checks"));
        let track = track::read_section(root.section("track"));
        let may_be_director = roles.as_ref().is_none_or(|roles| roles.contains(&Role::Director));
        if !track.items.is_empty() && !may_be_director {
            let key = if track.programs.commands.is_empty() { "track" } else { "track.commands" };
            root.add_fault(key, KeyError::TrackOnRealServer);
        }

        let routing = routing_daemon::read_section(root.section("routing"), may_be_director);
        let join = root.optional_section("join").and_then(join::read_section);
        let telemetry = telemetry::read_section(root.section("telemetry"));
        root.reject_unknown_keys();

        let build_config = || {
            let addresses: Vec<IpAddr> = addresses?;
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
                page,
                addresses,
                tls,
                certificate_lifetime: certificate_lifetime?,
                beat: beat?,
                notify,
                notify_pools,
                notify_real_servers,
                notify_fifo,
                notify_down_at_stop,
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
        match build_config() {
            Some(config) if faults.is_empty() => Ok(config),
            Some(_) | None => Err(faults),
        }
    }
}

/// Reads the file as a TOML table, without validating its keys.
pub(crate) fn read_table(path: &Path) -> Result<toml::Table, ConfigError> {
    let text = file(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let table = text.as_str().parse::<toml::Table>().map_err(|source| ConfigError::Syntax {
        path: path.to_owned(),
        source: Box::new(source),
    })?;
    match find_invalid_utf8(&text, &table) {
        Some(line) => Err(ConfigError::Damaged { path: path.to_owned(), line }),
        None => Ok(table),
    }
}

/// Returns the line of the first key or value that is not UTF-8. Comments are not checked.
fn find_invalid_utf8(text: &Text, table: &toml::Table) -> Option<usize> {
    fn find_invalid_utf8_in_value(text: &Text, value: &toml::Value) -> Option<usize> {
        match value {
            toml::Value::String(part) => text.invalid_utf8_line(part),
            toml::Value::Array(values) => {
                values.iter().find_map(|value| find_invalid_utf8_in_value(text, value))
            }
            toml::Value::Table(table) => find_invalid_utf8(text, table),
            toml::Value::Integer(_)
            | toml::Value::Float(_)
            | toml::Value::Boolean(_)
            | toml::Value::Datetime(_) => None,
        }
    }
    table.iter().find_map(|(key, value)| {
        text.invalid_utf8_line(key).or_else(|| find_invalid_utf8_in_value(text, value))
    })
}

fn parse_roles(value: toml::Value) -> Result<BTreeSet<Role>, ValueError> {
    let mut roles = BTreeSet::new();
    for role_name in parse_string_list(value)? {
        let role = match role_name.as_str() {
            "director" => Role::Director,
            "realserver" => Role::RealServer,
            _ => {
                return Err(ValueError::UnknownRole { text: role_name });
            }
        };
        if !roles.insert(role) {
            return Err(ValueError::Duplicate { item: role_name });
        }
    }
    Ok(roles)
}

fn parse_addresses(value: toml::Value) -> Result<Vec<IpAddr>, ValueError> {
    let mut addresses = Vec::new();
    for text in parse_string_list(value)? {
        let address = text.parse::<IpAddr>().map_err(|_| AddressError::InvalidIp { text })?;
        if address.is_unspecified() || address.is_multicast() {
            return Err(AddressError::NotUnicast { address }.into());
        }
        if addresses.contains(&address) {
            return Err(ValueError::Duplicate { item: address.to_string() });
        }
        addresses.push(address);
    }
    Ok(addresses)
}

fn parse_certificate_lifetime(value: toml::Value) -> Result<Duration, ValueError> {
    const MIN_LIFETIME: Duration = Duration::from_secs(10);
    const MAX_LIFETIME: Duration = Duration::from_hours(365 * 24);
    let text = parse_string(value)?;
    let lifetime = words::parse_duration(&text)
        .ok_or_else(|| DurationError::InvalidLifetime { text: text.clone() })?;
    match (MIN_LIFETIME..=MAX_LIFETIME).contains(&lifetime) {
        true => Ok(lifetime),
        false => Err(DurationError::LifetimeOutOfRange { text }.into()),
    }
}

fn parse_listen_address(value: toml::Value) -> Result<SocketAddr, ValueError> {
    let text = parse_string(value)?;
    let address = text
        .parse::<SocketAddr>()
        .map_err(|_| AddressError::InvalidListen { text: text.clone() })?;
    match address.port() {
        0 => Err(AddressError::ZeroPort { text }.into()),
        _ => Ok(address),
    }
}

fn parse_advertise_address(value: toml::Value) -> Result<SocketAddr, ValueError> {
    let address = parse_listen_address(value)?;
    match address.ip().is_unspecified() {
        true => Err(AddressError::Unspecified { address }.into()),
        false => Ok(address),
    }
}

#[cfg(test)]
mod tests;
