//! Encoding and decoding of log entries.

use lvsmesh_core::command::{Apply, Command, LocalChange, Merge};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::version::OLDEST;
use prost::Message as _;

use super::common_types::{EXPECTED_FLEET_ID, decode_all, parse_field};
use super::error::{DecodeError, check_feature_level};
use super::{
    adaptive_policy, change_confirmation, document_delta, drain, operators, overrides, removals,
};
use crate::convert::document;
use crate::internal::v1 as internal;

/// A decoded Raft log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub command: Command,
    /// W3C trace context of the originating request; may be empty.
    pub traceparent: String,
    /// ID of the proposing process.
    pub proposer: u64,
    /// ID of the request within the proposing process.
    pub request: u64,
    /// Time of the proposal in Unix milliseconds; 0 if unknown.
    pub unix_ms: u64,
}

/// Encodes a log entry without a timestamp.
#[must_use]
pub fn encode_entry(command: &Command, traceparent: &str, proposer: u64, request: u64) -> Vec<u8> {
    encode_entry_at(0, command, traceparent, proposer, request)
}

/// Encodes a log entry that is proposed at `unix_ms`, in Unix milliseconds.
#[must_use]
pub fn encode_entry_at(
    unix_ms: u64,
    command: &Command,
    traceparent: &str,
    proposer: u64,
    request: u64,
) -> Vec<u8> {
    let traceparent = traceparent.to_owned();
    internal::LogEntry { traceparent, proposer, request, ..to_log_entry_message(unix_ms, command) }
        .encode_to_vec()
}

fn to_log_entry_message(unix_ms: u64, command: &Command) -> internal::LogEntry {
    let (record, inner) = if let Command::Audited { record, command } = command {
        (Some(record), command.as_deref())
    } else {
        (None, Some(command))
    };
    internal::LogEntry {
        unix_ms,
        level: OLDEST,
        vacates: matches!(inner, Some(Command::Remove { vacates: true, .. })),
        audit_record: record.map(|record| operators::encode_audit_record(record, 0)),
        command: inner.and_then(encode_command),
        ..Default::default()
    }
}

