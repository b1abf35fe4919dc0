//! `lvs-agent init` and `join`.
//!
//! *In*: `agent.toml`, and for `join` an agent of the fleet. *Out*: an identity and a log in the data directory.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::command::Candidate;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_core::version::LEVEL;
use lvsmesh_kernel::chain;
use lvsmesh_proto::internal::v1::{JoinRequest, JoinResponse};
use tonic::{Request, Response, Status};

pub use super::error::BootstrapError;
use super::error::PORT;
use super::initial_ca::{self, Invitation};
use super::machine_config::{Machine, MachineError};
use crate::config::Config;
use crate::fleet::call_error::CallError;
use crate::node::identity::{Identity, random_key};
use crate::pki::key_store::KeyStore;
use crate::raft::initial_log::{self, FIRST_NODE};
use crate::raft::storage::{LogStore, RedbStore, StoreError};
use crate::tls::credentials::Credentials;
use crate::transport::channels::{Channels, one_line};
use crate::transport::dial::Connector;
use crate::transport::lease_hmac::LeaseKey;
use crate::transport::trailers;

/// Name of the log below the data directory.
const LOG: &str = "raft.redb";
/// Joining waits for an election, if one is under way.
const PATIENCE: Duration = Duration::from_secs(30);

/// Where the log is.
#[must_use]
pub fn log_path(data_dir: &Path) -> PathBuf {
    data_dir.join(LOG)
}

/// The certificates of `agent.toml`, or those that the fleet gave this node; none with `--insecure`.
///
/// # Errors
///
/// If they cannot be used, or there are none and `insecure` is not set.
pub fn credentials(config: &Config, insecure: bool) -> Result<Option<Credentials>, BootstrapError> {
    match &config.tls {
        Some(files) => Ok(Some(Credentials::load(files, &config.name)?)),
        None if insecure => {
            tracing::warn!(
                "running without TLS: anyone who can reach the gRPC port has full control of the fleet"
            );
            Ok(None)
        }
        None if KeyStore::are_there(&config.data_dir) => {
            let files = KeyStore::below(&config.data_dir)?.files();
            let own = Credentials::given(&files, &config.name).map_err(|source| {
                let directory = files.key.parent().unwrap_or(&config.data_dir).to_owned();
                BootstrapError::Own { directory, source: Box::new(source) }
            })?;
            Ok(Some(own))
        }
        None => Err(BootstrapError::Insecure),
    }
}

/// What this machine keeps of a fleet that makes its own certificates; `None` in any other.
///
/// # Errors
///
/// If it is there and cannot be used.
pub fn keys(config: &Config, insecure: bool) -> Result<Option<KeyStore>, BootstrapError> {
    let own = config.tls.is_none() && !insecure && KeyStore::are_there(&config.data_dir);
    Ok(if own { Some(KeyStore::below(&config.data_dir)?) } else { None })
}

/// A fleet that was started.
#[derive(Debug)]
pub struct Started {
    /// Of its first node.
    pub identity: Identity,
    /// For the machines that come next; none if the fleet's certificates are not its own.
    pub invitations: Vec<Invitation>,
}

/// Starts a fleet with this machine as its first node. Without `[tls]` and `insecure` it makes its own certificates.
///
/// # Errors
///
/// If this machine is in a fleet already, or its disk does not take what must be written.
pub fn init(machine: &Machine, fleet: &str, insecure: bool) -> Result<Started, BootstrapError> {
    let config = &machine.config;
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !(1..=63).contains(&fleet.len()) || !fleet.bytes().all(allowed) {
        return Err(BootstrapError::Fleet { name: fleet.to_owned() });
    }
    let own = config.tls.is_none() && !insecure;
    if !own && let Some(credentials) = credentials(config, insecure)? {
        credentials.check_fleet(fleet)?;
        credentials.check_purpose()?;
    }
    let log = room_for_log(&config.data_dir)?;
    let (doors, invitations) =
        if own { initial_ca::found(config, fleet)? } else { Default::default() };
    let identity = Identity {
        id: FIRST_NODE,
        name: config.name.clone(),
        fleet: fleet.to_owned(),
        lease_key: random_key().map_err(BootstrapError::Random)?,
        more_lease_keys: Vec::new(),
        epoch: 0,
    };
    initial_log::bootstrap(&log, fleet, candidate(config), doors)?;
    machine.save()?;
    identity.store(&config.data_dir)?;
    Ok(Started { identity, invitations })
}

