//! `lvs-agent join` with a join token, for fleets that use the built-in CA.
//!
//! Writes a certificate, an identity and a Raft log to the data directory, and creates `agent.toml` if it is missing. A
//! failed attempt leaves nothing behind.

use std::net::SocketAddr;
use std::path::Path;

use lvsmesh_core::model::NodeId;
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::internal::v1::{self as wire, EnrolRequest, EnrolResponse};
use rcgen::KeyPair;

use super::address_checks::{warn_of_missing_addresses, warn_of_unreachable_leader};
use super::bootstrap::{
    self, prepare_data_dir_for_join, remove_if_exists, remove_old_identity, send_join_request,
    wire_candidate,
};
use super::busy_agent::retry_while_busy;
use super::error::BootstrapError;
use super::machine_config::Machine;
use super::rejoin_token;
use crate::config::{Config, derived_keys_path};
use crate::node::identity::Identity;
use crate::pki::anonymous_client;
use crate::pki::issuer::{IssueError, Request, pins_of};
use crate::pki::join_token::{InvalidToken, JoinToken};
use crate::pki::key_store::{CertificateBundle, KeyStore};
use crate::raft::initial_log;
use crate::transport::channels::Channels;
use crate::transport::dial::{Connector, JOIN_TIMEOUT, connect_tls, is_untrusted_ca_error};

/// Reads the join token in a file. Ignores comments, quotes and other words, so that the file may be the output of
/// `lvsctl token create`.
///
/// # Errors
///
/// If the file cannot be read, or does not contain exactly one token.
pub fn read_token(path: &Path) -> Result<JoinToken, BootstrapError> {
    let text = lvsmesh_common::text::file(path);
    let text =
        text.map_err(|source| BootstrapError::TokenFile { path: path.to_owned(), source })?;
    let lines = text.as_str().lines().filter_map(|line| line.split('#').next());
    let words =
        lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || "\"'=".contains(c)));
    let mut tokens = words.filter_map(|word| JoinToken::read(word).ok());
    let path = path.to_owned();
    match tokens.next() {
        None => Err(BootstrapError::NoTokenInFile { path, source: InvalidToken }),
        Some(first) if tokens.all(|other| other == first) => Ok(first),
        Some(_) => Err(BootstrapError::SeveralTokensInFile { path }),
    }
}

/// Joins the token's fleet through the agent at `address`.
///
/// # Errors
///
/// If this machine is already in a fleet, the agent is unreachable, belongs to another fleet or rejects the request, or
/// the data directory cannot be written.
pub async fn join(
    machine: &mut Machine,
    address: SocketAddr,
    token: &JoinToken,
    insecure: bool,
) -> Result<Identity, BootstrapError> {
    if insecure || machine.config.tls.is_some() {
        return Err(BootstrapError::Token { insecure });
    }
    let dir = machine.config.data_dir.clone();
    // Do this before requesting admission, because an assigned but unused ID is a voter that never starts.
    let log = prepare_data_dir_for_join(machine)?;
    let result = join_with_token(machine, address, token, &log).await;
    if result.is_err() && !machine.replaces {
        clean_up_failed_join(&dir, &log);
    }
    result
}

