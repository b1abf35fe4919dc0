//! `lvs-agent init` and `lvs-agent join`, which create the node's identity and Raft log in the data directory.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::command::{Apply, Candidate};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::lease::Profile;
use lvsmesh_core::model::text::is_name;
use lvsmesh_core::model::{Document, Fleet, Member, NoQuorum, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_core::version::LEVEL;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::internal::v1::{self as wire, JoinRequest, JoinResponse};
use tonic::{Request, Response, Status};

use super::address_checks::{
    answering_address, warn_of_missing_addresses, warn_of_unreachable_leader,
};
pub use super::error::BootstrapError;
use super::initial_ca::{self, Invitation};
use super::machine_config::{Machine, MachineError};
use crate::config::{Config, DEFAULT_GRPC_PORT};
use crate::fleet::calls::call_error::CallError;
use crate::node::identity::{Identity, random_key};
use crate::pki::key_store::KeyStore;
use crate::raft::initial_log::{self, FIRST_NODE};
use crate::raft::storage::{LogStore, RedbStore, StoreError};
use crate::tls::credentials::Credentials;
use crate::transport::channels::{Channels, one_line};
use crate::transport::dial::Connector;
use crate::transport::lease_hmac::LeaseKey;
use crate::transport::trailers;

const RAFT_LOG_FILE: &str = "raft.redb";
/// Timeout of the join request, long enough to wait for an election.
const JOIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of the Raft log.
#[must_use]
pub(crate) fn log_path(data_dir: &Path) -> PathBuf {
    data_dir.join(RAFT_LOG_FILE)
}

/// Loads the certificates named in `agent.toml`, or else those from the built-in CA. Returns `None` with `--insecure`.
///
/// # Errors
///
/// If the certificates are unusable, or there are none and `insecure` is not set.
pub fn credentials(config: &Config, insecure: bool) -> Result<Option<Credentials>, BootstrapError> {
    match &config.tls {
        Some(files) => Ok(Some(Credentials::load(files, &config.name)?)),
        None if insecure => {
            tracing::warn!(
                "running without TLS: anyone who can reach the gRPC port has full control of the fleet"
            );
            Ok(None)
        }
        None if KeyStore::exists_in(&config.data_dir) => {
            let files = KeyStore::open(&config.data_dir)?.files();
            let loaded = Credentials::load_issued_by_built_in_ca(&files, &config.name).map_err(
                |source| {
                    let directory = files.key.parent().unwrap_or(&config.data_dir).to_owned();
                    BootstrapError::Own { directory, source: Box::new(source) }
                },
            )?;
            Ok(Some(loaded))
        }
        None => Err(BootstrapError::Insecure),
    }
}

/// Opens the key store if the fleet uses the built-in CA.
///
/// # Errors
///
/// If the key store exists but is unusable.
pub fn keys(config: &Config, insecure: bool) -> Result<Option<KeyStore>, BootstrapError> {
    let uses_built_in_ca =
        config.tls.is_none() && !insecure && KeyStore::exists_in(&config.data_dir);
    Ok(if uses_built_in_ca { Some(KeyStore::open(&config.data_dir)?) } else { None })
}

/// The result of [`init`].
#[derive(Debug)]
pub struct Started {
    /// Identity of the first node.
    pub identity: Identity,
    /// Join tokens for further machines. Empty without the built-in CA.
    pub invitations: Vec<Invitation>,
    /// The timing profile that was chosen because this is a virtual machine.
    pub chosen_profile: Option<Profile>,
}

/// Creates a fleet with this machine as its first node. Uses the built-in CA unless `[tls]` or `insecure` is set.
///
/// # Errors
///
/// If this machine is already in a fleet, or the data directory cannot be written.
pub fn init(machine: &Machine, fleet: &str, insecure: bool) -> Result<Started, BootstrapError> {
    let config = &machine.config;
    if !is_name(fleet) {
        return Err(BootstrapError::Fleet { name: fleet.to_owned() });
    }
    let uses_built_in_ca = config.tls.is_none() && !insecure;
    if !uses_built_in_ca && let Some(credentials) = credentials(config, insecure)? {
        credentials.check_fleet(fleet)?;
        credentials.check_purpose()?;
    }
    let log = prepare_data_dir(&config.data_dir)?;
    let (join_tokens, invitations) = if uses_built_in_ca {
        initial_ca::create_ca_and_tokens(config, fleet)?
    } else {
        Default::default()
    };
    let identity = Identity {
        id: FIRST_NODE,
        name: config.name.clone(),
        fleet: fleet.to_owned(),
        lease_key: random_key().map_err(BootstrapError::Random)?,
        more_lease_keys: Vec::new(),
        epoch: 0,
    };
    let document = machine.starts_pair.then(|| pair_document(fleet, &config.name));
    initial_log::bootstrap_with_document(&log, fleet, candidate(config), join_tokens, document)?;
    machine.save_derived_keys()?;
    let chosen_profile = machine.choose_timing();
    identity.store(&config.data_dir)?;
    warn_of_missing_addresses(config);
    Ok(Started { identity, invitations, chosen_profile })
}

/// Returns the first revision of a pair.
fn pair_document(fleet: &str, node: &str) -> Apply {
    let fleet = Fleet { name: fleet.to_owned(), no_quorum: NoQuorum::Auto, ..Fleet::default() };
    Apply {
        document: Document { fleet, ..Document::default() },
        expected_revision: None,
        author: format!("local/{node}"),
        message: "lvs-agent init --pair".to_owned(),
        unix_ms: unix_ms(),
    }
}

/// Joins the fleet of the agent at `address`.
///
/// # Errors
///
/// If this machine is already in a fleet, the agent is unreachable or rejects the request, or the data directory cannot
/// be written.
pub async fn join(
    machine: &mut Machine,
    address: SocketAddr,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    let config = &machine.config.clone();
    if config.tls.is_none() && !insecure {
        return Err(BootstrapError::NoToken);
    }
    if machine.roles().is_none() && !machine.inherits_roles() {
        return Err(MachineError::Undecided.into());
    }
    let credentials = credentials(config, insecure)?;
    if let Some(credentials) = &credentials {
        credentials.check_purpose()?;
    }
    let connector = Connector::new(credentials.clone()).for_joining();
    // Do this before requesting admission, because an assigned but unused ID is a voter that never starts.
    let log = prepare_data_dir_for_join(machine)?;
    let mut agent = Channels::new(connector).peer(address);
    let request = JoinRequest {
        candidate: Some(wire_candidate(machine)),
        level: LEVEL,
        automatic: machine.joins_automatically,
        replace: machine.replaces,
        lacks_tracking: machine.lacks_tracking,
        inherits_roles: machine.inherits_roles(),
    };
    let response =
        send_join_request(address, request, async |request| agent.join(request).await).await?;
    ensure_admitted(&response)?;
    let invalid_response = |reason| BootstrapError::Answer { address, reason };
    let identity = identity_from_response(config, &response).map_err(invalid_response)?;
    response.warnings.iter().for_each(|line| tracing::warn!("{line}"));
    let leader = NodeId(response.leader);
    let timing = response.timing.clone();
    let seed = initial_state_from_members(response).map_err(invalid_response)?;
    if let Some(own_member) = seed.member(identity.id) {
        machine.set_roles(&own_member.roles);
    }
    if let Some(credentials) = &credentials {
        credentials.check_fleet(&identity.fleet)?;
    } else {
        tracing::warn!("the fleet's lease key was sent unencrypted");
    }
    remove_old_identity(machine)?;
    initial_log::join(&log, identity.id, &seed)?;
    machine.save_derived_keys()?;
    machine.adopt_timing(timing.as_ref());
    identity.store(&config.data_dir)?;
    warn_of_missing_addresses(config);
    warn_of_unreachable_leader(config, seed.member(leader)).await;
    Ok(identity)
}

pub(super) fn remove_if_exists(path: PathBuf) -> Result<(), BootstrapError> {
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(BootstrapError::Remove { path, source })
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prepares the data directory and returns the path for a new Raft log. Fails if an identity exists. Removes a log
/// without an identity, which an interrupted attempt left behind.
pub(super) fn prepare_data_dir(data_dir: &Path) -> Result<PathBuf, BootstrapError> {
    Identity::prepare_data_dir(data_dir)?;
    let path = log_path(data_dir);
    let has_leftover_log = match RedbStore::open(&path) {
        Ok(store) => store.id().is_some(),
        Err(StoreError::Damaged { .. }) => true,
        Err(error) => return Err(error.into()),
    };
    if has_leftover_log {
        tracing::info!(path = %path.display(), "removing the Raft log left by an interrupted init or join");
        remove_if_exists(path.clone())?;
    }
    Ok(path)
}

/// Like [`prepare_data_dir`]. A machine that rejoins keeps its identity and log until it is admitted, and its agent
/// must be stopped.
pub(super) fn prepare_data_dir_for_join(machine: &Machine) -> Result<PathBuf, BootstrapError> {
    let dir = &machine.config.data_dir;
    let log = log_path(dir);
    if !machine.replaces || !Identity::exists(dir) {
        prepare_data_dir(dir)?;
        machine.check_data_dir_writable()?;
        Ok(log)
    } else if let Err(StoreError::InUse { .. }) = RedbStore::open(&log) {
        Err(BootstrapError::Running { dir: dir.clone() })
    } else {
        Ok(log)
    }
}

/// Removes the old identity and log of a machine that has rejoined. Kernel state and its ownership record are kept.
pub(super) fn remove_old_identity(machine: &Machine) -> Result<(), BootstrapError> {
    let dir = &machine.config.data_dir;
    if machine.replaces {
        Identity::remove(dir)?;
        remove_if_exists(log_path(dir))?;
        Identity::prepare_data_dir(dir)?;
    }
    Ok(())
}

/// Builds this machine's admission request.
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

/// Like [`candidate`], but without roles if the fleet is to assign them.
pub(super) fn wire_candidate(machine: &Machine) -> wire::Candidate {
    let mut candidate = wire::Candidate::from(&candidate(&machine.config));
    if machine.roles().is_none() {
        (candidate.director, candidate.real_server) = (false, false);
    }
    candidate
}

/// Returns one line for each setting in `agent.toml` that differs from the node's member record.
#[must_use]
pub(crate) fn differences(config: &Config, member: &Member) -> Vec<String> {
    let mut lines = Vec::new();
    let mut compare = |key: &str, configured: String, recorded: String| {
        if configured != recorded {
            lines.push(format!(
                "{key} is {configured} in agent.toml, but the node joined with {recorded}"
            ));
        }
    };
    compare("roles", format!("{:?}", config.roles), format!("{:?}", member.roles));
    compare("addresses", format!("{:?}", config.addresses), format!("{:?}", member.addresses));
    compare("advertise.grpc", config.advertise.grpc.to_string(), member.grpc.to_string());
    compare("advertise.lease", config.advertise.lease.to_string(), member.lease.to_string());
    lines
}

/// Resolves `HOST` or `HOST:PORT` to an agent address. Of a name's several addresses, it returns one that accepts a
/// connection, which may take some seconds.
///
/// # Errors
///
/// If the address is invalid or cannot be resolved.
pub fn resolve(text: &str) -> Result<SocketAddr, BootstrapError> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address);
    }
    let unbracketed = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
    if let Ok(ip) = unbracketed.parse::<std::net::IpAddr>() {
        return Ok(SocketAddr::new(ip, DEFAULT_GRPC_PORT));
    }
    let address_error = |source| BootstrapError::Address { address: text.to_owned(), source };
    let target =
        if text.contains(':') { text.to_owned() } else { format!("{text}:{DEFAULT_GRPC_PORT}") };
    let addresses = target.to_socket_addrs().map_err(|error| address_error(Some(error)))?;
    answering_address(addresses.collect()).ok_or_else(|| address_error(None))
}

