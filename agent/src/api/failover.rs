//! `lvsctl failover`: moves the VIPs to another director.

use lvsmesh_proto::v1;
use tonic::{Request, Response};

use crate::controllers::vip_handover::Handover;
use crate::controllers::vip_handover::{self, Trigger};
use crate::fleet::call_error::CallError;
use crate::fleet::leader_forwarding::CallContext;

pub(super) async fn failover(
    handover: &Handover,
    request: Request<v1::FailoverRequest>,
) -> Result<v1::FailoverResponse, CallError> {
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    handover
        .fleet
        .leader
        .call(
            &context,
            || async {
                tracing::info!(to = message.to, author = context.author, "failover requested");
                let trigger = Trigger::Operator(&context);
                let moved =
                    vip_handover::move_vips(handover, &message.to, context.deadline, trigger)
                        .await?;
                let only_leadership = handover.fleet.applied_state().document().is_all_routed();
                Ok(v1::FailoverResponse {
                    from: moved.from,
                    to: moved.to,
                    epoch: moved.epoch,
                    only_leadership,
                })
            },
            async |channels, address| {
                channels
                    .control_client(address)
                    .failover(context.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await
}
