//! Encoding and decoding of snapshots of the replicated state.

use std::sync::Arc;

use lvsmesh_core::command::RevisionSummary;
use lvsmesh_core::model::{Document, NodeId};
use lvsmesh_core::pki::join_tokens::{JoinTokens, Token};
use lvsmesh_core::pki::operators::Operator;
use lvsmesh_core::state::{
    EarlierRevision, ExpelledNodes, History, Inconsistent, Parts, Revision, State,
};
use lvsmesh_core::version::OLDEST;
use prost::Message as _;

use super::common_types::{
    EXPECTED_ADDRESS, EXPECTED_FLEET_ID, decode_all, parse_field, parse_optional,
};
use super::error::{DecodeError, check_feature_level};
use super::{
    adaptive_policy, change_confirmation, document_delta, drain, events, key_rotation, operators,
    overrides, recent_changes, removals, route_reports, tokens,
};
use crate::convert::document;
use crate::convert::stored::{cluster_version, full_history};
use crate::{internal::v1 as internal, v1};

/// Maximum size of a snapshot's revision history. A snapshot is sent to a new node in one message of at most 64 MiB.
pub(super) const MAX_HISTORY_BYTES: usize = 32 << 20;

/// Encodes the state. The oldest revisions are dropped if the history exceeds 32 MiB; the current revision is always
/// kept.
#[must_use]
pub fn encode_snapshot(state: &State) -> Vec<u8> {
    let parts = state.parts();
    let history = if state.rules().stores_deltas {
        truncate_history(delta_revisions(&parts.history), MAX_HISTORY_BYTES)
    } else {
        truncate_history(full_history::encode(&parts.history), MAX_HISTORY_BYTES)
    };
    let level = parts.version.max(OLDEST);
    internal::Snapshot { level, history, ..snapshot_without_history(parts) }.encode_to_vec()
}

/// Builds a snapshot with all fields except `history` and `level`.
pub(super) fn snapshot_without_history(parts: Parts) -> internal::Snapshot {
    let (routes, drained_directors) = route_reports::to_snapshot(&parts.routes);
    let (event_log, reported) = events::to_snapshot(&parts.events);
    let pending_change = parts
        .pending_change
        .as_ref()
        .map(|it| change_confirmation::encode_pending_change(it, parts.history.document()));
    let (amended, cluster_version) = cluster_version::encode(parts.version);
    internal::Snapshot {
        level: 0,
        applied: parts.applied,
        fleet: parts.fleet,
        fleet_id: parts.fleet_id.map_or_default(|id| id.to_string()),
        recent_changes: recent_changes::encode(&parts.recent_changes),
        revision: parts.history.summaries().next_back().map_or(0, |last| last.revision),
        history: Vec::new(),
        members: parts.members.iter().map(Into::into).collect(),
        former_members: parts.former_members.iter().map(Into::into).collect(),
        next_id: parts.next_id,
        expelled_nodes: parts.expelled_nodes.ids.iter().map(|id| id.0).collect(),
        expelled_up_to: parts.expelled_nodes.evicted.0,
        reported_addresses: parts
            .reported_addresses
            .iter()
            .map(|(node, addresses)| internal::AddressReport::new(*node, addresses))
            .collect(),
        down_directors: parts.down_directors.iter().map(|id| id.0).collect(),
        readiness: parts.readiness.iter().map(Into::into).collect(),
        health: parts.health.iter().map(Into::into).collect(),
        suspects: parts.suspects.iter().map(Into::into).collect(),
        discovered: parts.discovered.iter().map(Into::into).collect(),
        removals: parts.removals.iter().map(removals::to_snapshot).collect(),
        removed_addresses: parts.removed_addresses.iter().map(ToString::to_string).collect(),
        amended,
        cluster_version,
        inherits_full_forwarding: parts.inherits_full_forwarding,
        adaptive_policy: adaptive_policy::to_snapshot(parts.adaptive_policy),
        drains: parts.drains.iter().map(drain::to_snapshot).collect(),
        overrides: parts.overrides.iter().map(overrides::to_snapshot).collect(),
        pools_below_quorum: parts.pools_below_quorum,
        slow_starts: parts.slow_starts.iter().map(Into::into).collect(),
        dynamic_weights: parts.dynamic_weights.iter().map(Into::into).collect(),
        tokens: parts.join_tokens.tokens().map(Into::into).collect(),
        keys: parts.join_tokens.keys().map(tokens::encode_node_key).collect(),
        authorities: key_rotation::encode_authorities(&parts.authorities),
        lease_keys: key_rotation::encode_lease_keys(&parts.lease_keys),
        audit_log: parts
            .audit_log
            .all()
            .map(|(revision, act)| operators::encode_audit_record(act, *revision))
            .collect(),
        operators: parts.operators.all().map(Into::into).collect(),
        events: event_log,
        reported,
        pending_change,
        routes,
        drained_directors,
        idempotency_cache: parts.idempotency_cache.all().map(Into::into).collect(),
    }
}

