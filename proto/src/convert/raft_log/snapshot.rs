//! Snapshots of the whole state.

use std::sync::Arc;

use lvsmesh_core::command::RevisionSummary;
use lvsmesh_core::document::feature_level::{for_client, level};
use lvsmesh_core::model::Document;
use lvsmesh_core::pki::join_tokens::{JoinTokens, Token};
use lvsmesh_core::pki::operators::Operator;
use lvsmesh_core::state::{EarlierRevision, History, Inconsistent, Parts, Revision, State};
use lvsmesh_core::version::{Feature, OLDEST};
use prost::Message as _;

use super::common_types::{ADDRESS, FLEET_ID, collect, parse};
use super::error::{DecodeError, readable, said};
use super::{
    change_confirmation, document_delta, drain, events, key_rotation, operators, overrides,
    recent_changes, route_reports, tokens,
};
use crate::convert::document;
use crate::{internal::v1 as internal, v1};

/// What the remembered revisions of a snapshot may take, in bytes: it travels to a new node in one message of 64 MiB at most.
pub(super) const HISTORY_BYTES: usize = 32 << 20;

/// Writes the whole state, but for revisions that do not fit into 32 MiB together with all newer ones. The last one is always there.
#[must_use]
pub fn encode_snapshot(state: &State) -> Vec<u8> {
    encode_parts(state.parts())
}

/// Encodes as much of the state as a client of that feature level can decode. If any revision has a newer key, the
/// history is reduced to the current revision, without such keys.
pub(crate) fn encode_snapshot_at(client: u32, state: &State) -> Vec<u8> {
    let events = state.events().clone().readable_at(client);
    let mut parts = Parts { version: client, events, ..state.parts() };
    let earlier = parts.history.earlier().map(|earlier| &earlier.document.new);
    if earlier.chain([&**state.document()]).any(|document| level(document) > client) {
        let document = Arc::new(for_client(state.document(), client));
        let current = parts.history.revisions().next().map(|it| Revision { document, ..it });
        parts.history = History::from_revisions(current.into_iter().collect()).unwrap_or_default();
        // It refers to an earlier revision.
        parts.trial = None;
    }
    encode_parts(parts)
}

fn encode_parts(parts: Parts) -> Vec<u8> {
    let (history, newest) = if parts.version >= Feature::Deltas.level() {
        remembered(changes(&parts.history), HISTORY_BYTES)
    } else {
        remembered(documents(&parts.history), HISTORY_BYTES)
    };
    let level = said(parts.version.max(newest));
    internal::Snapshot { level, history, ..without_history(parts) }.encode_to_vec()
}

/// All of a snapshot but `history` and `level`.
pub(super) fn without_history(parts: Parts) -> internal::Snapshot {
    let (authorities, lease_keys) =
        (key_rotation::standing(&parts.authorities), key_rotation::keys(&parts.lease_keys));
    let (routes, drained_directors) = route_reports::stored(&parts.routes);
    let (told, known) = events::standing(&parts.events);
    let trial =
        parts.trial.as_ref().map(|it| change_confirmation::standing(it, parts.history.document()));
    internal::Snapshot {
        level: 0,
        applied: parts.applied,
        fleet: parts.fleet,
        fleet_id: parts.fleet_id.map(|id| id.to_string()).unwrap_or_default(),
        recent_changes: recent_changes::encode(&parts.recent_changes),
        revision: parts.history.summaries().next_back().map_or(0, |last| last.revision),
        history: Vec::new(),
        members: parts.members.iter().map(Into::into).collect(),
        departed: parts.departed.iter().map(Into::into).collect(),
        next_id: parts.next_id,
        readiness: parts.readiness.iter().map(Into::into).collect(),
        health: parts.health.iter().map(Into::into).collect(),
        discovered: parts.discovered.iter().map(Into::into).collect(),
        left: parts.left.iter().map(ToString::to_string).collect(),
        amended: parts.version >= Feature::Deltas.level(),
        cluster_version: if parts.version > Feature::Deltas.level() { parts.version } else { 0 },
        drains: parts.drains.iter().map(drain::standing).collect(),
        overrides: parts.overrides.iter().map(overrides::standing).collect(),
        short: parts.short,
        shares: parts.shares.iter().map(Into::into).collect(),
        ratings: parts.ratings.iter().map(Into::into).collect(),
        tokens: parts.doors.tokens().map(Into::into).collect(),
        keys: parts.doors.keys().map(tokens::key).collect(),
        authorities,
        lease_keys,
        acts: parts.acts.all().map(|(revision, act)| operators::act(act, *revision)).collect(),
        operators: parts.operators.all().map(Into::into).collect(),
        events: told,
        known,
        trial,
        routes,
        drained_directors,
        answered: parts.answered.all().map(Into::into).collect(),
    }
}

/// A revision as it is stored, and the feature level that reads it.
pub(super) type Stored = (internal::StoredRevision, u32);

/// Every revision with its whole document, newest first.
pub(super) fn documents(history: &History) -> impl Iterator<Item = Stored> {
    history.revisions().map(|revision| whole(&revision.summary, &revision.document))
}

/// The last revision with its whole document, then each earlier one with how it differs from the next.
fn changes(history: &History) -> impl Iterator<Item = Stored> {
    let last = history.summaries().next_back().map(|summary| whole(summary, history.document()));
    let earlier = history.earlier().rev().map(|earlier| {
        let stored = internal::StoredRevision {
            summary: Some((&earlier.summary).into()),
            document: None,
            change: Some((&earlier.document).into()),
        };
        (stored, level(&earlier.document.new))
    });
    last.into_iter().chain(earlier)
}

