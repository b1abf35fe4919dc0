//! The leader's record of voters that have announced a clean shutdown.

use std::collections::BTreeMap;

use lvsmesh_core::model::NodeId;
use tokio::sync::watch;

/// A voter's request to be demoted because its agent is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resignation {
    /// Incarnation of the stopping agent. The next incarnation gets the vote back.
    pub incarnation: u64,
    /// Whether the node has lost its vote, and no pending change would restore it.
    pub done: bool,
}

/// Demotion requests by node. [`crate::controllers::membership`] processes them.
pub(crate) type Resignations = watch::Sender<BTreeMap<NodeId, Resignation>>;
