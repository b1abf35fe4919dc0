//! What `agent.toml` says of this machine, and what it is to say where nobody has written that yet.
//!
//! *In*: the file, if there is one; for its name, roles and addresses, where it lacks them, the command line, the host name and the machine's addresses.
//! *Out*: a [`Config`], and the file with what it lacked, once the machine is in a fleet.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

use lvsmesh_core::model::Role;
use lvsmesh_kernel::chain;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use crate::config::{self, Config, ConfigError, Fault};
use crate::node::private_file;

/// What the command line says of a machine that `agent.toml` does not describe yet.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct MachineOptions {
    /// This node's name, if agent.toml has none yet; the host name unless given.
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// What this machine does, if agent.toml does not say it yet: director, realserver, or both,
    /// separated by a comma.
    #[arg(long, value_name = "ROLES", value_delimiter = ',')]
    pub roles: Vec<String>,
    /// Where other machines reach this one, if agent.toml does not say it yet.
    // `join` has an argument `address`.
    #[arg(id = "own_address", long = "address", value_name = "ADDRESS")]
    pub address: Option<IpAddr>,
}

/// Why this machine cannot be described.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The command line and the file disagree.
    #[error("--{option} is {said}, but {} has {written}", path.display())]
    Contradiction {
        /// `name`.
        option: &'static str,
        said: String,
        written: String,
        path: PathBuf,
    },
    /// What was said or found makes no node.
    #[error("this machine does not meet the requirements of a node:{}", .0.iter().map(|fault| format!("\n  {}: {}", fault.key, fault.message)).collect::<String>())]
    Unfit(Vec<Fault>),
    /// Several addresses, or none.
    #[error("this machine has {}", match .0.as_slice() { [] => "no address".to_owned(), several => format!("several addresses: {}", several.join(", ")) })]
    Address(Vec<String>),
    /// Nobody says what the machine does.
    #[error("no role is configured for this machine")]
    Undecided,
    /// The kernel or the disk.
    #[error("cannot {doing}")]
    System {
        doing: String,
        #[source]
        source: io::Error,
    },
}

impl MachineError {
    /// What to do about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Config(error) => error.hint(),
            Self::Contradiction { path, .. } => Some(format!(
                "omit the command-line option, or change {} to match it",
                path.display()
            )),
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

fn system(doing: impl Into<String>) -> impl FnOnce(io::Error) -> MachineError {
    let doing = doing.into();
    move |source| MachineError::System { doing, source }
}

/// This machine as a node.
#[derive(Debug)]
pub struct Machine {
    pub config: Config,
    /// It is a node already, and joins again under a new id.
    pub replaces: bool,
    /// What is not written yet.
    draft: Option<Draft>,
}

#[derive(Clone, Debug)]
struct Draft {
    path: PathBuf,
    /// What stands there, if anything does.
    written: Option<String>,
    /// Keys that are missing in it.
    missing: Vec<&'static str>,
    /// Nobody said what this machine does.
    undecided: bool,
}

impl From<Config> for Machine {
    /// One whose configuration is written.
    fn from(config: Config) -> Self {
        Self { config, replaces: false, draft: None }
    }
}

impl Machine {
    /// Reads the file, or finds out what it would say. `towards`: an agent of the fleet that the machine joins; without one it starts a fleet, as a
    /// director unless something else is said.
    ///
    /// # Errors
    ///
    /// If the file is wrong or says something else than the command line, or what was found out makes no node.
    pub fn look(
        path: &Path,
        said: &MachineOptions,
        towards: Option<SocketAddr>,
    ) -> Result<Self, MachineError> {
        let table = match config::table(path) {
            Ok(table) => Some(table),
            Err(ConfigError::Read { source, .. }) if source.is_missing() => None,
            Err(error) => return Err(error.into()),
        };
        let lacks = |key: &&str| table.as_ref().is_none_or(|table| !table.contains_key(*key));
        let missing: Vec<&str> = KEYS.into_iter().filter(lacks).collect();
        let machine = if missing.is_empty() || Config::load(path).is_ok() {
            Self::from(Config::load(path)?)
        } else {
            Self::draw_up(path, table.is_some(), missing, said, towards)?
        };
        agree(&machine.config, said, path)?;
        Ok(machine)
    }

