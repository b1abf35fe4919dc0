//! This node's view of its fleet. Tasks and gRPC handlers reach it through [`handle::FleetHandle`].
//!
//! | module | purpose |
//! |---|---|
//! | [`calls`] | calls to the leader and to other nodes, and their errors |
//! | [`changes`] | changes to the state, with and without the Raft log |
//! | [`local`] | what the tasks of this node pass to one another |
//! | [`membership`] | joins, removals, clones, votes and the cluster version |
//! | [`reports`] | what the nodes report about themselves, and what follows from it |
//! | `sets` | the holders and moves of failover sets |

pub(crate) mod calls;
pub(crate) mod changes;
pub(crate) mod handle;
pub(crate) mod local;
pub(crate) mod membership;
pub mod reports;
pub(crate) mod sets;