/// Returns the current revision with its full document, then each earlier revision as a delta against its successor.
fn delta_revisions(history: &History) -> impl Iterator<Item = internal::StoredRevision> {
    let last = history
        .summaries()
        .next_back()
        .map(|summary| encode_full_revision(summary, history.document()));
    let earlier = history.earlier().rev().map(|earlier| internal::StoredRevision {
        summary: Some((&earlier.summary).into()),
        document: None,
        change: Some((&earlier.document).into()),
    });
    last.into_iter().chain(earlier)
}

pub(crate) fn encode_full_revision(
    summary: &RevisionSummary,
    document: &Document,
) -> internal::StoredRevision {
    internal::StoredRevision {
        summary: Some(summary.into()),
        document: Some(document.into()),
        change: None,
    }
}

/// Returns the newest revisions that fit into `max_bytes`, oldest first. The newest revision is always included.
pub(super) fn truncate_history(
    newest_first: impl Iterator<Item = internal::StoredRevision>,
    max_bytes: usize,
) -> Vec<internal::StoredRevision> {
    let mut remaining = max_bytes;
    let mut kept = Vec::new();
    for stored in newest_first {
        let rest = remaining.checked_sub(stored.encoded_len());
        if rest.is_none() && !kept.is_empty() {
            break;
        }
        remaining = rest.unwrap_or(0);
        kept.push(stored);
    }
    kept.reverse();
    kept
}