/// Returns `None` for an audit record that wraps no command.
fn encode_command(command: &Command) -> Option<internal::log_entry::Command> {
    use internal::log_entry::Command as Wire;
    Some(match command {
        Command::Apply(apply) => Wire::Apply(apply.into()),
        Command::Amend(amend) => Wire::Amend(amend.into()),
        Command::ApplyPending(change) => Wire::ApplyPending(change.into()),
        Command::Confirmation { revision, update } => {
            Wire::Confirmation(change_confirmation::encode_confirmation_update(*revision, update))
        }
        Command::Admit(candidate) => Wire::Admit(candidate.into()),
        Command::Remove { name, .. } => Wire::Remove(name.clone()),
        Command::Ready(readiness) => Wire::Ready(readiness.into()),
        Command::Health(changes) => Wire::Health(internal::HealthChanges {
            changes: changes.iter().map(Into::into).collect(),
        }),
        Command::Suspect(changes) => Wire::Suspect(internal::HealthChanges {
            changes: changes.iter().map(Into::into).collect(),
        }),
        Command::Addresses { node, addresses } => {
            Wire::Addresses(internal::AddressReport::new(*node, addresses))
        }
        Command::DynamicWeights(ratings) => Wire::DynamicWeights(internal::DynamicWeights {
            weights: ratings.iter().map(Into::into).collect(),
        }),
        Command::SlowStart(shares) => Wire::SlowStart(internal::SlowStartSteps {
            steps: shares.iter().map(Into::into).collect(),
        }),
        Command::Discovered(discovered) => Wire::Discovered(discovered.into()),
        Command::Reports(reports) => {
            Wire::Reports(internal::Reports { reports: reports.iter().map(Into::into).collect() })
        }
        Command::Drain { places, drain } => Wire::Drain(internal::DrainChange {
            places: places.iter().map(drain::format_target).collect(),
            drain: drain.as_ref().map(Into::into),
        }),
        Command::Undrain { places, author } => Wire::Undrain(internal::Undrain {
            places: places.iter().map(drain::format_target).collect(),
            author: author.clone(),
        }),
        Command::Forget { nodes, successor } => Wire::Forget(internal::Forget {
            nodes: nodes.iter().map(|id| id.0).collect(),
            successor: successor.clone(),
        }),
        Command::Rebooted { places } => Wire::Rebooted(internal::Rebooted {
            places: places.iter().map(drain::format_target).collect(),
        }),
        Command::Override { places, value } => Wire::Overrides(internal::OverrideChange {
            places: places.iter().map(drain::format_target).collect(),
            value: value.as_ref().map(Into::into),
        }),
        Command::EndOverrides { unix_ms } => Wire::EndOverrides(*unix_ms),
        Command::Routes { node, reports } => Wire::Routes(internal::RouteReports {
            node: node.0,
            reports: reports.iter().map(Into::into).collect(),
        }),
        Command::DrainDirector { name, drain } => Wire::DrainDirector(internal::DirectorDrain {
            name: name.clone(),
            drain: drain.as_ref().map(Into::into),
        }),
        Command::Enrol(enrol) => Wire::Enrol(enrol.into()),
        Command::CreateToken { token, unix_ms } => Wire::CreateToken(internal::CreateToken {
            token: Some(token.into()),
            unix_ms: *unix_ms,
        }),
        Command::RevokeToken { id } => Wire::RevokeToken(id.clone()),
        Command::Authority(turn) => Wire::Authority(turn.into()),
        Command::LeaseKey(step) => Wire::LeaseKey(step.into()),
        Command::AddOperator { operator, unix_ms } => Wire::AddOperator(internal::AddOperator {
            operator: Some(operator.into()),
            unix_ms: *unix_ms,
        }),
        Command::RevokeOperator { which } => Wire::RevokeOperator(which.clone()),
        Command::Observed(facts) => {
            Wire::Observed(internal::Facts { facts: facts.iter().map(Into::into).collect() })
        }
        Command::EndRemovals(ended) => Wire::EndRemovals(removals::encode_ids(ended)),
        Command::Adapt(step) => Wire::Adapt(adaptive_policy::encode_step(*step)),
        Command::SetDown { node, is_down: true } => Wire::DirectorDown(node.0),
        Command::SetDown { node, is_down: false } => Wire::DirectorBack(node.0),
        Command::Finalize { level } => Wire::Finalize(*level),
        Command::SetFleetId(id) => Wire::FleetId(id.to_string()),
        Command::Merge(Merge { journal, changes }) => {
            let change = |it: &LocalChange| internal::merge::Change {
                number: it.number,
                base: it.base,
                entry: Some(to_log_entry_message(it.unix_ms, &it.command)),
            };
            Wire::Merge(internal::Merge {
                journal: *journal,
                changes: changes.iter().map(change).collect(),
            })
        }
        // The audit record is stored once, in `LogEntry.audit_record`.
        Command::Audited { command, .. } => return command.as_deref().and_then(encode_command),
    })
}

/// Decodes a committed log entry.
///
/// # Errors
///
/// Fails if this version cannot decode the entry. Skipping the entry would make the nodes diverge.
pub fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    from_log_entry_message(internal::LogEntry::decode(bytes)?)
}

fn decode_local_change(wire: internal::merge::Change) -> Result<LocalChange, DecodeError> {
    let entry = wire.entry.ok_or(DecodeError::Missing { field: "merge.entry" })?;
    let Entry { command, unix_ms, .. } = from_log_entry_message(entry)?;
    Ok(LocalChange { number: wire.number, base: wire.base, unix_ms, command })
}

fn from_log_entry_message(entry: internal::LogEntry) -> Result<Entry, DecodeError> {
    check_feature_level(entry.level)?;
    let command = entry.command.map(|wire| decode_command(wire, entry.vacates)).transpose()?;
    let command = match (entry.audit_record, command) {
        (Some(record), command) => {
            let (_, record) = operators::decode_audit_record(record);
            Command::Audited { record, command: command.map(Box::new) }
        }
        (None, command) => command.ok_or(DecodeError::Missing { field: "entry.command" })?,
    };
    let internal::LogEntry { traceparent, proposer, request, unix_ms, .. } = entry;
    Ok(Entry { command, traceparent, proposer, request, unix_ms })
}

