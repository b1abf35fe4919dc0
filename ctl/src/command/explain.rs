//! `lvsctl explain`.

use lvsmesh_proto::v1;

use super::watch::WatchOption;
use crate::client::{Client, RetryPolicy};
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render::explain as render;

const EXAMPLES: &str = "\
Examples:
  lvsctl explain web                    why each real server does or does not get traffic
  lvsctl explain web rs-1               all details for one real server
  lvsctl explain web 192.168.3.3:80 -o json";

/// Explain why each real server of a service does or does not get traffic.
///
/// Each line is one factor; `>` marks those that block new connections. The current IPVS weight on each director follows.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Explain {
    /// A service's name.
    #[arg(add = Names::Services)]
    service: String,

    /// A node's name, ADDRESS or ADDRESS:PORT. Default: all real servers of the service.
    #[arg(
        value_name = "REAL SERVER",
        default_value = "",
        hide_default_value = true,
        add = Names::RealServers
    )]
    real_server: String,

    #[command(flatten)]
    watch_option: WatchOption,
}

impl Explain {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { service, real_server, watch_option } = self;
        let request = v1::ExplainRequest { service, real_server };
        watch_option
            .run_or_watch(options, async |client, format| explain(client, format, &request).await)
            .await
    }
}

async fn explain(
    client: &Client,
    format: Format,
    request: &v1::ExplainRequest,
) -> Result<Outcome, Failure> {
    let response = client
        .call(RetryPolicy::Idempotent, request.clone(), async |control, request| {
            control.explain(request).await
        })
        .await?;
    let detailed = format.is_wide() || !request.real_server.is_empty();
    format_output(format, &response, || render::render_explanation(&response, detailed))
        .map(Outcome::success)
}
