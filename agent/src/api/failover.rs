//! `lvsctl failover`: moves the VIPs to another director.

use lvsmesh_proto::v1;
use tonic::{Request, Response};

use crate::controllers::handover::Handover;
use crate::controllers::handover::{self, Wish};
use crate::fleet::call_error::CallError;
use crate::fleet::leader::Errand;

pub(super) async fn failover(
    handover: &Handover,
    request: Request<v1::FailoverRequest>,
) -> Result<v1::FailoverResponse, CallError> {
    let errand = Errand::from_call(&request, "", false);
    let message = request.into_inner();
    handover
        .fleet
        .leader
        .call(
            &errand,
            || async {
                tracing::info!(to = message.to, author = errand.author, "failover asked for");
                let wish = Wish::Operator(&errand);
                let moved = handover::to(handover, &message.to, errand.deadline, wish).await?;
                Ok(v1::FailoverResponse { from: moved.from, to: moved.to, epoch: moved.epoch })
            },
            async |channels, address| {
                channels
                    .control(address)
                    .failover(errand.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await
}
