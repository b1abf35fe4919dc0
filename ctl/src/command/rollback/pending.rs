//! `lvsctl rollback --pending`: undoes a revision only while it awaits confirmation.

use std::time::{Duration, Instant};

use lvsmesh_core::released_text::rolled_back_revision;
use lvsmesh_proto::v1;
use tonic::{Code, Response};

use crate::client::{Client, Retry};
use crate::command::get::{call_history_fresh, fetch_revision, fetch_revision_to_change};
use crate::command::submit_revision::{
    ChangeOptions, ChangeRequest, Wait, failed_after_commit, local_author, new_request_id,
};
use crate::error::{Exit, Failure};
use crate::output::{Format, Outcome, format_output};

/// The shortest confirmation window that agents accept.
const SHORTEST_WINDOW: Duration = Duration::from_secs(1);
/// Time after which an older leader must have acted on the shortest window.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn roll_back(
    client: &Client,
    format: Format,
    revision: u64,
    options: &ChangeOptions,
) -> Result<Outcome, Failure> {
    let wait = Wait::prepare(client, options).await?;
    let response = match request_rollback(client, revision, &options.message).await? {
        Some(response) => response,
        None => expire_window(client, revision).await?,
    };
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
        return Ok(failed_after_commit(stdout, &failure));
    }
    Ok(Outcome::success(stdout))
}

/// Returns `None` if the agent or the leader is older than 0.9.0.
async fn request_rollback(
    client: &Client,
    revision: u64,
    message: &str,
) -> Result<Option<v1::RollBackPendingResponse>, Failure> {
    let request = v1::RollBackPendingRequest {
        revision,
        message: message.to_owned(),
        unverified_author: local_author(),
        request_id: new_request_id(),
    };
    let retry = Retry::for_request_id(&request.request_id);
    client
        .call_mutating(retry, request, async |control, request| {
            match control.roll_back_pending(request).await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                result => result.map(|response| response.map(Some)),
            }
        })
        .await
}

/// Makes an older leader roll back by itself, by applying the revision's own document with the shortest window. That is
/// as safe as the request: it changes nothing after a confirmation, and conflicts after another revision.
async fn expire_window(
    client: &Client,
    revision: u64,
) -> Result<v1::RollBackPendingResponse, Failure> {
    let not_pending = |revision| v1::RollBackPendingResponse { rolled_back: false, revision };
    let latest = fetch_revision_to_change(client).await?;
    if latest.revision != revision && latest.stale_warning.is_empty() {
        return Ok(not_pending(latest.revision));
    }
    let change = ChangeRequest {
        document: fetch_revision(client, revision).await?.document,
        expected_revision: Some(revision),
        change_options: ChangeOptions {
            confirm_within: Some(SHORTEST_WINDOW),
            ..ChangeOptions::default()
        },
    };
    match change.send(client).await {
        Ok((_, Some(_))) => wait_for_expiry(client, revision).await,
        Ok((response, None)) => Ok(not_pending(response.revision)),
        Err(failure) if failure.exit_code == Exit::Conflict => {
            Ok(not_pending(fetch_revision_to_change(client).await?.revision))
        }
        Err(failure) => Err(failure),
    }
}

async fn wait_for_expiry(
    client: &Client,
    revision: u64,
) -> Result<v1::RollBackPendingResponse, Failure> {
    let started_at = Instant::now();
    while started_at.elapsed() < EXPIRY_TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let history = call_history_fresh(client, super::SEARCHED_REVISIONS).await?;
        if let Some(next) = history.revisions.iter().find(|it| it.revision == revision + 1) {
            let rolled_back = rolled_back_revision(&next.message).is_some();
            return Ok(v1::RollBackPendingResponse { rolled_back, revision: next.revision });
        }
    }
    let message = format!("revision {revision} has not been rolled back yet");
    Err(Failure::new(Exit::TimedOut, message)
        .with_hint("`lvsctl events` shows whether somebody has confirmed it"))
}
