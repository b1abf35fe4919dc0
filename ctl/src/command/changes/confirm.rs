//! `lvsctl confirm`.

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use super::submit_revision::{local_author, new_request_id};
use crate::client::Retry;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};

const EXAMPLES: &str = "\
Examples:
  lvsctl apply -f lvs.yaml --confirm-within 5m
  lvsctl confirm                                 keep the change";

/// Confirm a change made with --confirm-within, so that it is not rolled back.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Confirm {
    /// Confirm only if this is the pending revision.
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), add = Names::Revisions)]
    revision: Option<u64>,
}

impl Confirm {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let revision = self.revision.unwrap_or(0);
        let (unverified_author, request_id) = (local_author(), new_request_id());
        let retry = Retry::for_request_id(&request_id);
        let request = v1::ConfirmRequest { revision, unverified_author, request_id };
        let response =
            options.client()?.call_mutating(retry, request, ControlClient::confirm).await?;
        let revision = response.revision;
        let json = Json { revision };
        let table = || format!("revision {revision} confirmed\n");
        format_output(options.format(), &json, table).map(Outcome::success)
    }
}

#[derive(Debug, Serialize)]
struct Json {
    revision: u64,
}
