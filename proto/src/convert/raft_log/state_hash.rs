//! Hashes of the replicated state, by which nodes find out that they disagree.

use lvsmesh_core::state::State;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::snapshot::without_history;
use crate::internal::v1::Snapshot;
use crate::v1;

/// A hash of each part of the state, with the part's name. They are equal on nodes of one build that have applied the same entries.
///
/// Left out is the text that an agent composes when it applies an entry. A node keeps that of the release that it ran then, so it may differ
/// after an upgrade. So may the number of old revisions, which a snapshot limits.
#[must_use]
pub fn hash_state(state: &State) -> Vec<(&'static str, u64)> {
    let Snapshot {
        routes,
        drained_directors,
        applied: _,
        level: _,
        history: _,
        fleet,
        fleet_id,
        recent_changes,
        revision,
        amended,
        cluster_version,
        trial,
        members,
        departed,
        next_id,
        left,
        readiness,
        mut health,
        short,
        shares,
        ratings,
        mut discovered,
        drains,
        overrides,
        tokens,
        keys,
        authorities,
        lease_keys,
        operators,
        acts,
        answered,
        events,
        known,
    } = without_history(state.parts());
    health.iter_mut().for_each(|change| change.on_agent = None);
    discovered.iter_mut().for_each(|discovered| discovered.reason.clear());
    let bare = |event| v1::Event {
        reason: String::new(),
        author: String::new(),
        message: String::new(),
        ..event
    };
    let events = events.into_iter().map(bare).collect();
    let none = Snapshot::default;
    let parts = [
        ("cluster version", Snapshot { amended, cluster_version, fleet_id, ..none() }),
        ("revision", Snapshot { fleet, revision, trial, ..none() }),
        ("members", Snapshot { members, departed, next_id, ..none() }),
        ("removed real servers", Snapshot { left, ..none() }),
        ("readiness", Snapshot { readiness, ..none() }),
        ("health", Snapshot { health, short, shares, ratings, ..none() }),
        ("discovery", Snapshot { discovered, ..none() }),
        ("drains and overrides", Snapshot { drains, overrides, drained_directors, ..none() }),
        ("credentials", Snapshot { tokens, keys, authorities, lease_keys, operators, ..none() }),
        ("audit log", Snapshot { acts, answered, recent_changes, ..none() }),
        ("events", Snapshot { events, known, routes, ..none() }),
    ];
    let document = ("document", v1::Document::from(&**state.document()).encode_to_vec());
    let parts = [document].into_iter().chain(parts.map(|(name, it)| (name, it.encode_to_vec())));
    let hash =
        |bytes| Sha256::digest(bytes)[..8].iter().fold(0, |sum, it| sum << 8 | u64::from(*it));
    parts.map(|(name, bytes)| (name, hash(bytes))).collect()
}