    fn draw_up(
        path: &Path,
        is_there: bool,
        missing: Vec<&'static str>,
        said: &MachineOptions,
        towards: Option<SocketAddr>,
    ) -> Result<Self, MachineError> {
        let lacks = |key: &str| missing.contains(&key);
        let name = match &said.name {
            Some(name) => name.clone(),
            None if lacks("name") => host_name()?,
            None => String::new(),
        };
        let address = match (said.address, towards) {
            (Some(address), _) => address,
            (None, _) if !lacks("addresses") => Ipv4Addr::UNSPECIFIED.into(),
            (None, Some(agent)) => address_towards(agent)?,
            (None, None) => own_address()?,
        };
        let needs_director = Config::outline(path)
            .is_ok_and(|it| !it.track.items.is_empty() || it.routing.is_some());
        let undecided =
            lacks("roles") && said.roles.is_empty() && towards.is_some() && !needs_director;
        let roles = match said.roles.as_slice() {
            [] if undecided => vec!["realserver".to_owned()],
            [] => vec!["director".to_owned()],
            roles => roles.to_vec(),
        };
        // A file in UTF-8 keeps its line ends.
        let decoded = || {
            lvsmesh_common::text::file(path)
                .map(|text| text.as_str().to_owned())
                .map_err(io::Error::other)
        };
        let read = || {
            fs::read_to_string(path)
                .or_else(|_| decoded())
                .map_err(system(format!("read {}", path.display())))
        };
        let written = if is_there { Some(read()?) } else { None };
        let draft = Draft { path: path.to_owned(), written, missing, undecided };
        let config = Config::read(&draft.text(&name, &roles, address)).map_err(|faults| {
            let own = |fault: &Fault| draft.missing.contains(&fault.key.as_str());
            match faults.iter().all(own) {
                true => MachineError::Unfit(faults),
                false => ConfigError::Faults { path: path.to_owned(), faults }.into(),
            }
        })?;
        Ok(Self { config, replaces: false, draft: Some(draft) })
    }

    /// What this machine is to do; `None`: whatever the fleet gives it.
    #[must_use]
    pub fn roles(&self) -> Option<&BTreeSet<Role>> {
        let undecided = self.draft.as_ref().is_some_and(|draft| draft.undecided);
        (!undecided).then_some(&self.config.roles)
    }

    /// The fleet has decided what this machine does.
    pub fn take_roles(&mut self, roles: &BTreeSet<Role>) {
        self.config.roles.clone_from(roles);
    }

    /// Fails if the agent could not listen.
    pub(crate) fn check_ports(&self) -> Result<(), MachineError> {
        let config::Listen { grpc, lease, .. } = self.config.listen;
        std::net::TcpListener::bind(grpc)
            .map_err(system(format!("listen on listen.grpc {grpc}")))?;
        UdpSocket::bind(lease).map(drop).map_err(system(format!("listen on listen.lease {lease}")))
    }

    /// Fails if the data directory is read-only or full.
    pub(super) fn check_disk(&self) -> Result<(), MachineError> {
        let path = self.config.data_dir.join("write-test");
        let written = fs::write(&path, vec![0; 1 << 20]).and(fs::remove_file(&path));
        written.map_err(system(format!("write to {}", self.config.data_dir.display())))
    }

