//! Runs the work whose cost grows with a document in [`queue::API`], so that it never occupies a runtime worker.

use std::sync::Arc;

use lvsmesh_core::document::{FirstFaults, secrets};
use lvsmesh_core::model::{Document, PoolSource};
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;
use prost::Message as _;

use crate::api::reads::read_desired_state::SECRET_READER;
use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;

/// More faults than a gRPC status has room for.
const MAX_KEPT_FAULTS: usize = 200;

/// The approximate size of a real server, a service or an address in a request, in bytes.
const ITEM_LEN: usize = 20;

/// Checks every rule that does not depend on the fleet's state, and refuses placeholders for secrets.
pub(crate) async fn validate(wire: v1::Document) -> Result<Arc<Document>, CallError> {
    validate_then(wire, |document| {
        let mut faults = secrets::placeholder_faults(&document);
        let count = faults.len();
        faults.truncate(MAX_KEPT_FAULTS);
        if count == 0 { Ok(document) } else { Err(FirstFaults { faults, count }) }
    })
    .await
}

/// Like [`validate`], for a plan. A role that cannot read secrets plans with those of `state` in place of its own, so
/// that it can send placeholders, and cannot test a guess.
pub(crate) async fn validate_for_plan(
    wire: v1::Document,
    role: OperatorRole,
    state: &State,
) -> Result<Arc<Document>, CallError> {
    if role >= SECRET_READER {
        return validate(wire).await;
    }
    let current = Arc::clone(state.declared_document());
    validate_then(wire, move |document| Ok(secrets::with_secrets_of(&document, &current))).await
}

async fn validate_then(
    wire: v1::Document,
    finish: impl FnOnce(Document) -> Result<Document, FirstFaults> + Send + 'static,
) -> Result<Arc<Document>, CallError> {
    let input_len = wire.encoded_len();
    let job = move || wire.validate(MAX_KEPT_FAULTS).and_then(finish);
    queue::API.run(input_len, job).await.map(Arc::new).map_err(|found| CallError::Document {
        first: v1::Faults::from(&*found.faults),
        count: found.count,
    })
}

/// Returns a warning if [`validate_for_plan`] has ignored secrets of the document.
pub(crate) async fn uncompared_secrets_warning(
    role: OperatorRole,
    state: &Arc<State>,
    document: &Arc<Document>,
) -> Option<String> {
    let has_ignored = role < SECRET_READER
        && compare(state, document, |_, document| secrets::has_secrets(document)).await;
    has_ignored.then(|| secrets::NOT_COMPARED.to_owned())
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
