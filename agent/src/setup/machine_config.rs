//! Loads `agent.toml` for the setup commands, and derives the name, roles and addresses if they are missing.
//!
//! Missing values come from the command line, the host name and the network interfaces. They are written to the file
//! once the machine is in a fleet.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::lease::Profile;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::model::Role;
use lvsmesh_proto::internal::v1::TimingKeys;

use super::config_file::{create_file, encode, read_text, replace_file};
use super::fleet_timing;
use super::hypervisor::has_hypervisor;
use super::own_address::{detect_own_address, source_address_for};
use crate::config::{self, Config, ConfigError, Fault};
use crate::node::private_file;

/// Command-line options for a machine that has no `agent.toml` yet.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct MachineOptions {
    /// This node's name, which is written to agent.toml. Default: the name there, or else the host name.
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// What this machine does, if agent.toml does not say it yet: director, realserver, or both,
    /// separated by a comma.
    #[arg(long, value_name = "ROLES", value_delimiter = ',')]
    pub roles: Vec<String>,
    /// Where other machines reach this one. Unless agent.toml lists it, it replaces the first address there.
    // The ID avoids a clash with the `address` argument of `join`.
    #[arg(id = "own_address", long = "address", value_name = "ADDRESS")]
    pub address: Option<IpAddr>,
}

/// Why this machine's configuration cannot be determined.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The command line and the file disagree.
    #[error("--{option} is {said}, but {} has {written}", path.display())]
    Contradiction {
        /// The option's name without dashes, such as `name`.
        option: &'static str,
        /// The value on the command line.
        said: String,
        /// The value in the file.
        written: String,
        path: PathBuf,
    },
    /// An option cannot be written to the file.
    #[error("cannot add the options to {}: {reason}", path.display())]
    Edit { path: PathBuf, reason: String },
    /// The given or derived values are not valid for a node.
    #[error("this machine does not meet the requirements of a node:{}", .0.iter().map(|fault| format!("\n  {}: {}", fault.key, fault.message)).collect::<String>())]
    Unfit(Vec<Fault>),
    /// The address cannot be derived, because the machine has several or none.
    #[error("this machine has {}", match .0.as_slice() { [] => "no address that is permanent and not a VIP".to_owned(), several => format!("several addresses: {}", several.join(", ")) })]
    Address(Vec<String>),
    #[error("no role is configured for this machine")]
    Undecided,
    /// A system call or file operation failed.
    #[error("cannot {doing}")]
    System { doing: String, source: io::Error },
}

impl MachineError {
    /// Returns a suggested fix.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Config(error) => error.hint(),
            Self::Contradiction { path, .. } => Some(format!(
                "omit the command-line option, or change {} to match it",
                path.display()
            )),
            Self::Edit { .. } => {
                Some("omit --profile and --track-process, and add their keys by hand".to_owned())
            }
            Self::Unfit(_) => Some(
                "use --name, --roles and --address, or create /etc/lvsmesh/agent.toml".to_owned(),
            ),
            Self::Address(_) => Some(
                "use --address to set the address at which other nodes reach this one".to_owned(),
            ),
            Self::Undecided => Some(
                "use --roles director, --roles realserver, or --roles director,realserver"
                    .to_owned(),
            ),
            Self::System { .. } => None,
        }
    }
}

pub(super) fn system_error(action: impl Into<String>) -> impl FnOnce(io::Error) -> MachineError {
    let action = action.into();
    move |source| MachineError::System { doing: action, source }
}

/// This machine's node configuration, possibly with derived values that are not saved yet.
#[derive(Debug)]
pub struct Machine {
    pub config: Config,
    /// Whether the machine is already a node and rejoins under a new ID.
    pub replaces: bool,
    /// Whether the fleet that it creates is a pair, which starts with `no_quorum: auto`.
    pub starts_pair: bool,
    /// Whether the machine joins because of `[join]`, without a command.
    pub(crate) joins_automatically: bool,
    /// For an ephemeral node that joins again by itself: the ID that it had.
    pub(crate) former_id: Option<NodeId>,
    /// Whether it tracks nothing, and may become a director only if no other director has tracked items.
    pub(super) lacks_tracking: bool,
    /// The path of `agent.toml`; `None` for a member that rejoins by itself, with an unchanged configuration.
    config_path: Option<PathBuf>,
    /// Pending additions to `agent.toml`.
    draft: Option<ConfigDraft>,
}

#[derive(Clone, Debug)]
struct ConfigDraft {
    path: PathBuf,
    /// The file's current contents, or `None` if it does not exist.
    existing_text: Option<String>,
    missing_keys: Vec<&'static str>,
    /// Whether neither the file nor the command line has roles.
    lacks_roles: bool,
    /// Whether nothing else in the file requires a role either, so that the fleet assigns them.
    fleet_assigns_roles: bool,
}

