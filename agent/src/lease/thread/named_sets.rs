//! Sends the heartbeats of named failover sets, and reports their tenures and planned moves (ADR 0016).

use std::collections::BTreeMap;

use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::vip_engine::{Heartbeat, Input, MoveError};
use tokio::sync::watch;

use super::state::LeaseThread;
use crate::lease::commands::MoveReply;
use crate::lease::status::Tenure;

#[derive(Debug, Default)]
pub(super) struct NamedSets {
    /// Never contains [`Tenure::None`].
    pub(super) tenures_tx: watch::Sender<BTreeMap<SetName, Tenure>>,
    /// A revision that the engine gets once the sockets of its groups are open.
    pub(super) pending_revision: Option<u64>,
    /// The requested moves that have not ended, oldest first. The engine runs at most one for each set.
    pending_moves: Vec<(SetName, MoveReply)>,
}

impl LeaseThread {
    pub(super) fn pass_revision_to_engine(&mut self) {
        if !self.socket_opener.is_pending()
            && let Some(revision) = self.named_sets.pending_revision.take()
        {
            self.step(Input::Revision(revision));
        }
    }

    pub(super) fn send_set_heartbeat(&self, to: NodeId, heartbeat: &Heartbeat) {
        if let Some(datagram) = self.transport.authenticator.write_set_heartbeat(heartbeat) {
            self.send_datagram(to, &datagram);
        }
    }

    pub(super) fn publish_named_tenure(&self, set: SetName, tenure: Tenure) {
        if matches!(tenure, Tenure::Holding { .. }) {
            self.log_new_tenure(&set);
        }
        self.named_sets.tenures_tx.send_modify(|tenures| {
            tenures.insert(set, tenure);
            tenures.retain(|_, tenure| *tenure != Tenure::None);
        });
    }

    fn log_new_tenure(&self, set: &SetName) {
        let is_interim =
            self.engine.named_sets().any(|(name, status)| name == set && status.is_interim);
        let reason = match self.engine.handed_over_by(set) {
            Some(holder) => format!("node {holder} handed it over"),
            None if is_interim => {
                "this director already had a VIP group that moved into it".to_owned()
            }
            None => "no other director serves its VIPs".to_owned(),
        };
        tracing::info!(%set, vips = self.formatted_vips(set), reason, "holding the failover set");
    }

    /// Ends the tenures that outlast the release of all VIPs, such as the preparation for a move to this node.
    pub(super) fn end_set_tenures(&self) {
        self.named_sets.tenures_tx.send_if_modified(|tenures| !std::mem::take(tenures).is_empty());
    }

    pub(super) fn begin_move(&mut self, set: SetName, to: NodeId, reply: MoveReply) {
        self.named_sets.pending_moves.push((set.clone(), reply));
        self.step(Input::MoveSet { set, to });
    }

    /// Answers the newest request for `set`, because the engine refuses a second move in the step that requests it.
    pub(super) fn end_move(&mut self, set: &SetName, result: Result<(), MoveError>) {
        let moves = &mut self.named_sets.pending_moves;
        if let Some(index) = moves.iter().rposition(|(name, _)| name == set) {
            // The requester may have stopped waiting.
            let _delivered = moves.remove(index).1.try_send(result);
        }
    }
}
