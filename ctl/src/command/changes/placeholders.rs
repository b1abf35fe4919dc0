//! Keeps placeholders for secrets out of the fleet's document. An agent at feature level 10 would store them.

use lvsmesh_core::document::secrets::placeholder_faults;
use lvsmesh_core::model::Document;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::submit_revision::local_author;
use crate::client::Client;
use crate::error::Failure;

/// Fails if `document` has a placeholder. A caller who may change nothing is left to the agent, which names the role.
pub(crate) async fn refuse(client: &Client, document: &Document) -> Result<(), Failure> {
    let faults = placeholder_faults(document);
    if faults.is_empty() {
        return Ok(());
    }
    let request = v1::WhoAmIRequest { unverified_author: local_author() };
    let caller = client.call(request, ControlClient::who_am_i).await?;
    if caller.permissions.iter().any(|it| it.call == "Apply" && !it.allowed) {
        return Ok(());
    }
    Err(Failure::from_faults("the document", &faults))
}