/// Joins the fleet of the agent at `address`.
///
/// # Errors
///
/// If this machine is in a fleet already, the agent cannot be reached or refuses, or the disk does not take what must be written.
pub async fn join(
    machine: &Machine,
    address: SocketAddr,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    let config = &machine.config;
    if config.tls.is_none() && !insecure {
        return Err(BootstrapError::NoToken);
    }
    if machine.roles().is_none() {
        return Err(MachineError::Undecided.into());
    }
    let credentials = credentials(config, insecure)?;
    if let Some(credentials) = &credentials {
        credentials.check_purpose()?;
    }
    let connector = Connector::new(credentials.clone()).for_joining();
    // Before asking to be admitted: an id that is given and never used is a voter that never starts.
    let log = room_to_join(machine)?;
    let mut agent = Channels::new(connector).peer(address);
    let request = JoinRequest { candidate: Some((&candidate(config)).into()), level: LEVEL };
    let answer = answer(address, request, async |request| agent.join(request).await).await?;
    let unusable = |reason| BootstrapError::Answer { address, reason };
    let identity = identity(config, &answer).map_err(unusable)?;
    answer.warnings.iter().for_each(|line| tracing::warn!("{line}"));
    let seed = seed(answer).map_err(unusable)?;
    if let Some(credentials) = &credentials {
        credentials.check_fleet(&identity.fleet)?;
    } else {
        tracing::warn!("the fleet's lease key was sent unencrypted");
    }
    forget_old_node(machine)?;
    initial_log::join(&log, identity.id, &seed)?;
    machine.save()?;
    identity.store(&config.data_dir)?;
    Ok(identity)
}

/// Removes a file, if it is there.
pub(super) fn remove(path: PathBuf) -> Result<(), BootstrapError> {
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(BootstrapError::Remove { path, source })
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prepares the data directory and returns the path for a new log. Refuses if there is an identity. Removes a log without an identity, which an
/// interrupted attempt has left.
pub(super) fn room_for_log(data_dir: &Path) -> Result<PathBuf, BootstrapError> {
    Identity::prepare_data_dir(data_dir)?;
    let path = log_path(data_dir);
    let leftover = match RedbStore::open(&path) {
        Ok(store) => store.id().is_some(),
        Err(StoreError::Damaged { .. }) => true,
        Err(error) => return Err(error.into()),
    };
    if leftover {
        tracing::info!(path = %path.display(), "removing the Raft log left by an interrupted init or join");
        remove(path.clone())?;
    }
    Ok(path)
}

/// As [`room_for_log`]. A machine that joins again keeps its identity and log until it is admitted, and its agent must not run.
pub(super) fn room_to_join(machine: &Machine) -> Result<PathBuf, BootstrapError> {
    let dir = &machine.config.data_dir;
    let log = log_path(dir);
    if !machine.replaces {
        room_for_log(dir)?;
        machine.check_disk()?;
        Ok(log)
    } else if let Err(StoreError::InUse { .. }) = RedbStore::open(&log) {
        Err(BootstrapError::Running { dir: dir.clone() })
    } else {
        Ok(log)
    }
}

/// Removes the identity and log of a machine that was admitted again. The kernel and the record of what lvsmesh owns there stay.
pub(super) fn forget_old_node(machine: &Machine) -> Result<(), BootstrapError> {
    let dir = &machine.config.data_dir;
    if machine.replaces {
        Identity::remove(dir)?;
        remove(log_path(dir))?;
        Identity::prepare_data_dir(dir)?;
    }
    Ok(())
}

/// This machine's request to be admitted.
#[must_use]
pub fn candidate(config: &Config) -> Candidate {
    Candidate {
        name: config.name.clone(),
        roles: config.roles.clone(),
        addresses: config.addresses.clone(),
        grpc: config.advertise.grpc,
        lease: config.advertise.lease,
    }
}

/// Where `agent.toml` differs from what the fleet was told when this node was admitted, one line each.
#[must_use]
pub fn differences(config: &Config, member: &Member) -> Vec<String> {
    let mut lines = Vec::new();
    let mut compare = |key: &str, here: String, there: String| {
        if here != there {
            lines.push(format!("{key} is {here} in agent.toml, but the node joined with {there}"));
        }
    };
    compare("roles", format!("{:?}", config.roles), format!("{:?}", member.roles));
    compare("addresses", format!("{:?}", config.addresses), format!("{:?}", member.addresses));
    compare("advertise.grpc", config.advertise.grpc.to_string(), member.grpc.to_string());
    compare("advertise.lease", config.advertise.lease.to_string(), member.lease.to_string());
    lines
}

/// The agent that `HOST` or `HOST:PORT` names.
///
/// # Errors
///
/// If it names none.
pub fn resolve(text: &str) -> Result<SocketAddr, BootstrapError> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address);
    }
    if let Ok(ip) = text.parse::<std::net::IpAddr>() {
        return Ok(SocketAddr::new(ip, PORT));
    }
    let failed = |source| BootstrapError::Address { address: text.to_owned(), source };
    let target = if text.contains(':') { text.to_owned() } else { format!("{text}:{PORT}") };
    let mut found = target.to_socket_addrs().map_err(|error| failed(Some(error)))?;
    found.next().ok_or_else(|| failed(None))
}

