//! Runs the work whose cost grows with a document in [`queue::API`], so that it never occupies a runtime worker.

use std::sync::Arc;

use lvsmesh_core::model::{Document, PoolSource};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use prost::Message as _;

use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;

/// More faults than a gRPC status has room for.
const MAX_KEPT_FAULTS: usize = 200;

/// The approximate size of a real server, a service or an address in a request, in bytes.
const ITEM_LEN: usize = 20;

/// Checks every rule that does not depend on the fleet's state.
pub(crate) async fn validate(wire: v1::Document) -> Result<Arc<Document>, CallError> {
    let validated =
        queue::API.run(wire.encoded_len(), move || wire.validate(MAX_KEPT_FAULTS)).await;
    validated.map(Arc::new).map_err(|found| CallError::DocumentInPart {
        first: v1::Faults::from(&*found.faults),
        count: found.count,
    })
}

/// Runs a job that compares a proposed document with the fleet's state.
pub(crate) async fn compare<T: Send + 'static>(
    state: &Arc<State>,
    document: &Arc<Document>,
    job: impl FnOnce(&State, &Document) -> T + Send + 'static,
) -> T {
    let input_len = change_len(state, document);
    let state = Arc::clone(state);
    let document = Arc::clone(document);
    queue::API.run(input_len, move || job(&state, &document)).await
}

/// Estimates the size of the larger document in a change, in bytes.
pub(crate) fn change_len(state: &State, document: &Document) -> usize {
    estimated_len(state.declared_document()).max(estimated_len(document))
}

/// Estimates the size of a state's document and its discovered real servers, in bytes.
pub(crate) fn estimated_state_len(state: &State) -> usize {
    let discovered = state.document().pools.iter().filter_map(|pool| state.discovered(&pool.name));
    let server_count: usize = discovered.map(|it| it.real_servers.len()).sum();
    estimated_len(state.document()) + server_count * ITEM_LEN
}

fn estimated_len(document: &Document) -> usize {
    let pools = document.pools.iter().map(|pool| match &pool.source {
        PoolSource::Listed(listed) => 1 + listed.len(),
        PoolSource::Discovery(_) => 1,
    });
    let groups = document.vips.iter().map(|vip| 1 + vip.addresses.len());
    (pools.chain(groups).sum::<usize>() + document.services.len()) * ITEM_LEN
}
