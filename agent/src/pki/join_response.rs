//! Builds the response that a newly admitted node needs to start.

use lvsmesh_core::document::strict_pair_warning;
use lvsmesh_core::model::{Member, NoQuorum, NodeId};
use lvsmesh_proto::internal::v1::{JoinResponse, LeaseKey};

use super::handle::Pki;
use crate::config::timing_keys;
use crate::fleet::calls::call_error::CallError;

impl Pki {
    /// Waits until this node has applied the admission of `id`, then builds the response, which includes the lease key.
    pub(crate) async fn build_join_response(&self, id: NodeId) -> Result<JoinResponse, CallError> {
        let mut state = self.fleet.raft.state.clone();
        let applied = state
            .wait_for(|applied| applied.state.next_id() > id)
            .await
            .map_err(|_| CallError::Stopping)?
            .state
            .clone();
        let identity = &self.fleet.identity;
        let keys = self.lease_keyring.valid_keys(applied.lease_keys());
        let key = keys.into_iter().next().ok_or(CallError::NotLeader)?;
        let strict_pair = applied.members().len() == 2
            && applied.members().all(Member::is_director)
            && applied.no_quorum() == NoQuorum::Strict
            && applied.document().held().next().is_some();
        let (warning, remedy) = strict_pair_warning(applied.document());
        let address = applied.member(id).map(|member| member.grpc);
        let same_address =
            applied.members().filter(|other| other.id != id && Some(other.grpc) == address);
        let conflicts = same_address.map(|Member { name, grpc, .. }| {
            format!("node {name} has the same address, {grpc}; if it is gone, run `lvsctl node remove {name}`")
        });
        let pair_warning = strict_pair.then(|| format!("{warning}; {remedy}"));
        Ok(JoinResponse {
            warnings: pair_warning.into_iter().chain(conflicts).collect(),
            fleet_id: applied.fleet_id().map_or_default(|id| id.to_string()),
            id: id.0,
            fleet: identity.fleet.clone(),
            lease_key: Some(LeaseKey { id: key.id, key: key.secret.to_vec() }),
            members: applied.members().map(Into::into).collect(),
            epoch: identity.epoch,
            leader: identity.id.0,
            tracking_directors: Vec::new(),
            timing: timing_keys(&self.timing),
        })
    }
}
