//! The leader's copy of the statuses that real servers push to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lvsmesh_core::model::NodeId;
use lvsmesh_proto::internal::v1::SelfResponse;

/// The latest report of each node with an open subscription. Empty unless this node leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatusReports(Arc<Mutex<BTreeMap<NodeId, SelfResponse>>>);

impl StatusReports {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, SelfResponse>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
