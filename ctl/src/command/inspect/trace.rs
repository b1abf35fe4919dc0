//! `lvsctl trace`.

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::trace as render;

const EXAMPLES: &str = "\
Examples:
  lvsctl trace            the timeline of the last change
  lvsctl trace 12         the timeline of revision 12
  lvsctl trace 12 -o json";

/// Show the timeline of a change on each node.
///
/// Each agent keeps the traces of the last 200 changes in memory. No OTLP collector is needed.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Trace {
    /// The revision to trace. Default: the current one.
    #[arg(default_value_t = 0, hide_default_value = true, add = Names::Revisions)]
    revision: u64,
}

impl Trace {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let request = v1::TraceRequest { revision: self.revision };
        let response = options.client()?.call(request, ControlClient::trace).await?;
        format_output(options.format(), &response, || render::render_trace(&response))
            .map(Outcome::success)
    }
}
