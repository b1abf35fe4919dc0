//! Conversions for operator certificates, the audit log and the idempotency cache.

use lvsmesh_core::command::AuditRecord;
use lvsmesh_core::pki::operators::{Operator, OperatorRole};
use lvsmesh_core::state::CachedOutcome;

use super::common_types::parse_optional;
use super::error::DecodeError;
use super::tokens::decode_digest;
use crate::{internal::v1 as internal, v1};

/// The public API form, which omits the key.
impl From<&Operator> for v1::Operator {
    fn from(operator: &Operator) -> Self {
        Self {
            id: operator.id(),
            name: operator.name.clone(),
            role: operator.role.to_string(),
            pools: operator.pools.as_ref().map_or_default(ToString::to_string),
            end_unix_ms: operator.end_ms,
            author: operator.author.clone(),
            outgoing: operator.outgoing,
        }
    }
}

impl From<&Operator> for internal::Operator {
    fn from(operator: &Operator) -> Self {
        Self {
            name: operator.name.clone(),
            role: operator.role.to_string(),
            pools: operator.pools.as_ref().map_or_default(ToString::to_string),
            key: operator.key.to_vec(),
            ahead_by: operator.ahead_by.map_or_default(Vec::from),
            start_unix_ms: operator.start_ms.unwrap_or_default(),
            end_unix_ms: operator.end_ms,
            author: operator.author.clone(),
            outgoing: operator.outgoing,
        }
    }
}

impl TryFrom<internal::Operator> for Operator {
    type Error = DecodeError;

    fn try_from(wire: internal::Operator) -> Result<Self, DecodeError> {
        let unknown_role = || DecodeError::Field {
            field: "operator.role",
            value: wire.role.clone(),
            expected: "viewer, operator, editor or admin",
        };
        Ok(Self {
            role: OperatorRole::named(&wire.role).ok_or_else(unknown_role)?,
            pools: parse_optional("operator.pools", &wire.pools, "patterns of pool names")?,
            key: decode_digest("operator.key", &wire.key)?,
            start_ms: Some(wire.start_unix_ms).filter(|it| *it != 0),
            end_ms: wire.end_unix_ms,
            ahead_by: (!wire.ahead_by.is_empty())
                .then(|| decode_digest("operator.ahead_by", &wire.ahead_by))
                .transpose()?,
            name: wire.name,
            author: wire.author,
            outgoing: wire.outgoing,
        })
    }
}

/// Encodes an audit record. In a snapshot, `revision` is the revision that was current when the action ran. In a log
/// entry, it is 0.
pub(super) fn encode_audit_record(act: &AuditRecord, revision: u64) -> internal::AuditRecord {
    let AuditRecord { author, from, unix_ms, what, request: request_id } = act.clone();
    internal::AuditRecord { author, from, unix_ms, what, revision, request_id }
}

pub(super) fn decode_audit_record(wire: internal::AuditRecord) -> (u64, AuditRecord) {
    let internal::AuditRecord { author, from, unix_ms, what, revision, request_id: request } = wire;
    (revision, AuditRecord { author, from, unix_ms, what, request })
}

impl From<&CachedOutcome> for internal::CachedOutcome {
    fn from(answer: &CachedOutcome) -> Self {
        let CachedOutcome { author, request: request_id, revision, unchanged } = answer.clone();
        Self { author, request_id, revision, unchanged }
    }
}

impl From<internal::CachedOutcome> for CachedOutcome {
    fn from(wire: internal::CachedOutcome) -> Self {
        let internal::CachedOutcome { author, request_id: request, revision, unchanged } = wire;
        Self { author, request, revision, unchanged }
    }
}
