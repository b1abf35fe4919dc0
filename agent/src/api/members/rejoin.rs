//! Lets a member whose log lost entries rejoin under a new ID.

use lvsmesh_proto::internal::v1::{RejoinRequest, RejoinResponse};
use tonic::{Request, Status};

use super::{admission, remove_node};
use crate::api::access::tokens;
use crate::fleet::calls::call_error::{CallError, require_member};
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::calls::peer_authentication::check_sender;
use crate::pki::handle::Pki;

pub(crate) async fn authorize_rejoin(
    pki: &Pki,
    request: Request<RejoinRequest>,
) -> Result<RejoinResponse, CallError> {
    let (state, name) = (pki.fleet.applied_state(), &request.get_ref().name);
    let member = require_member(&state, name)?;
    check_sender(&request, member.id.0)?;
    // The caller may be a clone of a running node.
    admission::ensure_not_running(&pki.fleet, member).await?;
    // The member will never vote under its old ID again. Wait for a leader only if this node is about to elect itself.
    let forwarded = !remove_node::exclude_unreachable_voter(&pki.fleet, member).await;
    let context = CallContext { forwarded, repeatable: false, ..CallContext::for_node(name) };
    let issue = || async {
        let token = match &pki.keys {
            Some(keys) => {
                tokens::issue_rejoin_token(&pki.fleet, keys, &context, member).await?.to_string()
            }
            None => String::new(),
        };
        Ok(RejoinResponse { token })
    };
    // Do not forward, because the leader must verify the caller's key itself.
    let refuse_forwarding = async |_, _| Err(Status::from(CallError::NotLeader));
    pki.fleet.leader.call(&context, issue, refuse_forwarding).await
}
