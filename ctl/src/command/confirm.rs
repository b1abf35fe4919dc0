//! `lvsctl confirm`.

use lvsmesh_proto::v1;
use serde::Serialize;

use super::change::{author, request_id};
use crate::completion_kinds::Names;
use crate::failure::Failure;
use crate::options::Options;
use crate::output::{Done, present};

const EXAMPLES: &str = "\
Examples:
  lvsctl apply -f lvs.yaml --confirm-within 5m
  lvsctl confirm                                 it works: it stays";

/// Keep a change that was made with --confirm-within: without this it is taken back.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Confirm {
    /// Only if this revision is the one that waits.
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), add = Names::Revisions)]
    revision: Option<u64>,
}

impl Confirm {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let revision = self.revision.unwrap_or(0);
        let (unverified_author, name) = (author(), request_id());
        let request_id = name.clone();
        let request = v1::ConfirmRequest { revision, unverified_author, request_id };
        let answer = options
            .client()?
            .change(&name, request, async |control, request| control.confirm(request).await)
            .await?;
        let revision = answer.revision;
        let json = Json { revision };
        let table = || format!("revision {revision} is confirmed: it stays\n");
        present(options.format(), &json, table).map(Done::printed)
    }
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json {
    revision: u64,
}
