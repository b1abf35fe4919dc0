//! Lets a member whose log went backwards join again, under a new id.

use lvsmesh_proto::internal::v1::{RejoinRequest, RejoinResponse};
use tonic::{Request, Status};

use super::{enrolment, remove_node, tokens};
use crate::fleet::call_error::CallError;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::peer_authentication::check_sender;
use crate::pki::handle::Pki;

pub(super) async fn permit(
    pki: &Pki,
    request: Request<RejoinRequest>,
) -> Result<RejoinResponse, CallError> {
    let (state, name) = (pki.fleet.applied(), &request.get_ref().name);
    let member =
        state.member_by_name(name).ok_or_else(|| CallError::UnknownNode { name: name.clone() })?;
    check_sender(&request, member.id.0)?;
    // The caller may be a copy of a node that runs.
    enrolment::vacant(&pki.fleet, member).await?;
    // It will never vote under its old id again. Only a node that is about to elect itself waits for that.
    let forwarded = !remove_node::exclude(&pki.fleet, member).await;
    let context = CallContext { forwarded, repeatable: false, ..CallContext::own(name) };
    let issue = || async {
        let token = match &pki.keys {
            Some(keys) => tokens::for_member(&pki.fleet, keys, &context, member).await?.to_string(),
            None => String::new(),
        };
        Ok(RejoinResponse { token })
    };
    // The leader has to see the caller's key itself.
    let elsewhere = async |_, _| Err(Status::from(CallError::NotLeader));
    pki.fleet.leader.call(&context, issue, elsewhere).await
}
