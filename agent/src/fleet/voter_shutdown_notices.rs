//! Voters that have announced a clean stop, as the leader knows them.

use std::collections::BTreeMap;

use lvsmesh_core::model::NodeId;
use tokio::sync::watch;

/// One node's announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resignation {
    /// The run of its agent that is stopping. The next one gets the vote back.
    pub incarnation: u64,
    /// It has no vote, and no change is under way that would give it one.
    pub done: bool,
}

/// By node. [`crate::controllers::membership`] acts on them.
pub type Resignations = watch::Sender<BTreeMap<NodeId, Resignation>>;
