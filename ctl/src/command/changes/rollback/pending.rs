//! `lvsctl rollback --pending`: undoes a revision only while it awaits confirmation.

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::{Client, Retry};
use crate::command::changes::submit_revision::{ChangeOptions, Wait, local_author, new_request_id};
use crate::error::Failure;
use crate::output::{Format, Outcome, format_output};

pub(super) async fn roll_back(
    client: &Client,
    format: Format,
    revision: u64,
    options: &ChangeOptions,
) -> Result<Outcome, Failure> {
    let wait = Wait::prepare(client, options).await?;
    let response = request_rollback(client, revision, &options.message).await?;
    let stdout = format_output(format, &response, || match response.rolled_back {
        true => format!(
            "revision {revision} was rolled back; the fleet is at revision {}\n",
            response.revision
        ),
        false => format!("revision {revision} is not awaiting confirmation; nothing changed\n"),
    })?;
    if let Some(wait) = wait.filter(|_| response.rolled_back)
        && let Err(failure) = wait.run(client, revision, response.revision, None).await
    {
        return Ok(Outcome::success(stdout).with_failure(&failure));
    }
    Ok(Outcome::success(stdout))
}

async fn request_rollback(
    client: &Client,
    revision: u64,
    message: &str,
) -> Result<v1::RollBackPendingResponse, Failure> {
    let request = v1::RollBackPendingRequest {
        revision,
        message: message.to_owned(),
        unverified_author: local_author(),
        request_id: new_request_id(),
    };
    let retry = Retry::for_request_id(&request.request_id);
    client.call_mutating(retry, request, ControlClient::roll_back_pending).await
}
