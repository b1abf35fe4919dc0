//! `lvsctl plan`.

use std::path::PathBuf;

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::get::fetch_revision_to_change;
use super::submit_revision::local_author;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::colour::Painter;
use crate::render::plan;

const EXAMPLES: &str = "\
Examples:
  lvsctl plan -f lvs.yaml
  lvsctl plan -f lvs.yaml --try";

/// Preview a document's effect on each kernel and on open connections. Exits with 3 if there are changes.
///
/// Each node computes its own operations. The last line is a command that applies exactly this plan, and fails if the fleet has changed since.
///
/// Exits with 6 if the plan may be out of date, because the leader has not confirmed the revision.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Plan {
    /// The document; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,

    /// Fail unless the fleet is at this revision (0: it has no document yet).
    #[arg(long, value_name = "N")]
    expected_revision: Option<u64>,

    /// Also run the new health checks, and probe new VIPs and direct-routing servers, for up to 5 s. Needs the role
    /// `editor`.
    #[arg(long = "try")]
    try_change: bool,
}

impl Plan {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { file, expected_revision, try_change } = self;
        let draft = manifest::read(&file)?;
        let client = options.client()?;
        // This finds an agent that reaches the leader.
        let latest = fetch_revision_to_change(&client).await?;
        let document = Some(v1::Document::from(&latest.resolve(&draft)));
        let request = v1::PlanRequest { document, expected_revision, ..Default::default() };
        let try_request = try_change.then(|| request.clone());
        let call_plan = async |request| client.call(request, ControlClient::plan).await;
        let mut response = call_plan(request).await?;
        response.stale |= !latest.stale_warning.is_empty() || response.revision < latest.revision;
        response.warnings.extend(draft.kept_mode_warnings(&latest.document));
        let mut warnings = Vec::new();
        if let Some(request) = try_request {
            let request = v1::PlanRequest {
                expected_revision: Some(response.revision),
                clients_only: true,
                try_change,
                unverified_author: local_author(),
                ..request
            };
            warnings = add_try_results(&mut response, call_plan(request).await?);
        }
        let apply = plan::format_apply_command(&file, response.revision);
        let table = || plan::render_plan(&response, &apply, Painter::for_stdout());
        let text = format_output(options.format(), &response, table)?;
        let exit = match (response.stale, response.unchanged) {
            (true, _) => Exit::NoQuorum,
            (false, true) => Exit::Success,
            (false, false) => Exit::ChangesPending,
        };
        warnings.extend(response.stale.then(|| {
            format!(
                "this plan may be out of date: the leader has not confirmed that revision {} is the newest",
                response.revision
            )
        }));
        Ok(Outcome::success(text).with_warnings(&warnings).with_exit_code(exit))
    }
}

/// Replaces the effects on clients with those of the plan that was `tried`. Returns the warnings.
fn add_try_results(response: &mut v1::PlanResponse, tried: v1::PlanResponse) -> Vec<String> {
    let Some(report) = tried.tried else { return Vec::new() };
    response.outages = tried.outages;
    response.gaps = tried.gaps;
    response.unpredictable = tried.unpredictable;
    response.tried.insert(report).warnings.clone()
}
