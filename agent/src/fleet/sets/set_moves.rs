//! Planned moves of named failover sets. They run on the set's holder, and need no leader, quorum or disk.

use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::vip_engine::MoveError;
use lvsmesh_proto::internal::v1::AnnounceRequest;
use tokio::time::timeout;
use tracing::Instrument as _;

use super::failover_traces::handover_span;
use crate::fleet::handle::FleetHandle;
use crate::lease::format_vips;
use crate::transport::channels::one_line;

impl FleetHandle {
    /// Waits briefly until the director `to` has the connections of `set`. Call it right before a planned move.
    /// Returns whether it has them all.
    pub(crate) async fn hand_over_connections(&self, set: &SetName, to: NodeId) -> bool {
        let state = self.applied_state();
        let groups = state.document().groups_in(set).map(|vip| vip.name.clone()).collect();
        self.connections.hand_over(to, &groups).await
    }

    /// Hands the named `set` over to the director `to`, and waits until that holds it. `reason` is for the logs.
    ///
    /// # Errors
    ///
    /// If the set has not moved. This node then still holds it, if it did before.
    pub(crate) async fn move_set(
        &self,
        set: &SetName,
        to: NodeId,
        reason: String,
    ) -> Result<(), MoveError> {
        if !self.lease.held_epochs().contains_key(set) {
            return Err(MoveError::NotHolder);
        }
        let state = self.applied_state();
        let name = state.member(to).ok_or(MoveError::InvalidTarget)?.name.clone();
        let vips = format_vips(state.document().groups_in(set));
        let span = handover_span(set, &name, &reason);
        let handover = async {
            tracing::info!(%set, to = name, vips, reason, "handing over the failover set");
            self.record_set_handover(set, to, reason);
            let result = self.lease.inputs.move_set(set.clone(), to).await;
            match result {
                Ok(()) => tracing::info!(%set, to = name, vips, "handed over the failover set"),
                Err(error) => {
                    self.withdraw_set_handover(set);
                    tracing::warn!(%set, to = name, %error, "cannot hand over the failover set");
                }
            }
            result
        };
        handover.instrument(span).await
    }

    /// Tells the director `to` to keep `set` instead of failing back. A director that misses the notification still
    /// becomes the holder, but may fail back.
    pub(crate) async fn announce_manual_set_move(&self, set: &SetName, to: NodeId) {
        if to == self.identity.id {
            self.failback.record_manual_move(set);
            return;
        }
        let Some(target) = self.applied_state().member(to).cloned() else { return };
        let request =
            AnnounceRequest { failover_set: set.as_str().to_owned(), ..AnnounceRequest::default() };
        let mut peer = self.channels.peer_client(&target);
        let reason = match timeout(self.timeouts.answer, peer.announce(request)).await {
            Ok(Ok(_)) => return,
            Ok(Err(status)) => one_line(&status),
            Err(_) => "request timed out".to_owned(),
        };
        tracing::warn!(
            to = target.name,
            reason,
            "cannot tell the target director that this failover is manual; it may hand the VIPs back automatically"
        );
    }
}