/// Decodes a snapshot.
///
/// # Errors
///
/// Fails if this version cannot decode the snapshot, or if its parts are inconsistent.
pub fn decode_snapshot(bytes: &[u8]) -> Result<State, DecodeError> {
    let snapshot = internal::Snapshot::decode(bytes)?;
    check_feature_level(snapshot.level.max(snapshot.cluster_version))?;
    let version = cluster_version::decode(&snapshot);
    let history = decode_history(snapshot.history)?;
    let pending_change = snapshot
        .pending_change
        .map(|it| change_confirmation::decode_pending_change(it, history.document()))
        .transpose()?;
    let address_reports = snapshot.reported_addresses.iter().map(internal::AddressReport::parse);
    let parts = Parts {
        applied: snapshot.applied,
        fleet: snapshot.fleet,
        fleet_id: parse_optional("snapshot.fleet_id", &snapshot.fleet_id, EXPECTED_FLEET_ID)?,
        recent_changes: recent_changes::decode(snapshot.recent_changes.unwrap_or_default())?,
        history,
        pending_change,
        routes: route_reports::from_snapshot(snapshot.routes, snapshot.drained_directors)?,
        version,
        inherits_full_forwarding: snapshot.inherits_full_forwarding,
        adaptive_policy: adaptive_policy::from_snapshot(snapshot.adaptive_policy),
        members: decode_all(snapshot.members, TryInto::try_into)?,
        former_members: decode_all(snapshot.former_members, TryInto::try_into)?,
        next_id: snapshot.next_id,
        reported_addresses: address_reports.collect::<Result<_, _>>()?,
        expelled_nodes: ExpelledNodes {
            ids: snapshot.expelled_nodes.into_iter().map(NodeId).collect(),
            evicted: NodeId(snapshot.expelled_up_to),
        },
        down_directors: snapshot.down_directors.into_iter().map(NodeId).collect(),
        readiness: snapshot.readiness.into_iter().map(Into::into).collect(),
        health: decode_all(snapshot.health, TryInto::try_into)?,
        suspects: decode_all(snapshot.suspects, TryInto::try_into)?,
        discovered: decode_all(snapshot.discovered, TryInto::try_into)?,
        removals: decode_all(snapshot.removals, removals::from_snapshot)?,
        drains: decode_all(snapshot.drains, drain::from_snapshot)?,
        overrides: decode_all(snapshot.overrides, overrides::from_snapshot)?,
        pools_below_quorum: snapshot.pools_below_quorum,
        slow_starts: decode_all(snapshot.slow_starts, TryInto::try_into)?,
        dynamic_weights: decode_all(snapshot.dynamic_weights, TryInto::try_into)?,
        removed_addresses: decode_all(snapshot.removed_addresses, |text: String| {
            parse_field("snapshot.removed_addresses", &text, EXPECTED_ADDRESS)
        })?,
        join_tokens: JoinTokens::restored(
            decode_all(snapshot.tokens, Token::try_from)?,
            decode_all(snapshot.keys, tokens::decode_node_key)?,
        ),
        authorities: key_rotation::decode_authorities(snapshot.authorities)?,
        lease_keys: key_rotation::decode_lease_keys(snapshot.lease_keys)?,
        operators: decode_all(snapshot.operators, Operator::try_from)?.into_iter().collect(),
        idempotency_cache: snapshot.idempotency_cache.into_iter().map(Into::into).collect(),
        audit_log: snapshot.audit_log.into_iter().map(operators::decode_audit_record).collect(),
        events: events::from_snapshot(snapshot.events, snapshot.reported)?,
    };
    let state = State::from_parts(parts)?;
    if state.revision() != snapshot.revision {
        let (expected, found) = (snapshot.revision, state.revision());
        return Err(Inconsistent::History { expected, found }.into());
    }
    Ok(state)
}

/// Decodes revisions, oldest first. Either each has a full document, or all but the last are deltas against their
/// successor.
fn decode_history(mut stored: Vec<internal::StoredRevision>) -> Result<History, DecodeError> {
    if stored.iter().all(|revision| revision.change.is_none()) {
        return full_history::decode(stored);
    }
    let missing = DecodeError::Missing { field: "snapshot.history" };
    let last = decode_revision(stored.pop().ok_or(missing)?)?;
    let earlier = decode_all(stored, |stored| {
        let change = stored.change.ok_or(DecodeError::Missing { field: "revision.change" })?;
        Ok::<_, DecodeError>(EarlierRevision {
            summary: decode_summary(stored.summary)?,
            document: document_delta::decode_delta(change)?,
        })
    })?;
    Ok(History::from_deltas(earlier, last)?)
}

pub(crate) fn decode_revision(stored: internal::StoredRevision) -> Result<Revision, DecodeError> {
    let document = stored.document.ok_or(DecodeError::Missing { field: "revision.document" })?;
    let document = Arc::new(document::decode_committed_document(&document)?);
    Ok(Revision { summary: decode_summary(stored.summary)?, document })
}

fn decode_summary(wire: Option<v1::Revision>) -> Result<RevisionSummary, DecodeError> {
    wire.map(Into::into).ok_or(DecodeError::Missing { field: "revision.summary" })
}
