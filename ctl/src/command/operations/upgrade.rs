//! `lvsctl upgrade`.

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::{Client, Retry};
use crate::command::changes::submit_revision::local_author;
use crate::command::consent::{self, shortened};
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::upgrade as render;

/// Follow a rolling upgrade, and finalize it.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Upgrade {
    /// Show each node's version, the cluster version, and the features that need finalizing.
    Status,
    /// Enable the new version's features. Nodes cannot be downgraded to a release without them afterwards.
    Finalize {
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

impl Upgrade {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (client, format) = (options.client()?, options.format());
        let status = fetch_upgrade_status(&client).await?;
        let Self::Finalize { yes } = self else {
            let table = || render::render_upgrade_status(&status);
            let text = format_output(format, &render::json(&status), table)?;
            return Ok(Outcome::success(text).with_warnings(&status.warnings));
        };
        let (from, to) = (status.cluster_version, status.latest);
        let asks = from < to && !yes;
        if asks {
            let fleet = client.fetch_status().await?.fleet;
            let harm = format!(
                "this would raise the cluster version of fleet `{fleet}` from {from} to {to}, after which nodes \
                 cannot be downgraded"
            );
            let details =
                [shortened("enables ", &status.pending), shortened("warning: ", &status.warnings)];
            consent::require(&harm, &details.concat())?;
        }
        let request = v1::FinalizeUpgradeRequest { unverified_author: local_author() };
        let response = client
            .call_mutating(Retry::Idempotent, request, ControlClient::finalize_upgrade)
            .await?;
        let (from, to) = (response.from, response.to);
        let table = || match from == to {
            true => format!("the cluster version is already {to}; nothing changed\n"),
            false => format!(
                "cluster version raised from {from} to {to}; nodes can no longer be downgraded\n"
            ),
        };
        let outcome = Outcome::success(format_output(format, &response, table)?);
        Ok(if asks { outcome } else { outcome.with_warnings(&status.warnings) })
    }
}

pub(crate) async fn fetch_upgrade_status(
    client: &Client,
) -> Result<v1::GetUpgradeResponse, Failure> {
    client.call(v1::GetUpgradeRequest {}, ControlClient::get_upgrade).await
}
