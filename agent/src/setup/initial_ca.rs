//! Creates the built-in CA and the first join tokens of a new fleet.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::model::Role;
use lvsmesh_core::pki::join_tokens::{JoinTokens, Token};
use lvsmesh_core::time::millis;
use rcgen::KeyPair;

use super::error::BootstrapError;
use crate::config::Config;
use crate::pki::issuer::{IssueError, Issuer, Request, Subject};
use crate::pki::join_token::JoinToken;
use crate::pki::key_store::{CertificateBundle, KeyStore};
use crate::raft::initial_log::FIRST_NODE;

/// Short, because a director gets the CA's key.
const DIRECTOR_TOKEN_LIFETIME: Duration = Duration::from_hours(2);
const REAL_SERVER_TOKEN_LIFETIME: Duration = Duration::from_hours(24);
const INITIAL_TOKEN_USES: u32 = 10;

/// A join token that `init` creates, for adding machines to the new fleet.
#[derive(Clone, Debug)]
pub struct Invitation {
    /// The role of machines that join with this token.
    pub role: Role,
    pub ticket: JoinToken,
}

/// Creates the CA and this node's certificate in the data directory. The returned `JoinTokens` must go into the fleet's
/// initial state.
pub(super) fn create_ca_and_tokens(
    config: &Config,
    fleet: &str,
) -> Result<(JoinTokens, Vec<Invitation>), BootstrapError> {
    if !config.roles.contains(&Role::Director) {
        return Err(BootstrapError::NoDirector);
    }
    // Remove the leftovers of an interrupted attempt.
    KeyStore::remove_all(&config.data_dir)?;
    let keys = KeyStore::open(&config.data_dir)?;
    let issuer = Issuer::generate(fleet)?;
    let key = KeyPair::generate().map_err(IssueError::Sign)?;
    let request = Request::read(&Request::write(&key)?)?;
    let subject = Subject { fleet, name: &config.name };
    let certificate =
        issuer.sign_node(&request, subject, Some(FIRST_NODE), config.certificate_lifetime)?;
    let authority = issuer.certificate().to_owned();
    keys.store(&key, &CertificateBundle { certificate, authority })?;
    let pin = issuer.pin();
    keys.add_issuer(issuer)?;

    let mut join_tokens = JoinTokens::default();
    join_tokens.record_key(FIRST_NODE, request.fingerprint());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut invitations = Vec::new();
    for (role, lifetime) in
        [(Role::Director, DIRECTOR_TOKEN_LIFETIME), (Role::RealServer, REAL_SERVER_TOKEN_LIFETIME)]
    {
        let join_token = JoinToken::generate(pin).map_err(BootstrapError::Random)?;
        let record = Token {
            id: join_token.id.clone(),
            hash: join_token.secret.hash(),
            roles: BTreeSet::from([role]),
            uses: INITIAL_TOKEN_USES,
            is_shared: false,
            end_ms: millis(now + lifetime),
            names: String::new(),
            from: None,
            author: format!("local/{}", config.name),
            is_ephemeral: false,
        };
        join_tokens.create(record, millis(now));
        invitations.push(Invitation { role, ticket: join_token });
    }
    Ok((join_tokens, invitations))
}