/// Sends a join request with a timeout, and converts a failure into an error with a hint.
pub(super) async fn send_join_request<Q, A>(
    address: SocketAddr,
    message: Q,
    call: impl AsyncFnOnce(Request<Q>) -> Result<Response<A>, Status>,
) -> Result<A, BootstrapError> {
    let mut request = Request::new(message);
    request.set_timeout(JOIN_REQUEST_TIMEOUT);
    let status = match tokio::time::timeout(JOIN_REQUEST_TIMEOUT, call(request)).await {
        Ok(Ok(response)) => return Ok(response.into_inner()),
        Ok(Err(status)) => status,
        Err(_) => Status::from(CallError::NoQuorum { waited_ms: JOIN_REQUEST_TIMEOUT.as_millis() }),
    };
    let hint = status
        .metadata()
        .get_bin(trailers::HINT)
        .and_then(|value| value.to_bytes().ok())
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let reason = one_line(&status);
    // In TLS 1.3 the server rejects a client certificate after the client's handshake has finished, so the alert may
    // arrive too late to be read.
    let rejection_symptoms = ["UnknownCA", "connection closed", "broken pipe", "connection reset"];
    let unknown_ca_hint = rejection_symptoms.iter().any(|symptom| reason.contains(symptom)).then(|| {
        "this node's certificate may not be signed by the fleet's CA; check the log of the remote agent".to_owned()
    });
    let is_final = status.metadata().get(trailers::REASON).is_some_and(|it| it == trailers::TOKEN);
    Err(BootstrapError::Refused { address, reason, hint: hint.or(unknown_ca_hint), is_final })
}

