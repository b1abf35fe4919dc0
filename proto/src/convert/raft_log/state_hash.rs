//! Hashes of the replicated state, which nodes compare to detect divergence.

use lvsmesh_core::state::State;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::snapshot::snapshot_without_history;
use crate::internal::v1::Snapshot;
use crate::v1;

/// Returns the name and hash of each part of the state. The hashes are equal on nodes that run the same build and have
/// applied the same entries.
///
/// Text that an agent generates when it applies an entry is excluded: it depends on the release that ran at the time,
/// so it may differ after an upgrade. Old revisions are excluded because snapshots limit their number.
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
        inherits_full_forwarding,
        adaptive_policy,
        down_directors,
        pending_change,
        members,
        former_members,
        next_id,
        expelled_nodes,
        expelled_up_to,
        reported_addresses,
        removed_addresses,
        removals,
        readiness,
        mut health,
        suspects,
        pools_below_quorum,
        slow_starts,
        dynamic_weights,
        mut discovered,
        drains,
        overrides,
        tokens,
        keys,
        authorities,
        lease_keys,
        operators,
        audit_log,
        idempotency_cache,
        events,
        reported,
    } = snapshot_without_history(state.parts());
    health.iter_mut().for_each(|change| change.on_agent = None);
    for discovered in &mut discovered {
        discovered.reason.clear();
        // A stored snapshot may lack these.
        discovered.inherited.clear();
    }
    let strip_text = |event| v1::Event {
        reason: String::new(),
        author: String::new(),
        message: String::new(),
        ..event
    };
    let events = events.into_iter().map(strip_text).collect();
    let empty = Snapshot::default;
    let parts = [
        (
            "cluster version",
            Snapshot { amended, cluster_version, inherits_full_forwarding, fleet_id, ..empty() },
        ),
        ("revision", Snapshot { fleet, revision, pending_change, ..empty() }),
        (
            "members",
            Snapshot {
                members,
                former_members,
                next_id,
                expelled_nodes,
                expelled_up_to,
                reported_addresses,
                adaptive_policy,
                down_directors,
                ..empty()
            },
        ),
        ("removed real servers", Snapshot { removed_addresses, removals, ..empty() }),
        ("readiness", Snapshot { readiness, ..empty() }),
        (
            "health",
            Snapshot {
                health,
                suspects,
                pools_below_quorum,
                slow_starts,
                dynamic_weights,
                ..empty()
            },
        ),
        ("discovery", Snapshot { discovered, ..empty() }),
        ("drains and overrides", Snapshot { drains, overrides, drained_directors, ..empty() }),
        ("credentials", Snapshot { tokens, keys, authorities, lease_keys, operators, ..empty() }),
        ("audit log", Snapshot { audit_log, idempotency_cache, recent_changes, ..empty() }),
        ("events", Snapshot { events, reported, routes, ..empty() }),
    ];
    let document = ("document", v1::Document::from(&**state.declared_document()).encode_to_vec());
    let parts = [document].into_iter().chain(parts.map(|(name, it)| (name, it.encode_to_vec())));
    let hash =
        |bytes| Sha256::digest(bytes)[..8].iter().fold(0, |sum, it| sum << 8 | u64::from(*it));
    parts.map(|(name, bytes)| (name, hash(bytes))).collect()
}
