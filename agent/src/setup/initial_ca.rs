//! The authority of a new fleet that makes its own certificates, and the first tokens.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lvsmesh_core::model::Role;
use lvsmesh_core::pki::join_tokens::{JoinTokens, Token};
use rcgen::KeyPair;

use super::error::BootstrapError;
use crate::config::Config;
use crate::pki::issuer::{IssueError, Issuer, Request, Subject};
use crate::pki::join_token::JoinToken;
use crate::pki::key_store::{CertificateBundle, KeyStore};
use crate::raft::initial_log::FIRST_NODE;

/// The first tokens are good for so long, and for so many machines each.
const LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);
const USES: u32 = 10;

/// A token for the machines that come next.
#[derive(Clone, Debug)]
pub struct Invitation {
    /// What such a machine does.
    pub role: Role,
    pub ticket: JoinToken,
}

/// Makes the authority and this node's certificate in the data directory. The answer belongs into the fleet's first state.
pub(super) fn found(
    config: &Config,
    fleet: &str,
) -> Result<(JoinTokens, Vec<Invitation>), BootstrapError> {
    if !config.roles.contains(&Role::Director) {
        return Err(BootstrapError::NoDirector);
    }
    // What an interrupted attempt has left.
    KeyStore::forget(&config.data_dir)?;
    let keys = KeyStore::below(&config.data_dir)?;
    let issuer = Issuer::found(fleet)?;
    let key = KeyPair::generate().map_err(IssueError::Sign)?;
    let request = Request::read(&Request::write(&key)?)?;
    let subject = Subject { fleet, name: &config.name };
    let certificate =
        issuer.sign_node(&request, subject, Some(FIRST_NODE), config.certificate_lifetime)?;
    let authority = issuer.certificate().to_owned();
    keys.store(&key, &CertificateBundle { certificate, authority })?;
    let pin = issuer.pin();
    keys.entrust(issuer)?;

    let mut doors = JoinTokens::default();
    doors.record_key(FIRST_NODE, request.fingerprint());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let mut invitations = Vec::new();
    for role in [Role::Director, Role::RealServer] {
        let ticket = JoinToken::draw(pin).map_err(BootstrapError::Random)?;
        let token = Token {
            id: ticket.id.clone(),
            hash: ticket.secret.hash(),
            roles: BTreeSet::from([role]),
            uses: USES,
            end_ms: millis(now + LIFETIME),
            names: String::new(),
            from: None,
            author: format!("local/{}", config.name),
        };
        doors.create(token, millis(now));
        invitations.push(Invitation { role, ticket });
    }
    Ok((doors, invitations))
}