/// Makes a call that admits this machine, and says why it was refused.
pub(super) async fn answer<Q, A>(
    address: SocketAddr,
    message: Q,
    call: impl AsyncFnOnce(Request<Q>) -> Result<Response<A>, Status>,
) -> Result<A, BootstrapError> {
    let mut request = Request::new(message);
    request.set_timeout(PATIENCE);
    let status = match tokio::time::timeout(PATIENCE, call(request)).await {
        Ok(Ok(response)) => return Ok(response.into_inner()),
        Ok(Err(status)) => status,
        Err(_) => Status::from(CallError::NoQuorum { waited_ms: PATIENCE.as_millis() }),
    };
    let hint = status
        .metadata()
        .get_bin(trailers::HINT)
        .and_then(|value| value.to_bytes().ok())
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let reason = one_line(&status);
    // In TLS 1.3 a certificate is refused after its owner's handshake has ended, and the alert may come too late to be read.
    let refused = ["UnknownCA", "connection closed", "broken pipe", "connection reset"];
    let unknown = refused.iter().any(|words| reason.contains(words)).then(|| {
        "this node's certificate may not be signed by the fleet's CA; check the log of the remote agent".to_owned()
    });
    Err(BootstrapError::Refused { address, reason, hint: hint.or(unknown) })
}

pub(super) fn identity(config: &Config, answer: &JoinResponse) -> Result<Identity, String> {
    let key = answer.lease_key.as_ref().ok_or("it contains no lease key")?;
    let secret = <[u8; 32]>::try_from(key.key.as_slice())
        .map_err(|_| format!("its lease key has {} bytes, not 32", key.key.len()))?;
    if answer.id == 0 {
        return Err("its node ID is 0".to_owned());
    }
    Ok(Identity {
        id: NodeId(answer.id),
        name: config.name.clone(),
        fleet: answer.fleet.clone(),
        lease_key: LeaseKey { id: key.id, secret },
        more_lease_keys: Vec::new(),
        epoch: answer.epoch,
    })
}