/// Fails if the leader has answered with the directors whose tracking this machine lacks.
pub(super) fn ensure_admitted(response: &JoinResponse) -> Result<(), BootstrapError> {
    if response.tracking_directors.is_empty() {
        return Ok(());
    }
    Err(BootstrapError::LacksTracking { directors: response.tracking_directors.join(", ") })
}

pub(super) fn identity_from_response(
    config: &Config,
    response: &JoinResponse,
) -> Result<Identity, String> {
    let key = response.lease_key.as_ref().ok_or("it contains no lease key")?;
    let secret = <[u8; 32]>::try_from(key.key.as_slice())
        .map_err(|_| format!("its lease key has {} bytes, not 32", key.key.len()))?;
    if response.id == 0 {
        return Err("its node ID is 0".to_owned());
    }
    Ok(Identity {
        id: NodeId(response.id),
        name: config.name.clone(),
        fleet: response.fleet.clone(),
        lease_key: LeaseKey { id: key.id, secret },
        more_lease_keys: Vec::new(),
        epoch: response.epoch,
    })
}

/// Builds the initial state from the member list. The node needs the members' addresses until the leader has sent it
/// the full state.
pub(super) fn initial_state_from_members(response: JoinResponse) -> Result<State, String> {
    let members = response.members.into_iter().map(Member::try_from).collect::<Result<_, _>>();
    initial_log::seed(&response.fleet, members.map_err(|error| chain(&error))?)
        .map(|seed| seed.with_fleet_id(response.fleet_id.parse().ok()))
        .map_err(|error| chain(&error))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn sample_config(dir: &Path) -> Config {
        let path = dir.join("agent.toml");
        let data = dir.join("data");
        let text = format!(
            "name = \"lvs-1\"\nroles = [\"director\"]\naddresses = [\"192.0.2.1\"]\ndata_dir = {data:?}\n"
        );
        std::fs::write(&path, text).unwrap();
        Config::load(&path).unwrap()
    }

    #[test]
    fn replacing_join_checks_the_data_directory_of_a_new_machine() {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = Machine::from(sample_config(dir.path()));
        machine.replaces = true;
        let data_dir = &machine.config.data_dir;
        std::fs::write(data_dir, "not a directory").unwrap();
        prepare_data_dir_for_join(&machine).unwrap_err();
        std::fs::remove_file(data_dir).unwrap();
        prepare_data_dir_for_join(&machine).unwrap();
        assert!(data_dir.is_dir());
    }

    #[test]
    fn init_makes_the_first_member_the_only_voter() {
        let dir = tempfile::tempdir().unwrap();
        let config = sample_config(dir.path());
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
    fn pair_starts_with_the_policy_auto_as_its_first_revision() {
        let dir = tempfile::tempdir().unwrap();
        let mut machine = Machine::from(sample_config(dir.path()));
        machine.starts_pair = true;
        init(&machine, "web", true).unwrap();
        let (_, state) = crate::setup::recover::last_state(&machine.config).unwrap();
        assert_eq!((state.revision(), state.document().fleet.no_quorum), (1, NoQuorum::Auto));
    }

    #[test]
    fn init_uses_the_built_in_ca_by_default() {
        let dir = tempfile::tempdir().unwrap();
        let config = sample_config(dir.path());
        assert_matches!(credentials(&config, false), Err(BootstrapError::Insecure));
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
            assert!(invitation.ticket.secret.matches_hash(&token.hash));
            assert_eq!(invitation.ticket.pin, keys.issuer().unwrap().pin());
            assert_eq!(token.roles, [invitation.role].into());
        }
    }

    #[test]
    fn init_with_the_built_in_ca_requires_a_director() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            roles: [lvsmesh_core::model::Role::RealServer].into(),
            ..sample_config(dir.path())
        };
        let machine = Machine::from(config.clone());
        assert_matches!(init(&machine, "web", false), Err(BootstrapError::NoDirector));
        assert!(!KeyStore::exists_in(&config.data_dir));
        init(&machine, "web", true).unwrap();
    }

    #[test]
    fn second_init_in_the_same_data_dir_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let config = sample_config(dir.path());
        init(&Machine::from(config.clone()), "web", true).unwrap();
        let error = init(&Machine::from(config.clone()), "mail", true).unwrap_err();
        assert!(error.to_string().contains("fleet `web`"), "{error}");
        assert!(error.hint().unwrap().contains("start over"));
    }

    #[test]
    fn init_replaces_leftovers_of_an_interrupted_attempt() {
        let dir = tempfile::tempdir().unwrap();
        let config = sample_config(dir.path());
        init(&Machine::from(config.clone()), "web", true).unwrap();
        Identity::remove(&config.data_dir).unwrap();
        init(&Machine::from(config.clone()), "mail", true).unwrap();
        assert_eq!(Identity::load(&config.data_dir, "lvs-1").unwrap().fleet, "mail");
    }

    #[test]
    fn invalid_fleet_name_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let config = sample_config(dir.path());
        for name in ["", "Web", "web farm", &"x".repeat(64)] {
            let error = init(&Machine::from(config.clone()), name, true).unwrap_err();
            assert_matches!(error, BootstrapError::Fleet { .. }, "{name:?}: {error}");
        }
    }
}