impl From<Config> for Machine {
    /// Wraps a complete configuration.
    fn from(config: Config) -> Self {
        Self {
            config,
            replaces: false,
            starts_pair: false,
            joins_automatically: false,
            former_id: None,
            lacks_tracking: false,
            config_path: None,
            draft: None,
        }
    }
}

impl Machine {
    /// Loads the configuration file and derives any missing keys. `join_address` is an agent of the fleet to join.
    /// Without it, the machine starts a new fleet and its role defaults to director.
    ///
    /// # Errors
    ///
    /// If the file is invalid or contradicts the command line, or the derived values are invalid.
    pub fn load(
        path: &Path,
        options: &MachineOptions,
        join_address: Option<SocketAddr>,
    ) -> Result<Self, MachineError> {
        let table = match config::read_table(path) {
            Ok(table) => Some(table),
            Err(ConfigError::Read { source, .. }) if source.is_missing() => None,
            Err(error) => return Err(error.into()),
        };
        let is_missing = |key: &&str| table.as_ref().is_none_or(|table| !table.contains_key(*key));
        let missing: Vec<&str> = REQUIRED_KEYS.into_iter().filter(is_missing).collect();
        let machine = if missing.is_empty() || Config::load(path).is_ok() {
            Self::from(Config::load(path)?)
        } else {
            Self::derive_missing_keys(path, table.is_some(), missing, options, join_address)?
        };
        check_options_match_config(&machine.config, options, path)?;
        Ok(Self { config_path: Some(path.to_owned()), ..machine })
    }

    fn derive_missing_keys(
        path: &Path,
        file_exists: bool,
        missing_keys: Vec<&'static str>,
        options: &MachineOptions,
        join_address: Option<SocketAddr>,
    ) -> Result<Self, MachineError> {
        let is_missing = |key: &str| missing_keys.contains(&key);
        let name = match &options.name {
            Some(name) => name.clone(),
            None if is_missing("name") => host_name()?,
            None => String::new(),
        };
        let address = match (options.address, join_address) {
            (Some(address), _) => address,
            (None, _) if !is_missing("addresses") => Ipv4Addr::UNSPECIFIED.into(),
            (None, Some(agent)) => source_address_for(agent)?,
            (None, None) => detect_own_address()?,
        };
        let needs_director = Config::load_with_placeholders(path)
            .is_ok_and(|it| !it.track.items.is_empty() || it.routing.is_some());
        let lacks_roles = is_missing("roles") && options.roles.is_empty();
        let fleet_assigns_roles = lacks_roles && join_address.is_some() && !needs_director;
        let roles = match options.roles.as_slice() {
            [] if fleet_assigns_roles => vec!["realserver".to_owned()],
            [] => vec!["director".to_owned()],
            roles => roles.to_vec(),
        };
        let existing_text = if file_exists {
            Some(read_text(path).map_err(system_error(format!("read {}", path.display())))?)
        } else {
            None
        };
        let draft = ConfigDraft {
            path: path.to_owned(),
            existing_text,
            missing_keys,
            lacks_roles,
            fleet_assigns_roles,
        };
        let config = Config::read(&draft.render(&name, &roles, address)).map_err(|faults| {
            let is_in_derived_key =
                |fault: &Fault| draft.missing_keys.contains(&fault.key.as_str());
            match faults.iter().all(is_in_derived_key) {
                true => MachineError::Unfit(faults),
                false => ConfigError::Faults { path: path.to_owned(), faults }.into(),
            }
        })?;
        Ok(Self { draft: Some(draft), ..Self::from(config) })
    }

    /// Returns the machine's roles, or `None` if the fleet is to assign them.
    #[must_use]
    pub fn roles(&self) -> Option<&BTreeSet<Role>> {
        let undecided = self.draft.as_ref().is_some_and(|draft| draft.fleet_assigns_roles);
        (!undecided).then_some(&self.config.roles)
    }

    /// Returns whether the machine is to get the roles of the node that it replaces.
    pub(super) fn inherits_roles(&self) -> bool {
        self.replaces && self.draft.as_ref().is_some_and(|draft| draft.lacks_roles)
    }

    /// Stores the fleet's timing, unless the machine has its own. Call it after [`Self::save_derived_keys`].
    pub(super) fn adopt_timing(&self, keys: Option<&TimingKeys>) {
        if let Some(path) = &self.config_path {
            fleet_timing::adopt_timing(&self.config.data_dir, path, keys);
        }
    }

    /// Like [`Self::adopt_timing`], for the first node of a fleet. Returns the profile that suits its hardware, if that
    /// is not the default.
    pub(super) fn choose_timing(&self) -> Option<Profile> {
        let path = self.config_path.as_ref()?;
        fleet_timing::choose_timing(&self.config.data_dir, path, has_hypervisor())
    }