/// The state to start with: the members, whose addresses this node needs until the leader has sent it the whole state.
pub(super) fn seed(answer: JoinResponse) -> Result<State, String> {
    let members = answer.members.into_iter().map(Member::try_from).collect::<Result<_, _>>();
    initial_log::seed(&answer.fleet, members.map_err(|error| chain(&error))?)
        .map(|seed| seed.with_fleet_id(answer.fleet_id.parse().ok()))
        .map_err(|error| chain(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dir: &Path) -> Config {
        let path = dir.join("agent.toml");
        let data = dir.join("data");
        let text = format!(
            "name = \"lvs-1\"\nroles = [\"director\"]\naddresses = [\"192.0.2.1\"]\ndata_dir = {data:?}\n"
        );
        std::fs::write(&path, text).unwrap();
        Config::load(&path).unwrap()
    }

    #[test]
    fn a_fleet_starts_with_one_voter_that_is_its_first_member() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let identity = init(&Machine::from(config.clone()), "web", true).unwrap().identity;
        assert_eq!(Identity::load(&config.data_dir, "lvs-1").unwrap(), identity);

        let store = RedbStore::open(&log_path(&config.data_dir)).unwrap();
        let snapshot = store.stored_snapshot().unwrap().unwrap();
        let state = lvsmesh_proto::convert::decode_snapshot(&snapshot.data).unwrap();
        assert_eq!(store.id(), Some(NodeId(1)));
        assert_eq!(snapshot.get_metadata().get_conf_state().voters, [1]);
        assert_eq!(state.fleet(), "web");
        assert!(differences(&config, state.member(NodeId(1)).unwrap()).is_empty());
    }

    #[test]
    fn a_fleet_makes_its_own_certificates_unless_told_otherwise() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        assert!(matches!(credentials(&config, false), Err(BootstrapError::Insecure)));
        let started = init(&Machine::from(config.clone()), "web", false).unwrap();
        let credentials = credentials(&config, false).unwrap().unwrap();
        credentials.check_fleet("web").unwrap();
        credentials.check_purpose().unwrap();
        let keys = keys(&config, false).unwrap().unwrap();
        let store = RedbStore::open(&log_path(&config.data_dir)).unwrap();
        let snapshot = store.stored_snapshot().unwrap().unwrap();
        let state = lvsmesh_proto::convert::decode_snapshot(&snapshot.data).unwrap();
        assert!(state.join_tokens().key(started.identity.id).is_some());
        assert_eq!(started.invitations.len(), 2);
        for invitation in started.invitations {
            let token = state.join_tokens().token(&invitation.ticket.id).unwrap();
            assert!(invitation.ticket.secret.is_behind(&token.hash));
            assert_eq!(invitation.ticket.pin, keys.issuer().unwrap().pin());
            assert_eq!(token.roles, [invitation.role].into());
        }
    }

    #[test]
    fn only_a_director_can_start_a_fleet_with_certificates_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            Config { roles: [lvsmesh_core::model::Role::RealServer].into(), ..config(dir.path()) };
        let machine = Machine::from(config.clone());
        assert!(matches!(init(&machine, "web", false), Err(BootstrapError::NoDirector)));
        assert!(!KeyStore::are_there(&config.data_dir));
        init(&machine, "web", true).unwrap();
    }

    #[test]
    fn a_second_fleet_is_refused_on_the_same_disk() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        init(&Machine::from(config.clone()), "web", true).unwrap();
        let error = init(&Machine::from(config.clone()), "mail", true).unwrap_err();
        assert!(error.to_string().contains("fleet `web`"), "{error}");
        assert!(error.hint().unwrap().contains("start over"));
    }

    #[test]
    fn what_an_attempt_left_that_was_cut_short_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        init(&Machine::from(config.clone()), "web", true).unwrap();
        Identity::remove(&config.data_dir).unwrap();
        init(&Machine::from(config.clone()), "mail", true).unwrap();
        assert_eq!(Identity::load(&config.data_dir, "lvs-1").unwrap().fleet, "mail");
    }

    #[test]
    fn a_fleets_name_is_checked() {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        for name in ["", "Web", "web farm", &"x".repeat(64)] {
            let error = init(&Machine::from(config.clone()), name, true).unwrap_err();
            assert!(matches!(error, BootstrapError::Fleet { .. }), "{name:?}: {error}");
        }
    }
}
