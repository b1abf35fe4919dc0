//! Conversions for revision history, audit records, validation errors and health reasons in the public API.

use lvsmesh_core::command::{AuditRecord, RevisionSummary};
use lvsmesh_core::document::Fault;
use lvsmesh_core::verdict::service_health::Reason;

use crate::v1;

impl From<&RevisionSummary> for v1::Revision {
    fn from(summary: &RevisionSummary) -> Self {
        Self {
            revision: summary.revision,
            author: summary.author.clone(),
            unix_ms: summary.unix_ms,
            message: summary.message.clone(),
            changes: summary.changes.clone(),
            from: summary.from.clone(),
        }
    }
}

impl From<v1::Revision> for RevisionSummary {
    fn from(wire: v1::Revision) -> Self {
        let v1::Revision { revision, author, unix_ms, message, changes, from } = wire;
        Self { revision, author, from, unix_ms, message, changes }
    }
}

/// Converts an audit record, paired with the revision that was current at the time.
impl From<&(u64, AuditRecord)> for v1::Act {
    fn from((revision, act): &(u64, AuditRecord)) -> Self {
        let AuditRecord { author, from, unix_ms, what, request: _ } = act.clone();
        Self { unix_ms, author, from, what, revision: *revision }
    }
}

impl From<&[Fault]> for v1::Faults {
    fn from(faults: &[Fault]) -> Self {
        Self { faults: faults.iter().map(Into::into).collect() }
    }
}

impl From<v1::Faults> for Vec<Fault> {
    fn from(wire: v1::Faults) -> Self {
        wire.faults.into_iter().map(Into::into).collect()
    }
}

impl From<&Fault> for v1::Fault {
    fn from(fault: &Fault) -> Self {
        Self {
            path: fault.path.clone(),
            message: fault.message.clone(),
            hint: fault.hint.clone().unwrap_or_default(),
        }
    }
}

impl From<v1::Fault> for Fault {
    fn from(wire: v1::Fault) -> Self {
        let v1::Fault { path, message, hint } = wire;
        Self { path, message, hint: (!hint.is_empty()).then_some(hint) }
    }
}

impl From<&Reason> for v1::Reason {
    fn from(reason: &Reason) -> Self {
        let fix = if let Reason::Path(fault) = reason { Some(fault.fix.clone()) } else { None };
        Self { kind: reason.kind().to_owned(), message: reason.to_string(), fix }
    }
}