    /// Returns whether `agent.toml` had no address.
    pub(super) fn lacked_address(&self) -> bool {
        self.draft.as_ref().is_some_and(|draft| draft.missing_keys.contains(&"addresses"))
    }

    pub(crate) fn set_roles(&mut self, roles: &BTreeSet<Role>) {
        self.config.roles.clone_from(roles);
    }

    /// Checks that the agent's gRPC and lease ports can be bound.
    pub(crate) fn check_ports_available(&self) -> Result<(), MachineError> {
        let config::Listen { grpc, lease, .. } = self.config.listen;
        std::net::TcpListener::bind(grpc)
            .map_err(system_error(format!("listen on listen.grpc {grpc}")))?;
        UdpSocket::bind(lease)
            .map(drop)
            .map_err(system_error(format!("listen on listen.lease {lease}")))
    }

    /// Fails if the data directory is read-only or full.
    pub(super) fn check_data_dir_writable(&self) -> Result<(), MachineError> {
        let path = self.config.data_dir.join("write-test");
        let result = fs::write(&path, vec![0; 1 << 20]).and(fs::remove_file(&path));
        result.map_err(system_error(format!("write to {}", self.config.data_dir.display())))
    }

    /// Saves the derived keys in the data directory, because `agent.toml` may be read-only or may be restored. Without
    /// `[join]`, also adds them to `agent.toml`.
    pub(super) fn save_derived_keys(&self) -> Result<(), MachineError> {
        let (Some(draft), Config { name, roles, addresses, data_dir, join, .. }) =
            (&self.draft, &self.config)
        else {
            return Ok(());
        };
        let roles: Vec<String> = roles.iter().map(|role| role_name(*role).to_owned()).collect();
        let only_keys = ConfigDraft { existing_text: Some(String::new()), ..draft.clone() };
        let text = only_keys.render(name, &roles, addresses[0]);
        let path = config::derived_keys_path(data_dir);
        private_file::write(&path, &text)
            .map_err(system_error(format!("write {}", path.display())))?;
        match join.as_ref().map_or_else(|| self.write_config_file(), |_| Ok(())) {
            Err(error) if draft.existing_text.is_some() => {
                tracing::warn!("{}; the missing keys are in {}", chain(&error), path.display());
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Adds the missing keys to `agent.toml`, creating the file if necessary.
    ///
    /// # Errors
    ///
    /// If the file cannot be written, or another process has created it in the meantime.
    pub(crate) fn write_config_file(&self) -> Result<(), MachineError> {
        let Some(draft @ ConfigDraft { path, .. }) = &self.draft else { return Ok(()) };
        let Config { name, roles, addresses, .. } = &self.config;
        let roles: Vec<String> = roles.iter().map(|role| role_name(*role).to_owned()).collect();
        let [address, ..] = addresses[..] else { return Ok(()) };
        let text = draft.render(name, &roles, address);
        let write = if draft.existing_text.is_some() { replace_file } else { create_file };
        write(path, &encode(&text)).map_err(system_error(format!("write {}", path.display())))
    }
}

/// Locks `agent.toml`, if it exists, to serialize access to the data directory by `init`, `join` and a waiting `run`.
#[must_use]
pub fn lock(path: &Path) -> Option<fs::File> {
    fs::File::open(path).ok().filter(|file| file.lock().is_ok())
}

/// The keys that every node needs, in file order.
const REQUIRED_KEYS: [&str; 3] = ["name", "roles", "addresses"];

impl ConfigDraft {
    /// Returns the file's full text with the missing keys added.
    fn render(&self, name: &str, roles: &[String], address: IpAddr) -> String {
        let text = self.existing_text.clone().unwrap_or_else(config::template);
        self.missing_keys.iter().rev().fold(text, |text, key| match *key {
            "name" => insert_key(&text, key, &format!("{name:?}")),
            "roles" => insert_key(&text, key, &format!("{roles:?}")),
            _ => insert_key(&text, key, &format!("[\"{address}\"]")),
        })
    }
}

/// Adds a top-level key, in place of its commented-out line if there is one, otherwise at the start of the file.
fn insert_key(text: &str, key: &str, value: &str) -> String {
    let text = text.trim_start_matches('\u{feff}');
    let commented_key = format!("#{key} = ");
    let mut start = 0;
    // Stop at the first section header, because later keys are not top-level.
    for line in text.split_inclusive('\n').take_while(|line| !line.starts_with('[')) {
        if line.starts_with(&commented_key) {
            let end = start + line.trim_end().len();
            return format!("{}{key} = {value}{}", &text[..start], &text[end..]);
        }
        start += line.len();
    }
    format!("{key} = {value}\n{text}")
}

const fn role_name(role: Role) -> &'static str {
    match role {
        Role::Director => "director",
        Role::RealServer => "realserver",
    }
}

fn check_options_match_config(
    config: &Config,
    given: &MachineOptions,
    path: &Path,
) -> Result<(), MachineError> {
    let contradiction = |option, said: String, written: String| {
        Err(MachineError::Contradiction { option, said, written, path: path.to_owned() })
    };
    if let Some(name) = given.name.as_ref().filter(|name| **name != config.name) {
        return contradiction("name", name.clone(), config.name.clone());
    }
    let configured: BTreeSet<&str> = config.roles.iter().map(|role| role_name(*role)).collect();
    let roles: BTreeSet<&str> = given.roles.iter().map(String::as_str).collect();
    if !roles.is_empty() && roles != configured {
        let list = |roles: BTreeSet<&str>| roles.into_iter().collect::<Vec<_>>().join(",");
        return contradiction("roles", list(roles), list(configured));
    }
    match given.address {
        Some(address) if !config.addresses.contains(&address) => {
            let configured: Vec<String> =
                config.addresses.iter().map(ToString::to_string).collect();
            contradiction("address", address.to_string(), configured.join(", "))
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns the lowercase host name without its domain.
fn host_name() -> Result<String, MachineError> {
    let name = nix::unistd::gethostname()
        .map_err(|error| system_error("read the host name")(error.into()))?;
    let name = name.to_string_lossy().to_ascii_lowercase();
    Ok(name.split('.').next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_config_is_written_with_the_roles_that_the_fleet_assigns() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etc/agent.toml");
        let options = MachineOptions { name: Some("lvs-2".into()), ..MachineOptions::default() };
        let agent = SocketAddr::from(([127, 0, 0, 1], 7400));
        let mut machine = Machine::load(&path, &options, Some(agent)).unwrap();
        assert_eq!(machine.config.addresses, [IpAddr::from([127, 0, 0, 1])]);
        assert_eq!(machine.roles(), None);
        assert!(!path.exists());
        let both = BTreeSet::from([Role::Director, Role::RealServer]);
        machine.set_roles(&both);
        machine.write_config_file().unwrap();

        let reloaded = Machine::load(&path, &options, Some(agent)).unwrap();
        assert_eq!(reloaded.config, machine.config);
        assert_eq!(reloaded.roles(), Some(&both));
        reloaded.write_config_file().unwrap();
        let other = MachineOptions { roles: vec!["director".into()], ..options };
        let error = Machine::load(&path, &other, None).unwrap_err();
        assert!(error.to_string().contains("--roles is director, but"), "{error}");
    }

    #[test]
    fn adding_missing_keys_preserves_existing_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        let options = MachineOptions { name: Some("lvs-1".into()), ..MachineOptions::default() };
        let agent = SocketAddr::from(([127, 0, 0, 1], 7400));
        let fill_in = |text: &str| {
            fs::write(&path, text).unwrap();
            let machine = Machine::load(&path, &options, Some(agent)).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text, "nothing is done yet");
            machine.write_config_file().unwrap();
            assert_eq!(Config::load(&path).unwrap(), machine.config);
            fs::read_to_string(&path).unwrap()
        };
        let derived = "name = \"lvs-1\"\nroles = [\"realserver\"]\naddresses = [\"127.0.0.1\"]\n";
        // A commented-out key inside a section is not replaced.
        let existing =
            "# mine\n[tls]\nca = \"/ca\"\ncert = \"/cert\"\nkey = \"/key\"\n#name = \"x\"\n";
        assert_eq!(fill_in(existing), format!("{derived}{existing}"));
        assert_eq!(
            fill_in("addresses = [\"192.0.2.1\"]\r\n#name = \"x\" \r\n# z"),
            "roles = [\"realserver\"]\naddresses = [\"192.0.2.1\"]\r\nname = \"lvs-1\" \r\n# z"
        );
        let filled = fill_in(&config::template());
        assert_eq!(filled.lines().count(), config::DEFAULT.lines().count());
        for line in derived.lines() {
            assert!(filled.lines().any(|found| found == line), "{filled}");
        }
    }

    #[test]
    fn invalid_node_name_is_rejected_on_load() {
        let options = MachineOptions {
            name: Some("Web_1".into()),
            address: Some([192, 0, 2, 1].into()),
            ..MachineOptions::default()
        };
        let error =
            Machine::load(Path::new("/nonexistent/agent.toml"), &options, None).unwrap_err();
        assert!(error.to_string().contains("name: `Web_1` has characters"), "{error}");
        assert!(error.hint().unwrap().contains("--name"));
    }
}
