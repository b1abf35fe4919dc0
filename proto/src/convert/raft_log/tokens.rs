//! Conversions for the join tokens and node keys of a fleet that uses the built-in CA.

use std::collections::BTreeSet;

use lvsmesh_core::command::{Candidate, Enrol};
use lvsmesh_core::model::{NodeId, Role};
use lvsmesh_core::pki::join_tokens::Token;

use super::common_types::parse_optional;
use super::error::DecodeError;
use crate::{internal::v1 as internal, v1};

impl From<&Token> for internal::Token {
    fn from(token: &Token) -> Self {
        Self {
            id: token.id.clone(),
            hash: token.hash.to_vec(),
            director: token.roles.contains(&Role::Director),
            real_server: token.roles.contains(&Role::RealServer),
            uses: token.uses,
            is_shared: token.is_shared,
            is_ephemeral: token.is_ephemeral,
            end_unix_ms: token.end_ms,
            names: token.names.clone(),
            from: token.from.map_or_default(|network| network.to_string()),
            author: token.author.clone(),
        }
    }
}

impl TryFrom<internal::Token> for Token {
    type Error = DecodeError;

    fn try_from(wire: internal::Token) -> Result<Self, DecodeError> {
        let roles = [(wire.director, Role::Director), (wire.real_server, Role::RealServer)];
        Ok(Self {
            hash: decode_digest("token.hash", &wire.hash)?,
            roles: roles.into_iter().filter_map(|(has, role)| has.then_some(role)).collect(),
            uses: wire.uses,
            is_shared: wire.is_shared,
            is_ephemeral: wire.is_ephemeral,
            end_ms: wire.end_unix_ms,
            names: wire.names,
            from: parse_optional("token.from", &wire.from, "a network")?,
            author: wire.author,
            id: wire.id,
        })
    }
}

/// The public API form, which omits the hash.
impl From<&Token> for v1::Token {
    fn from(token: &Token) -> Self {
        Self {
            id: token.id.clone(),
            roles: role_names(&token.roles),
            ephemeral: token.is_ephemeral,
            uses: token.uses,
            end_unix_ms: token.end_ms,
            names: token.names.clone(),
            from: token.from.map_or_default(|network| network.to_string()),
            author: token.author.clone(),
        }
    }
}

fn role_names(roles: &BTreeSet<Role>) -> Vec<String> {
    let name = |role: &Role| match role {
        Role::Director => "director".to_owned(),
        Role::RealServer => "realserver".to_owned(),
    };
    roles.iter().map(name).collect()
}

impl From<&Enrol> for internal::Enrol {
    fn from(enrol: &Enrol) -> Self {
        Self {
            token: enrol.token.clone(),
            candidate: Some((&enrol.candidate).into()),
            key: enrol.key.to_vec(),
            from: enrol.from.map_or_default(|address| address.to_string()),
            unix_ms: enrol.unix_ms,
        }
    }
}

impl TryFrom<internal::Enrol> for Enrol {
    type Error = DecodeError;

    fn try_from(wire: internal::Enrol) -> Result<Self, DecodeError> {
        let missing = DecodeError::Missing { field: "enrol.candidate" };
        Ok(Self {
            token: wire.token,
            candidate: Candidate::try_from(&wire.candidate.ok_or(missing)?)?,
            key: decode_digest("enrol.key", &wire.key)?,
            from: parse_optional("enrol.from", &wire.from, "an IP address")?,
            unix_ms: wire.unix_ms,
        })
    }
}

pub(super) fn encode_node_key((node, key): (NodeId, &[u8; 32])) -> internal::KeyOnRecord {
    internal::KeyOnRecord { node: node.0, key: key.to_vec() }
}

pub(super) fn decode_node_key(
    wire: internal::KeyOnRecord,
) -> Result<(NodeId, [u8; 32]), DecodeError> {
    Ok((NodeId(wire.node), decode_digest("keys.key", &wire.key)?))
}

pub(super) fn decode_digest<const N: usize>(
    field: &'static str,
    bytes: &[u8],
) -> Result<[u8; N], DecodeError> {
    bytes.try_into().map_err(|_| DecodeError::Field {
        field,
        value: format!("{} bytes", bytes.len()),
        expected: if N == 32 { "32 bytes" } else { "20 bytes" },
    })
}