fn whole(summary: &RevisionSummary, document: &Document) -> Stored {
    let stored = internal::StoredRevision {
        summary: Some(summary.into()),
        document: Some(document.into()),
        change: None,
    };
    (stored, level(document))
}

/// The last revisions that take no more than that together, and at least the last one; oldest first. With the feature level that reads them all.
pub(super) fn remembered(
    newest_first: impl Iterator<Item = Stored>,
    most: usize,
) -> (Vec<internal::StoredRevision>, u32) {
    let mut left = most;
    let mut kept = Vec::new();
    let mut newest = OLDEST;
    for (stored, level) in newest_first {
        let rest = left.checked_sub(stored.encoded_len());
        if rest.is_none() && !kept.is_empty() {
            break;
        }
        left = rest.unwrap_or(0);
        newest = newest.max(level);
        kept.push(stored);
    }
    kept.reverse();
    (kept, newest)
}

/// Whether the snapshot's cluster version is at least 3.
#[must_use]
pub fn is_amended(bytes: &[u8]) -> bool {
    Mark::decode(bytes).is_ok_and(|mark| mark.amended)
}

/// One field of a snapshot, read without the others.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Mark {
    #[prost(bool, tag = "13")]
    amended: bool,
}

/// Reads a whole state.
///
/// # Errors
///
/// If this version cannot make sense of it, or its parts do not fit together.
pub fn decode_snapshot(bytes: &[u8]) -> Result<State, DecodeError> {
    let snapshot = internal::Snapshot::decode(bytes)?;
    readable(snapshot.level.max(snapshot.cluster_version))?;
    let deltas = snapshot.amended || snapshot.history.iter().any(|it| it.change.is_some());
    let implied = if deltas { Feature::Deltas.level() } else { OLDEST };
    let history = history(snapshot.history)?;
    let trial = snapshot
        .trial
        .map(|it| change_confirmation::read_standing(it, history.document()))
        .transpose()?;
    let parts = Parts {
        applied: snapshot.applied,
        fleet: snapshot.fleet,
        fleet_id: (!snapshot.fleet_id.is_empty())
            .then(|| parse("snapshot.fleet_id", &snapshot.fleet_id, FLEET_ID))
            .transpose()?,
        recent_changes: recent_changes::decode(snapshot.recent_changes.unwrap_or_default())?,
        history,
        trial,
        routes: route_reports::read(snapshot.routes, snapshot.drained_directors)?,
        version: snapshot.cluster_version.max(implied),
        members: collect(snapshot.members, TryInto::try_into)?,
        departed: collect(snapshot.departed, TryInto::try_into)?,
        next_id: snapshot.next_id,
        readiness: snapshot.readiness.into_iter().map(Into::into).collect(),
        health: collect(snapshot.health, TryInto::try_into)?,
        discovered: collect(snapshot.discovered, TryInto::try_into)?,
        drains: collect(snapshot.drains, drain::read_standing)?,
        overrides: collect(snapshot.overrides, overrides::read_standing)?,
        short: snapshot.short,
        shares: collect(snapshot.shares, TryInto::try_into)?,
        ratings: collect(snapshot.ratings, TryInto::try_into)?,
        left: collect(snapshot.left, |text: String| parse("snapshot.left", &text, ADDRESS))?,
        doors: JoinTokens::restored(
            collect(snapshot.tokens, Token::try_from)?,
            collect(snapshot.keys, tokens::read_key)?,
        ),
        authorities: key_rotation::read_standing(snapshot.authorities)?,
        lease_keys: key_rotation::read_keys(snapshot.lease_keys)?,
        operators: collect(snapshot.operators, Operator::try_from)?.into_iter().collect(),
        answered: snapshot.answered.into_iter().map(Into::into).collect(),
        acts: snapshot.acts.into_iter().map(operators::read_act).collect(),
        events: events::read_standing(snapshot.events, snapshot.known)?,
    };
    let state = State::from_parts(parts)?;
    if state.revision() != snapshot.revision {
        let (expected, found) = (snapshot.revision, state.revision());
        return Err(Inconsistent::History { expected, found }.into());
    }
    Ok(state)
}

/// Revisions, oldest first: each with its document, or all but the last with how they differ from the next.
fn history(mut stored: Vec<internal::StoredRevision>) -> Result<History, DecodeError> {
    if stored.iter().all(|revision| revision.change.is_none()) {
        return Ok(History::from_revisions(collect(stored, revision)?)?);
    }
    let missing = DecodeError::Missing { field: "snapshot.history" };
    let last = revision(stored.pop().ok_or(missing)?)?;
    let earlier = collect(stored, |stored| {
        let change = stored.change.ok_or(DecodeError::Missing { field: "revision.change" })?;
        Ok::<_, DecodeError>(EarlierRevision {
            summary: summary(stored.summary)?,
            document: document_delta::read(change)?,
        })
    })?;
    Ok(History::from_deltas(earlier, last)?)
}

fn revision(stored: internal::StoredRevision) -> Result<Revision, DecodeError> {
    let document = stored.document.ok_or(DecodeError::Missing { field: "revision.document" })?;
    let document = Arc::new(document::committed(&document)?);
    Ok(Revision { summary: summary(stored.summary)?, document })
}

fn summary(wire: Option<v1::Revision>) -> Result<RevisionSummary, DecodeError> {
    wire.map(Into::into).ok_or(DecodeError::Missing { field: "revision.summary" })
}
