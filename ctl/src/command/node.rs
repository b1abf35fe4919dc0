//! `lvsctl node`.

use lvsmesh_proto::v1;
use serde::Serialize;

use super::prompt;
use super::watch::Again;
use crate::client::{Client, Repeat};
use crate::completion_kinds::Names;
use crate::failure::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present};
use crate::render;

/// Look at nodes, and take them out.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Node {
    /// List the nodes of the fleet.
    List(Again),

    /// Say whether a machine can be shut down without an outage.
    ///
    /// Exits with 0 if it can, and with 3 if it cannot or if there is an outage already.
    #[command(after_help = "Example:\n  lvsctl node can-stop lvs-2 && ssh lvs-2 reboot")]
    CanStop {
        /// The node.
        #[arg(add = Names::Nodes)]
        name: String,
    },
    /// Take a node out of the fleet for good.
    Remove {
        /// The node's name.
        #[arg(add = Names::Nodes)]
        name: String,

        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,

        /// Also if the node is one of two voters and does not answer. Run it on the other voter,
        /// and only after making sure that the node is off.
        #[arg(long)]
        force: bool,
    },
}

impl Node {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        match self {
            Self::List(again) => again.answer(options, list).await,
            Self::CanStop { name } => can_stop(&options.client()?, options.format(), &name).await,
            Self::Remove { name, yes, force } => {
                remove(&options.client()?, options.format(), name, yes, force).await
            }
        }
    }
}

async fn list(client: &Client, format: Format) -> Result<Done, Failure> {
    let request = v1::StatusRequest::default();
    let answer = client
        .call(Repeat::Freely, request, async |control, request| control.status(request).await)
        .await?;
    present(format, &answer.nodes, || render::node::table(&answer.nodes, format.is_wide()))
        .map(Done::printed)
}

async fn can_stop(client: &Client, format: Format, name: &str) -> Result<Done, Failure> {
    let status = known(client, name).await?;
    let node = status.nodes.iter().find(|node| node.name == name);
    let outage = node.and_then(|node| node.stop_outage.clone()).ok_or_else(|| {
        Failure::new(
            Exit::Failed,
            format!("the agent of {} is too old to tell", status.answered_by),
        )
        .hint("ask an upgraded one: --endpoint HOST")
    })?;
    let dark = status.vips.iter().find(|vip| vip.holder.is_empty());
    let reason = dark.map_or(outage, |vip| format!("VIP group {} has no holder already", vip.name));
    let json = CanStop { name, can_stop: reason.is_empty(), reason: &reason };
    let text = present(format, &json, || match reason.as_str() {
        "" => format!("{name} can be stopped\n"),
        reason => format!("{name} cannot be stopped without an outage: {reason}\n"),
    })?;
    Ok(Done::printed(text).with_exit(if reason.is_empty() { Exit::Done } else { Exit::Degraded }))
}

async fn remove(
    client: &Client,
    format: Format,
    name: String,
    yes: bool,
    force: bool,
) -> Result<Done, Failure> {
    if !yes {
        known(client, &name).await?;
    }
    if !yes && !confirmed(&name)? {
        return Err(Failure::new(Exit::Failed, format!("node `{name}` was not removed")));
    }
    let request = v1::RemoveNodeRequest { name: name.clone() };
    let answer = client
        .call(Repeat::IfUndone, request, async |control, request| {
            if force {
                control.force_remove_node(request).await
            } else {
                control.remove_node(request).await
            }
        })
        .await?;
    let json = Removed { name: &name, answer: &answer };
    let text = present(format, &json, || {
        let still = match answer.pools.as_slice() {
            [] => String::new(),
            pools if answer.keeps_traffic => format!(
                "still listed in pool {}, where it gets traffic until you take it out of the document: the cluster version is below 3\n",
                pools.join(", ")
            ),
            pools => {
                format!("still listed in pool {}, where it gets no traffic\n", pools.join(", "))
            }
        };
        format!(
            "node `{name}` (id {}) is out of the fleet; run `lvs-agent leave` there to undo what its agent put into its kernel\n{still}",
            answer.id
        )
    })?;
    Ok(Done::printed(text))
}

/// Nobody is asked about a node that is not there.
async fn known(client: &Client, name: &str) -> Result<v1::StatusResponse, Failure> {
    let request = v1::StatusRequest::default();
    let answer = client
        .call(Repeat::Freely, request, async |control, request| control.status(request).await)
        .await?;
    if answer.nodes.iter().any(|node| node.name == name) {
        return Ok(answer);
    }
    let names: Vec<&str> = answer.nodes.iter().map(|node| node.name.as_str()).collect();
    Err(Failure::new(Exit::NotFound, format!("there is no node `{name}`"))
        .hint(format!("the fleet has {}", names.join(", "))))
}

/// Says what will happen, and asks if there is somebody to ask.
fn confirmed(name: &str) -> Result<bool, Failure> {
    prompt::confirmed(
        &format!("removing node `{name}` takes its vote and its traffic away for good"),
        &format!(
            "This takes node `{name}` out of the fleet for good: it votes no more, holds no VIP, and gets no traffic as a managed real server.\nRemove it? [y/N] "
        ),
    )
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct CanStop<'a> {
    name: &'a str,
    can_stop: bool,
    reason: &'a str,
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Removed<'a> {
    name: &'a str,
    #[serde(flatten)]
    answer: &'a v1::RemoveNodeResponse,
}