async fn join_with_token(
    machine: &mut Machine,
    address: SocketAddr,
    token: &JoinToken,
    log: &Path,
) -> Result<Identity, BootstrapError> {
    let tls_config = anonymous_client::with_pin(token.pin);
    let handshake =
        retry_while_busy(|| connect_tls(tls_config.clone(), address, JOIN_TIMEOUT)).await;
    handshake.map_err(|error| connect_error(address, &error))?;

    let key = KeyPair::generate().map_err(IssueError::Sign)?;
    let request = EnrolRequest {
        token: token.id.clone(),
        secret: token.secret.bytes(),
        candidate: Some(wire_candidate(machine)),
        request: Request::write(&key)?,
        level: LEVEL,
        from: String::new(),
        automatic: machine.joins_automatically,
        replace: machine.replaces,
        lacks_tracking: machine.lacks_tracking,
        inherits_roles: machine.inherits_roles(),
        former_id: machine.former_id.map(|id| id.0),
    };
    let connector = Connector::anonymous(tls_config).for_joining();
    let enrol = async |request: tonic::Request<EnrolRequest>| {
        let (metadata, extensions, message) = request.into_parts();
        retry_while_busy(|| {
            let mut agent = Channels::new(connector.clone()).peer(address);
            let request =
                tonic::Request::from_parts(metadata.clone(), extensions.clone(), message.clone());
            async move { agent.enrol(request).await }
        })
        .await
    };
    let EnrolResponse { joined, papers: bundle } =
        send_join_request(address, request, enrol).await?;
    let invalid_response = |reason: String| BootstrapError::Answer { address, reason };
    let incomplete_response = || invalid_response("it is incomplete".to_owned());
    let joined = joined.ok_or_else(incomplete_response)?;
    bootstrap::ensure_admitted(&joined)?;
    let bundle = bundle.ok_or_else(incomplete_response)?;
    if !pins_of(&bundle.authority).contains(&token.pin) {
        return Err(invalid_response("its CA does not match the join token".to_owned()));
    }
    let identity =
        bootstrap::identity_from_response(&machine.config, &joined).map_err(invalid_response)?;
    joined.warnings.iter().for_each(|line| tracing::warn!("{line}"));
    let leader = NodeId(joined.leader);
    let timing = joined.timing.clone();
    let seed = bootstrap::initial_state_from_members(joined).map_err(invalid_response)?;
    let own_member = seed.member(identity.id).ok_or_else(incomplete_response)?;
    machine.set_roles(&own_member.roles);

    let Config { data_dir, .. } = &machine.config;
    remove_old_identity(machine)?;
    KeyStore::remove_all(data_dir)?;
    let wire::NodeCertificates { certificate, authority } = bundle;
    KeyStore::open(data_dir)?.store(&key, &CertificateBundle { certificate, authority })?;
    rejoin_token::store(data_dir, own_member.is_ephemeral.then_some(token))?;
    initial_log::join(log, identity.id, &seed)?;
    machine.save_derived_keys()?;
    machine.adopt_timing(timing.as_ref());
    identity.store(data_dir)?;
    warn_of_missing_addresses(&machine.config);
    warn_of_unreachable_leader(&machine.config, seed.member(leader)).await;
    Ok(identity)
}

/// Converts a connection failure into an error that is meaningful when joining with a token.
fn connect_error(address: SocketAddr, error: &std::io::Error) -> BootstrapError {
    match is_untrusted_ca_error(error) {
        true => BootstrapError::OtherFleet { address },
        false => BootstrapError::Unreachable { address, reason: error.to_string() },
    }
}

/// Removes the files of a failed attempt. The next attempt removes any that remain.
pub(super) fn clean_up_failed_join(dir: &Path, log: &Path) {
    drop(remove_if_exists(log.to_owned()));
    drop(KeyStore::remove_all(dir));
    drop(rejoin_token::store(dir, None));
    drop(remove_if_exists(derived_keys_path(dir)));
    // This succeeds only if the directory is empty.
    drop(std::fs::remove_dir(dir));
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::error_chain::chain;

    use super::*;
    use crate::tls::fingerprint::Pin;

    #[test]
    fn token_file_may_have_comments_and_errors_name_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("join-token");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            read_token(&path).map_err(|error| chain(&error))
        };
        let [token, other] = [b"a", b"b"].map(|key| JoinToken::generate(Pin::of(key)).unwrap());
        for text in [
            format!("{token}\r\n"),
            format!("# was {other}\n\n\"{token}\" # for directors\n"),
            format!("TOKEN='{token}'"),
            format!("lvs-agent join 192.0.2.1 --token {token}\n"),
        ] {
            assert_eq!(read(&text), Ok(token.clone()), "{text}");
        }
        let truncated = token.to_string()[..40].to_owned();
        for (text, expected) in [
            (String::new(), "invalid or incomplete join token"),
            (truncated.clone(), "invalid or incomplete join token"),
            (format!("{token}\n{other}\n"), "several join tokens"),
        ] {
            let error = read(&text).unwrap_err();
            assert!(error.contains(expected) && error.contains("/join-token"), "{error}");
            assert!(!error.contains(&truncated), "{error}");
        }
    }
}