    /// Keeps what the file lacked in the data directory, because the file may be read-only or be restored. Without
    /// `[join]`, also adds it to the file.
    pub(super) fn save(&self) -> Result<(), MachineError> {
        let (Some(draft), Config { name, roles, addresses, data_dir, join, .. }) =
            (&self.draft, &self.config)
        else {
            return Ok(());
        };
        let roles: Vec<String> = roles.iter().map(|role| word(*role).to_owned()).collect();
        let text = Draft { written: Some(String::new()), ..draft.clone() }.text(
            name,
            &roles,
            addresses[0],
        );
        let path = config::derived_keys(data_dir);
        private_file::write(&path, &text).map_err(system(format!("write {}", path.display())))?;
        match join.as_ref().map_or_else(|| self.settle(), |_| Ok(())) {
            Err(error) if draft.written.is_some() => {
                tracing::warn!("{}; the missing keys are in {}", chain(&error), path.display());
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Writes what the file lacked; the whole file, if there was none.
    ///
    /// # Errors
    ///
    /// If the disk does not take it, or somebody else has written one meanwhile.
    pub fn settle(&self) -> Result<(), MachineError> {
        let Some(draft @ Draft { path, .. }) = &self.draft else { return Ok(()) };
        let Config { name, roles, addresses, .. } = &self.config;
        let roles: Vec<String> = roles.iter().map(|role| word(*role).to_owned()).collect();
        let [address, ..] = addresses[..] else { return Ok(()) };
        let text = draft.text(name, &roles, address);
        let write = if draft.written.is_some() { replace } else { create };
        write(path, &text).map_err(system(format!("write {}", path.display())))
    }
}

/// Locks `agent.toml`, if there is one, so that `init`, `join` and a waiting `run` take turns in the data directory.
#[must_use]
pub fn lock(path: &Path) -> Option<fs::File> {
    fs::File::open(path).ok().filter(|file| file.lock().is_ok())
}

/// What a machine has to know of itself, in the order in which the file has it.
const KEYS: [&str; 3] = ["name", "roles", "addresses"];

impl Draft {
    /// The whole file, with what it lacked.
    fn text(&self, name: &str, roles: &[String], address: IpAddr) -> String {
        let text = self.written.clone().unwrap_or_else(config::template);
        self.missing.iter().rev().fold(text, |text, key| match *key {
            "name" => put(&text, key, &format!("{name:?}")),
            "roles" => put(&text, key, &format!("{roles:?}")),
            _ => put(&text, key, &format!("[\"{address}\"]")),
        })
    }
}

/// Adds a key where the file shows it in a comment, or else before everything.
fn put(text: &str, key: &str, value: &str) -> String {
    let text = text.trim_start_matches('\u{feff}');
    let shown = format!("#{key} = ");
    let mut start = 0;
    // A key that stands further down is that section's.
    for line in text.split_inclusive('\n').take_while(|line| !line.starts_with('[')) {
        if line.starts_with(&shown) {
            let end = start + line.trim_end().len();
            return format!("{}{key} = {value}{}", &text[..start], &text[end..]);
        }
        start += line.len();
    }
    format!("{key} = {value}\n{text}")
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
    let mut file = fs::File::create_new(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// At any time the file is there, the old one or the new one, and as readable for others as it was.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let folder = path.parent().unwrap_or(Path::new("/"));
    let file = path.with_extension("toml.new");
    fs::copy(&path, &file)?;
    let written = fs::write(&file, text)
        .and_then(|()| fs::File::open(&file)?.sync_all())
        .and_then(|()| fs::rename(&file, &path));
    if written.is_err() {
        drop(fs::remove_file(&file));
    }
    written?;
    fs::File::open(folder)?.sync_all()
}

const fn word(role: Role) -> &'static str {
    match role {
        Role::Director => "director",
        Role::RealServer => "realserver",
    }
}

fn agree(config: &Config, said: &MachineOptions, path: &Path) -> Result<(), MachineError> {
    let differ = |option, said: String, written: String| {
        Err(MachineError::Contradiction { option, said, written, path: path.to_owned() })
    };
    if let Some(name) = said.name.as_ref().filter(|name| **name != config.name) {
        return differ("name", name.clone(), config.name.clone());
    }
    let written: BTreeSet<&str> = config.roles.iter().map(|role| word(*role)).collect();
    let roles: BTreeSet<&str> = said.roles.iter().map(String::as_str).collect();
    if !roles.is_empty() && roles != written {
        let list = |roles: BTreeSet<&str>| roles.into_iter().collect::<Vec<_>>().join(",");
        return differ("roles", list(roles), list(written));
    }
    match said.address {
        Some(address) if !config.addresses.contains(&address) => {
            let written: Vec<String> = config.addresses.iter().map(ToString::to_string).collect();
            differ("address", address.to_string(), written.join(", "))
        }
        Some(_) | None => Ok(()),
    }
}

/// The host name without its domain.
fn host_name() -> Result<String, MachineError> {
    let name =
        nix::unistd::gethostname().map_err(|error| system("read the host name")(error.into()))?;
    let name = name.to_string_lossy().to_ascii_lowercase();
    Ok(name.split('.').next().unwrap_or_default().to_owned())
}

/// The address from which this machine would speak to that agent. Nothing is sent.
fn address_towards(agent: SocketAddr) -> Result<IpAddr, MachineError> {
    let any: IpAddr = match agent {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect(agent)?;
        socket.local_addr()
    });
    socket.map(|local| local.ip()).map_err(system(format!("find a route to {agent}")))
}

fn own_address() -> Result<IpAddr, MachineError> {
    let found = getifaddrs().map_err(|error| system("list the addresses")(error.into()))?;
    let found: Vec<(String, IpAddr)> = found
        .filter(|found| {
            found.flags.contains(InterfaceFlags::IFF_UP)
                && !found.flags.contains(InterfaceFlags::IFF_LOOPBACK)
        })
        .filter_map(|found| {
            let address = found.address?;
            let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
            let address = v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))?;
            Some((found.interface_name, address))
        })
        .collect();
    let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
    choose(&found, default_route(&routes)).ok_or_else(|| {
        let shown = found.iter().map(|(interface, address)| format!("{address} ({interface})"));
        MachineError::Address(shown.collect())
    })
}

/// The interface of the default route, from the kernel's table (proc_net(5), `route`).
fn default_route(table: &str) -> Option<&str> {
    let routes = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let defaults = routes
        .filter(|route| route.get(1) == Some(&"00000000") && route.get(7) == Some(&"00000000"));
    let metric = |route: &Vec<&str>| route[6].parse::<u32>().unwrap_or(u32::MAX);
    defaults.min_by_key(metric).map(|route| route[0])
}

/// The first address of the interface with the default route, or of the only one that has any; IPv4 before IPv6.
fn choose(found: &[(String, IpAddr)], routed: Option<&str>) -> Option<IpAddr> {
    let usable = |address: &IpAddr| match address {
        IpAddr::V4(v4) => !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_unicast_link_local(),
    };
    let found: Vec<_> = found.iter().filter(|(_, address)| usable(address)).collect();
    let interfaces: BTreeSet<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
    let only = if interfaces.len() == 1 { interfaces.first().copied() } else { None };
    let interface = routed.filter(|name| interfaces.contains(name)).or(only)?;
    let own = found.iter().filter(|(name, _)| name == interface).map(|(_, address)| *address);
    own.min_by_key(IpAddr::is_ipv6)
}

// Names of earlier releases.
#[doc(hidden)]
pub use MachineOptions as Said;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_has_the_address_of_its_default_route() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                     wlan0\t00000000\t0103A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                     eth0\t00000000\t0103A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                     eth0\t0003A8C0\t00000000\t0001\t0\t0\t100\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(default_route(table), Some("eth0"));
        assert_eq!(default_route("Iface\n"), None);

