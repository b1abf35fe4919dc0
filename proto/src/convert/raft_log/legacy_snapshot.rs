//! A snapshot excerpt that the `lvsctl` of both 0.1.0 releases accepts, whichever features the fleet uses.
//!
//! Those clients decode the snapshot that they save, and the agent cannot distinguish their requests. The excerpt has
//! the members and the current revision with all level 3 keys, so that a level 3 client can restore everything that it
//! supports. A level 2 client skips unknown fields, but fails on an unknown kind of health check or discovery source.
//! These two are therefore encoded in a form that a level 2 client ignores.

use lvsmesh_core::document::feature_level::for_client;
use lvsmesh_core::state::State;
use lvsmesh_core::version::UNDECLARED;
use prost::Message as _;
use prost::encoding::bytes;

use crate::internal::v1 as internal;
use crate::v1;
use crate::v1::discovery::Source;

/// Field numbers of `Snapshot.history`, `StoredRevision.document` and `Document.pools`.
const HISTORY_TAG: u32 = 4;
const DOCUMENT_TAG: u32 = 2;
const POOLS_TAG: u32 = 3;

pub(crate) fn encode_legacy_snapshot(state: &State) -> Vec<u8> {
    let mut snapshot = internal::Snapshot {
        applied: state.applied(),
        fleet: state.fleet().to_owned(),
        revision: state.revision(),
        members: state.members().map(Into::into).collect(),
        next_id: state.next_id().0,
        ..internal::Snapshot::default()
    }
    .encode_to_vec();
    let Some(summary) = state.history().summaries().next_back() else { return snapshot };

    let mut wire = v1::Document::from(&for_client(state.declared_document(), UNDECLARED));
    let pools = std::mem::take(&mut wire.pools);
    let mut document = wire.encode_to_vec();
    for wire in pools {
        bytes::encode(POOLS_TAG, &encode_legacy_pool(wire), &mut document);
    }
    let summary = Some(summary.into());
    let mut revision = internal::StoredRevision { summary, ..Default::default() }.encode_to_vec();
    bytes::encode(DOCUMENT_TAG, &document, &mut revision);
    bytes::encode(HISTORY_TAG, &revision, &mut snapshot);
    snapshot
}

fn encode_legacy_pool(mut pool: v1::Pool) -> Vec<u8> {
    // Level 3 reads `check` and `more_checks` as one list.
    if let Some(check) = pool.check.take_if(|check| check.kind() != v1::CheckKind::Tcp) {
        pool.more_checks.insert(0, check);
    }
    let source = pool.discovery.as_ref().and_then(|discovery| discovery.source.as_ref());
    if matches!(source, None | Some(Source::File(_) | Source::Dns(_))) {
        return pool.encode_to_vec();
    }
    // Protobuf merges concatenated messages, and the last member of a `oneof` that the decoder recognizes wins.
    let file = v1::FileSource { path: "/needs-a-newer-lvsctl".to_owned(), ..Default::default() };
    let discovery = Some(v1::Discovery { source: Some(Source::File(file)), ..Default::default() });
    [v1::Pool { discovery, ..Default::default() }.encode_to_vec(), pool.encode_to_vec()].concat()
}
