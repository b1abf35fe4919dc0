//! Sends what a node reports about itself to the leader.

use lvsmesh_proto::internal::v1::ReportRequest;

use super::call_error::CallError;
use super::leader_forwarding::{CallContext, Leader};

impl Leader {
    /// Runs `commit` if this node is the leader, and otherwise sends `request` to the leader.
    ///
    /// # Errors
    ///
    /// See [`Self::call`].
    pub(crate) async fn report<F: Future<Output = Result<(), CallError>>>(
        &self,
        context: &CallContext,
        request: ReportRequest,
        commit: impl Fn() -> F,
    ) -> Result<(), CallError> {
        self.call(context, commit, async |channels, address| {
            channels.peer_client(address).report(context.request(request.clone())).await.map(drop)
        })
        .await
    }
}
