//! `lvs-agent join` with a token: into a fleet that makes its own certificates.
//!
//! *In*: a token, and an agent of the fleet that it names. *Out*: a certificate, an identity and a log in the data directory, and an `agent.toml` if there
//! was none; or nothing at all.

use std::net::SocketAddr;
use std::path::Path;

use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::internal::v1::{self as wire, EnrolRequest, EnrolResponse};
use rcgen::KeyPair;

use super::bootstrap::{self, answer, candidate, forget_old_node, remove, room_to_join};
use super::error::BootstrapError;
use super::machine_config::Machine;
use crate::config::{Config, derived_keys};
use crate::node::identity::Identity;
use crate::pki::anonymous_client;
use crate::pki::issuer::{IssueError, Request, pins_of};
use crate::pki::join_token::JoinToken;
use crate::pki::key_store::{CertificateBundle, KeyStore};
use crate::raft::initial_log;
use crate::transport::channels::Channels;
use crate::transport::dial::{Connector, JOIN_TIMEOUT, is_by_another_authority, shake_hands};

/// Reads a file that has only a token.
///
/// # Errors
///
/// If it cannot be read, or has something else.
pub fn read_token(path: &Path) -> Result<JoinToken, BootstrapError> {
    let text = lvsmesh_common::text::file(path);
    let text =
        text.map_err(|source| BootstrapError::TokenFile { path: path.to_owned(), source })?;
    Ok(JoinToken::read(text.as_str())?)
}

/// Joins the fleet that the token is for by way of the agent at `address`.
///
/// # Errors
///
/// If this machine is in a fleet already, the agent cannot be reached, is another fleet's or refuses, or the disk does not take what must be written.
pub async fn join(
    machine: &mut Machine,
    address: SocketAddr,
    ticket: &JoinToken,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    if insecure || machine.config.tls.is_some() {
        return Err(BootstrapError::Token { insecure });
    }
    let dir = machine.config.data_dir.clone();
    // Before asking to be admitted: an id that is given and never used is a voter that never starts.
    let log = room_to_join(machine)?;
    let joined = enter(machine, address, ticket, &log).await;
    if joined.is_err() && !machine.replaces {
        clear(&dir, &log);
    }
    joined
}

async fn enter(
    machine: &mut Machine,
    address: SocketAddr,
    ticket: &JoinToken,
    log: &Path,
) -> Result<Identity, BootstrapError> {
    let trust = anonymous_client::with_pin(ticket.pin)
        .map_err(|error| BootstrapError::Answer { address, reason: error.to_string() })?;
    let met = shake_hands(trust.clone(), address, JOIN_TIMEOUT).await;
    met.map_err(|error| unmet(address, &error))?;

    let key = KeyPair::generate().map_err(IssueError::Sign)?;
    let mut candidate = wire::Candidate::from(&candidate(&machine.config));
    if machine.roles().is_none() {
        (candidate.director, candidate.real_server) = (false, false);
    }
    let request = EnrolRequest {
        token: ticket.id.clone(),
        secret: ticket.secret.bytes(),
        candidate: Some(candidate),
        request: Request::write(&key)?,
        level: LEVEL,
        from: String::new(),
    };
    let mut agent = Channels::new(Connector::stranger(trust).for_joining()).peer(address);
    let EnrolResponse { joined, papers: bundle } =
        answer(address, request, async |request| agent.enrol(request).await).await?;

    let unusable = |reason: String| BootstrapError::Answer { address, reason };
    let missing = || unusable("it is incomplete".to_owned());
    let (joined, bundle) = (joined.ok_or_else(missing)?, bundle.ok_or_else(missing)?);
    if !pins_of(&bundle.authority).contains(&ticket.pin) {
        return Err(unusable("its CA does not match the join token".to_owned()));
    }
    let identity = bootstrap::identity(&machine.config, &joined).map_err(unusable)?;
    joined.warnings.iter().for_each(|line| tracing::warn!("{line}"));
    let seed = bootstrap::seed(joined).map_err(unusable)?;
    let own = seed.member(identity.id).ok_or_else(missing)?;
    machine.take_roles(&own.roles);

    let Config { data_dir, .. } = &machine.config;
    forget_old_node(machine)?;
    KeyStore::forget(data_dir)?;
    let wire::Papers { certificate, authority } = bundle;
    KeyStore::below(data_dir)?.store(&key, &CertificateBundle { certificate, authority })?;
    initial_log::join(log, identity.id, &seed)?;
    machine.save()?;
    identity.store(data_dir)?;
    Ok(identity)
}

/// Why there is no connection, in words of somebody who has a token.
fn unmet(address: SocketAddr, error: &std::io::Error) -> BootstrapError {
    match is_by_another_authority(error) {
        true => BootstrapError::OtherFleet { address },
        false => BootstrapError::Unreachable { address, reason: error.to_string() },
    }
}

/// Leaves nothing of an attempt that failed. What stays all the same, the next attempt removes.
fn clear(dir: &Path, log: &Path) {
    drop(remove(log.to_owned()));
    drop(KeyStore::forget(dir));
    drop(remove(derived_keys(dir)));
    // Only if nothing else is in it.
    drop(std::fs::remove_dir(dir));
}