fn decode_command(
    wire: internal::log_entry::Command,
    vacates: bool,
) -> Result<Command, DecodeError> {
    use internal::log_entry::Command as Wire;
    Ok(match wire {
        Wire::Apply(wire) => Command::Apply(decode_apply(wire)?),
        Wire::Amend(wire) => Command::Amend(document_delta::decode_amend(wire)?),
        Wire::ApplyPending(wire) => {
            Command::ApplyPending(change_confirmation::decode_tentative_change(wire)?)
        }
        Wire::Confirmation(wire) => change_confirmation::decode_confirmation_update(wire)?,
        Wire::Admit(wire) => Command::Admit((&wire).try_into()?),
        Wire::Remove(name) => Command::Remove { name, vacates },
        Wire::Ready(wire) => Command::Ready(wire.into()),
        Wire::Health(wire) => Command::Health(decode_all(wire.changes, TryInto::try_into)?),
        Wire::Suspect(wire) => Command::Suspect(decode_all(wire.changes, TryInto::try_into)?),
        Wire::Addresses(wire) => {
            wire.parse().map(|(node, addresses)| Command::Addresses { node, addresses })?
        }
        Wire::DynamicWeights(wire) => {
            Command::DynamicWeights(decode_all(wire.weights, TryInto::try_into)?)
        }
        Wire::SlowStart(wire) => Command::SlowStart(decode_all(wire.steps, TryInto::try_into)?),
        Wire::Discovered(wire) => Command::Discovered(wire.try_into()?),
        Wire::Reports(wire) => Command::Reports(wire.reports.into_iter().map(Into::into).collect()),
        Wire::Drain(wire) => Command::Drain {
            places: drain::parse_targets(&wire.places)?,
            drain: wire.drain.map(Into::into),
        },
        Wire::Undrain(wire) => {
            Command::Undrain { places: drain::parse_targets(&wire.places)?, author: wire.author }
        }
        Wire::Forget(wire) => Command::Forget {
            nodes: wire.nodes.into_iter().map(NodeId).collect(),
            successor: wire.successor,
        },
        Wire::Rebooted(wire) => Command::Rebooted { places: drain::parse_targets(&wire.places)? },
        Wire::Overrides(wire) => Command::Override {
            places: drain::parse_targets(&wire.places)?,
            value: wire.value.map(overrides::decode_override).transpose()?,
        },
        Wire::EndOverrides(unix_ms) => Command::EndOverrides { unix_ms },
        Wire::Routes(wire) => Command::Routes {
            node: NodeId(wire.node),
            reports: decode_all(wire.reports, TryInto::try_into)?,
        },
        Wire::DrainDirector(wire) => {
            Command::DrainDirector { name: wire.name, drain: wire.drain.map(Into::into) }
        }
        Wire::Enrol(wire) => Command::Enrol(wire.try_into()?),
        Wire::CreateToken(wire) => Command::CreateToken {
            token: wire.token.ok_or(DecodeError::Missing { field: "entry.token" })?.try_into()?,
            unix_ms: wire.unix_ms,
        },
        Wire::RevokeToken(id) => Command::RevokeToken { id },
        Wire::EndRemovals(wire) => Command::EndRemovals(removals::decode_ids(wire)?),
        Wire::Adapt(wire) => Command::Adapt(adaptive_policy::decode_step(wire)?),
        Wire::DirectorDown(id) => Command::SetDown { node: NodeId(id), is_down: true },
        Wire::DirectorBack(id) => Command::SetDown { node: NodeId(id), is_down: false },
        Wire::Finalize(level) => {
            check_feature_level(level).map(|()| Command::Finalize { level })?
        }
        Wire::FleetId(id) => {
            Command::SetFleetId(parse_field("entry.fleet_id", &id, EXPECTED_FLEET_ID)?)
        }
        Wire::Merge(wire) => Command::Merge(Merge {
            journal: wire.journal,
            changes: decode_all(wire.changes, decode_local_change)?,
        }),
        Wire::Authority(wire) => Command::Authority(wire.try_into()?),
        Wire::LeaseKey(wire) => Command::LeaseKey(wire.try_into()?),
        Wire::AddOperator(wire) => {
            let operator = wire.operator.ok_or(DecodeError::Missing { field: "entry.operator" })?;
            Command::AddOperator { operator: operator.try_into()?, unix_ms: wire.unix_ms }
        }
        Wire::RevokeOperator(which) => Command::RevokeOperator { which },
        Wire::Observed(wire) => Command::Observed(decode_all(wire.facts, TryInto::try_into)?),
    })
}

impl From<&Apply> for internal::Apply {
    fn from(apply: &Apply) -> Self {
        Self {
            document: Some((&apply.document).into()),
            expected_revision: apply.expected_revision,
            author: apply.author.clone(),
            message: apply.message.clone(),
            unix_ms: apply.unix_ms,
        }
    }
}

fn decode_apply(wire: internal::Apply) -> Result<Apply, DecodeError> {
    let document = wire.document.ok_or(DecodeError::Missing { field: "apply.document" })?;
    Ok(Apply {
        document: document::decode_committed_document(&document)?,
        expected_revision: wire.expected_revision,
        author: wire.author,
        message: wire.message,
        unix_ms: wire.unix_ms,
    })
}