        let found = |list: &[(&str, &str)]| -> Vec<(String, IpAddr)> {
            let each = list.iter();
            each.map(|(name, address)| ((*name).to_owned(), address.parse().unwrap())).collect()
        };
        let host = found(&[
            ("docker0", "172.17.0.1"),
            ("eth0", "2001:db8::1"),
            ("eth0", "fe80::1"),
            ("eth0", "192.0.2.1"),
            ("eth0", "192.0.2.100"),
        ]);
        let address = |text: &str| Some(text.parse::<IpAddr>().unwrap());
        assert_eq!(choose(&host, Some("eth0")), address("192.0.2.1"));
        assert_eq!(choose(&host, None), None, "somebody has to say it");
        assert_eq!(choose(&host[1..], None), address("192.0.2.1"));
        assert_eq!(choose(&host[1..3], None), address("2001:db8::1"));
        assert_eq!(choose(&host[2..3], None), None);
    }

    #[test]
    fn what_was_found_out_is_written_once_the_fleet_has_said_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("etc/agent.toml");
        let said = MachineOptions { name: Some("lvs-2".into()), ..MachineOptions::default() };
        let agent = SocketAddr::from(([127, 0, 0, 1], 7400));
        let mut machine = Machine::look(&path, &said, Some(agent)).unwrap();
        assert_eq!(machine.config.addresses, [IpAddr::from([127, 0, 0, 1])]);
        assert_eq!(machine.roles(), None);
        assert!(!path.exists());
        let both = BTreeSet::from([Role::Director, Role::RealServer]);
        machine.take_roles(&both);
        machine.settle().unwrap();

        let written = Machine::look(&path, &said, Some(agent)).unwrap();
        assert_eq!(written.config, machine.config);
        assert_eq!(written.roles(), Some(&both));
        written.settle().unwrap();
        let other = MachineOptions { roles: vec!["director".into()], ..said };
        let error = Machine::look(&path, &other, None).unwrap_err();
        assert!(error.to_string().contains("--roles is director, but"), "{error}");
    }

    #[test]
    fn a_file_keeps_everything_that_was_written_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        let said = MachineOptions { name: Some("lvs-1".into()), ..MachineOptions::default() };
        let agent = SocketAddr::from(([127, 0, 0, 1], 7400));
        let settle = |text: &str| {
            fs::write(&path, text).unwrap();
            let machine = Machine::look(&path, &said, Some(agent)).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text, "nothing is done yet");
            machine.settle().unwrap();
            assert_eq!(Config::load(&path).unwrap(), machine.config);
            fs::read_to_string(&path).unwrap()
        };
        let own = "name = \"lvs-1\"\nroles = [\"realserver\"]\naddresses = [\"127.0.0.1\"]\n";
        // A comment further down is another section's.
        let mine = "# mine\n[tls]\nca = \"/ca\"\ncert = \"/cert\"\nkey = \"/key\"\n#name = \"x\"\n";
        assert_eq!(settle(mine), format!("{own}{mine}"));
        assert_eq!(
            settle("addresses = [\"192.0.2.1\"]\r\n#name = \"x\" \r\n# z"),
            "roles = [\"realserver\"]\naddresses = [\"192.0.2.1\"]\r\nname = \"lvs-1\" \r\n# z"
        );
        let filled = settle(&config::template());
        assert_eq!(filled.lines().count(), config::DEFAULT.lines().count());
        for line in own.lines() {
            assert!(filled.lines().any(|found| found == line), "{filled}");
        }
    }

    #[test]
    fn a_name_that_no_node_can_have_is_refused_before_anything_is_done() {
        let said = MachineOptions {
            name: Some("Web_1".into()),
            address: Some([192, 0, 2, 1].into()),
            ..MachineOptions::default()
        };
        let error = Machine::look(Path::new("/nonexistent/agent.toml"), &said, None).unwrap_err();
        assert!(error.to_string().contains("name: `Web_1` has characters"), "{error}");
        assert!(error.hint().unwrap().contains("--name"));
    }
}
