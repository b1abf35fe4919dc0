//! `lvsctl upgrade`.

use lvsmesh_proto::v1;
use tonic::{Code, Status};

use super::prompt;
use super::submit_revision::author;
use crate::client::{Client, Repeat};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, present};
use crate::render::upgrade as render;

/// Follow a rolling upgrade, and finalize it.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Upgrade {
    /// Show each node's version, the cluster version, and the features that need finalizing.
    Status,
    /// Enable the new version's features. Nodes cannot be downgraded afterwards.
    Finalize {
        /// Do not prompt for confirmation. There is no prompt without a terminal.
        #[arg(short, long)]
        yes: bool,
    },
}

impl Upgrade {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let (client, format) = (options.client()?, options.format());
        let status = status(&client).await?;
        let Self::Finalize { yes } = self else {
            let table = || render::table(&status);
            return present(format, &render::json(&status), table).map(Done::printed);
        };
        let (from, to) = (status.cluster_version, status.latest);
        let question = format!(
            "This raises the cluster version from {from} to {to}. Nodes cannot be downgraded afterwards.\nFinalize the upgrade? [y/N] "
        );
        if from < to && !yes && prompt::can_ask() && !prompt::ask(&question)? {
            return Err(Failure::new(Exit::Failed, "nothing was changed"));
        }
        let request = v1::FinalizeUpgradeRequest { unverified_author: author() };
        let v1::FinalizeUpgradeResponse { from, to } = client
            .call(Repeat::Freely, request, async |control, request| {
                control.finalize_upgrade(request).await
            })
            .await?;
        let json = v1::FinalizeUpgradeResponse { from, to };
        let table = || match from == to {
            true => format!("the cluster version is already {to}; nothing changed\n"),
            false => format!(
                "cluster version raised from {from} to {to}; nodes can no longer be downgraded\n"
            ),
        };
        present(format, &json, table).map(Done::printed)
    }
}

async fn status(client: &Client) -> Result<v1::GetUpgradeResponse, Failure> {
    client
        .call(Repeat::Freely, v1::GetUpgradeRequest {}, async |control, request| {
            match control.get_upgrade(request).await {
                // Reported as unavailable, so that the next endpoint is asked.
                Err(status) if status.code() == Code::Unimplemented => {
                    let agent = control.version(v1::VersionRequest {}).await?.into_inner();
                    Err(Status::unavailable(format!(
                        "node `{}` still runs version {}, which has no `upgrade` commands: upgrade it, or use an upgraded node with --endpoint",
                        agent.node, agent.version
                    )))
                }
                answer => answer,
            }
        })
        .await
}
