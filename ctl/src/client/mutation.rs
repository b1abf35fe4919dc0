//! Calls that change something. A failure either guarantees that nothing was changed, or says that this is unknown.

use std::time::Duration;

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{Client, EndpointError, EndpointErrors, is_refused_by_this_agent, is_temporary};
use crate::error::{Exit, Failure, is_outcome_unknown};

/// Maximum number of retries of a change whose response was lost.
const MAX_RETRIES: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Scripts may match this phrase. Agents use it too.
const UNKNOWN_OUTCOME: &str = "may or may not take effect";

/// Whether a change may be sent again after an attempt whose outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    Never,
    /// Making the change twice is harmless.
    Idempotent,
    /// The request has an ID, so the fleet makes the change only once.
    Deduplicated,
    /// The request only previews a change.
    DryRun,
}

impl Retry {
    pub(crate) const fn for_request_id(request_id: &str) -> Self {
        if request_id.is_empty() { Self::Never } else { Self::Deduplicated }
    }

    pub(crate) const fn unless_dry_run(self, is_dry_run: bool) -> Self {
        if is_dry_run { Self::DryRun } else { self }
    }
}

impl Client {
    /// Sends a request that changes something. Exits with [`Exit::TimedOut`] if an attempt may have been executed, and
    /// no later response settles that.
    pub(crate) async fn call_mutating<Q: Clone, A>(
        &self,
        retry: Retry,
        request: Q,
        rpc: impl AsyncFn(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        if retry == Retry::DryRun {
            return self.call(request, rpc).await;
        }
        let mut unsettled = None;
        let mut retries = 0;
        let failure = loop {
            let failure = match self.send_change(retry, &request, &rpc, &mut unsettled).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            if retry != Retry::Deduplicated || !failure.is_response_lost || retries == MAX_RETRIES {
                break failure;
            }
            tokio::time::sleep(RETRY_DELAY).await;

            retries += 1;
        };
        // The cache would have answered for a committed attempt, and one that is still on its way conflicts too.
        let is_settled = retry == Retry::Deduplicated && failure.exit_code == Exit::Conflict;
        Err(match unsettled.filter(|_| !is_settled) {
            Some(unsettled) => unknown_outcome(unsettled, failure),
            None => failure,
        })
    }

    /// Submits a document. The request's ID and `dry_run` decide whether it may be repeated.
    pub(crate) async fn apply(
        &self,
        request: v1::ApplyRequest,
    ) -> Result<v1::ApplyResponse, Failure> {
        let retry = Retry::for_request_id(&request.request_id).unless_dry_run(request.dry_run);
        self.call_mutating(retry, request, ControlClient::apply).await
    }

    /// Tries each endpoint once. Stores the first attempt whose outcome is unknown in `unsettled`.
    async fn send_change<Q: Clone, A>(
        &self,
        retry: Retry,
        request: &Q,
        rpc: impl AsyncFn(&mut ControlClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
        unsettled: &mut Option<Failure>,
    ) -> Result<A, Failure> {
        let mut errors = EndpointErrors::default();
        for (_, endpoint) in self.endpoints_to_try() {
            let error = match self.call_endpoint(endpoint, request.clone(), &rpc).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if let EndpointError::Failed(status) = &error {
                if is_outcome_unknown(status) {
                    unsettled.get_or_insert_with(|| Failure::from_status(status));
                }
                let may_repeat = retry == Retry::Idempotent && is_temporary(status);
                if !may_repeat && !is_refused_by_this_agent(status) {
                    return Err(Failure::from_status(status));
                }
            }
            errors.record(error);
        }
        Err(errors.into_failure(self))
    }
}

fn unknown_outcome(unsettled: Failure, last: Failure) -> Failure {
    let details = (last.message != unsettled.message)
        .then(|| format!("the last attempt failed too: {}", last.message));
    let message = match unsettled.message.contains(UNKNOWN_OUTCOME) {
        true => unsettled.message,
        false => format!("the change {UNKNOWN_OUTCOME}: {}", unsettled.message),
    };
    let mut hint = "check `lvsctl history` and `lvsctl status` before you repeat the command. If the fleet has lost its \
                    quorum, the change can still be committed when most voters are back"
        .to_owned();
    if unsettled.exit_code == Exit::TimedOut {
        hint += "; --timeout sets how long to wait";
    }
    Failure::new(Exit::TimedOut, message).with_details(Vec::from_iter(details)).with_hint(hint)
}
