//! `lvsctl node`.

use lvsmesh_core::membership::suffices_for_strict;
use lvsmesh_core::model::SetName;
use lvsmesh_proto::internal::status::{CopyState, RaftRole};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use super::connection_loss;
use crate::client::{Client, Retry};
use crate::command::consent;
use crate::command::inspect::watch::WatchOption;
use crate::command::objects::vip::is_left_to_external_master;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render::{self, node_description};

/// List, describe or remove nodes, or declare one down.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Node {
    /// List the nodes of the fleet.
    List(WatchOption),

    /// Show a node's state, tracked items and warnings.
    Describe {
        /// The node.
        #[arg(add = Names::Nodes)]
        name: String,
    },
    /// Check whether a node can be shut down without an outage.
    ///
    /// Exits with 0 if it can, and with 3 if it cannot or if there is an outage already.
    #[command(after_help = "Example:\n  lvsctl node can-stop lvs-2 && ssh lvs-2 reboot")]
    CanStop {
        /// The node.
        #[arg(add = Names::Nodes)]
        name: String,
    },
    /// Go on without a director's vote until it returns.
    ///
    /// In a pair, the survivor then accepts changes alone. Run it on the survivor, after making sure that the other
    /// director is powered off or its agent is stopped. Never run it on both directors.
    ///
    /// With more voters, a real server gets the vote, so that the quorum survives another failure during a long repair.
    /// In both cases, the director catches up and gets its vote back when it returns.
    Down {
        /// The director that is down.
        #[arg(add = Names::Nodes)]
        name: String,

        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Permanently remove a node from the fleet.
    Remove {
        /// The node's name.
        #[arg(add = Names::Nodes)]
        name: String,

        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,

        /// Remove an unreachable node of a pair without a quorum. Run it on the other node, after making sure that
        /// the unreachable one is powered off. Also removes a holder whose standbys cannot serve.
        #[arg(long)]
        force: bool,
    },
}

impl Node {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let format = options.format();
        match self {
            Self::List(watch) => watch.run_or_watch(options, list_nodes).await,
            Self::Describe { name } => describe_node(&options.client()?, format, &name).await,
            Self::CanStop { name } => check_can_stop(&options.client()?, format, &name).await,
            Self::Down { name, yes } => declare_down(&options.client()?, format, name, yes).await,
            Self::Remove { name, yes, force } => {
                remove_node(&options.client()?, format, name, yes, force).await
            }
        }
    }
}

async fn list_nodes(client: &Client, format: Format) -> Result<Outcome, Failure> {
    let status = client.fetch_status().await?;
    let table = || render::node::render_table(&status.nodes, format.is_wide());
    format_output(format, &status.nodes, table).map(Outcome::success)
}

async fn describe_node(client: &Client, format: Format, name: &str) -> Result<Outcome, Failure> {
    let status = client.fetch_status().await?;
    let node = find_node(&status, name)?;
    let json = DescriptionJson {
        node,
        holds: node_description::held_groups(&status, node),
        causes: node_description::causes_of(&status, node),
    };
    format_output(format, &json, || node_description::render(&status, node)).map(Outcome::success)
}

async fn check_can_stop(client: &Client, format: Format, name: &str) -> Result<Outcome, Failure> {
    let request = v1::StatusRequest { test_disks: true, ..Default::default() };
    let status = client.call(request, ControlClient::status).await?;
    let node = find_node(&status, name)?;
    let outage = node.stop_outage.clone().unwrap_or_default();
    let unheld_vip = status.vips.iter().find(|vip| vip.lacks_holder());
    let reason = unheld_vip.map_or(outage, |vip| match vip.routed {
        Some(_) => render::routed_vips::unserved_message(vip),
        // That master may run on the node.
        None if is_left_to_external_master(vip) => {
            format!("VIP group {} depends on a VRRP master outside the fleet", vip.name)
        }
        None => format!("VIP group {} already has no holder", vip.name),
    });
    let json = CanStopJson { name, can_stop: reason.is_empty(), reason: &reason };
    let text = format_output(format, &json, || match reason.as_str() {
        "" => format!("{name} can be stopped\n"),
        reason => format!("{name} cannot be stopped without an outage: {reason}\n"),
    })?;
    let mut warnings = Vec::new();
    if reason.is_empty() {
        warnings.extend(Some(node.stop_warning.clone()).filter(|it| !it.is_empty()));
        let held = status.vips.iter().filter(|vip| vip.holder == name);
        let sets = held.map(|vip| SetName::new(&vip.failover_set)).collect();
        let is_successor =
            |it: &&v1::NodeStatus| it.reachable && !it.state.is_empty() && it.name != name;
        let has_everything = |node: &v1::NodeStatus| {
            node.copy_state() == Some(CopyState::Complete)
                && node.connections.as_ref().is_some_and(|it| it.reason.is_empty())
        };
        for is_copied in [false, true] {
            let standbys = status
                .nodes
                .iter()
                .filter(is_successor)
                .filter(|it| has_everything(it) == is_copied);
            let standbys: Vec<&str> = standbys.map(|it| it.name.as_str()).collect();
            warnings
                .extend(connection_loss::warnings(client, &sets, name, &standbys, is_copied).await);
        }
    }
    let outcome = Outcome::success(text).with_warnings(&warnings);
    Ok(outcome.with_exit_code_if(!reason.is_empty(), Exit::Degraded))
}

fn harm_of_declaring_down(status: &v1::StatusResponse, name: &str) -> (String, Vec<String>) {
    let voters = status.nodes.iter().filter(|node| node.raft_role() != Some(RaftRole::Learner));
    if voters.count() > 2 {
        let risk =
            format!("if {name} returns while the fleet has no quorum, it may be unable to serve");
        let harm = format!("{name} would lose its vote until it has returned and caught up");
        return (harm, vec![risk]);
    }
    let details = vec![
        format!("that is safe only if {name} is powered off, or its agent is stopped"),
        format!("if `node down` already ran on {name}, or runs there later, the pair forks"),
    ];
    (format!("{} would accept changes without {name}", status.answered_by), details)
}

async fn declare_down(
    client: &Client,
    format: Format,
    name: String,
    yes: bool,
) -> Result<Outcome, Failure> {
    if !yes {
        let status = client.fetch_status().await?;
        find_node(&status, &name)?;
        let (harm, details) = harm_of_declaring_down(&status, &name);
        consent::require(&harm, &details)?;
    }
    let request = v1::DeclareNodeDownRequest { name: name.clone() };
    // A retry could reach the other side of a partition.
    let response =
        client.call_mutating(Retry::Never, request, ControlClient::declare_node_down).await?;
    let survivor = &response.survivor;
    let json = AnswerJson { name: &name, answer: &response };
    let text = format_output(format, &json, || match response.unchanged {
        _ if !response.voters.is_empty() => {
            let voters = response.voters.join(", ");
            format!("the voters are now {voters}; {name} gets its vote back when it returns\n")
        }
        true => format!("{survivor} is the only voter, and already accepts changes\n"),
        false => format!("{survivor} accepts changes alone; {name} catches up when it returns\n"),
    })?;
    Ok(Outcome::success(text))
}

async fn remove_node(
    client: &Client,
    format: Format,
    name: String,
    yes: bool,
    force: bool,
) -> Result<Outcome, Failure> {
    if !yes {
        let status = client.fetch_status().await?;
        find_node(&status, &name)?;
        let mut details =
            vec!["it would no longer vote, hold VIPs, or get traffic as a real server".to_owned()];
        let others = status.nodes.iter().filter(|node| node.name != name);
        let directors = others.clone().filter(|node| node.is_director()).count();
        if status.adaptive_policy == "strict" && !suffices_for_strict(others.count(), directors) {
            details.push("too few nodes would remain for `strict` to survive a failure".to_owned());
        }
        let harm =
            format!("this would permanently remove node `{name}` from fleet `{}`", status.fleet);
        consent::require(&harm, &details)?;
    }
    let request = v1::RemoveNodeRequest { name: name.clone() };
    let response = client
        .call_mutating(Retry::Never, request, async |control, request| {
            if force {
                control.force_remove_node(request).await
            } else {
                control.remove_node(request).await
            }
        })
        .await?;
    let json = AnswerJson { name: &name, answer: &response };
    let text = format_output(format, &json, || {
        let pools_note = match response.pools.as_slice() {
            [] => String::new(),
            pools => {
                format!("still listed in pool {}, where it gets no traffic\n", pools.join(", "))
            }
        };
        let route_warning = match response.still_announced.as_slice() {
            [] => String::new(),
            groups => format!(
                "warning: the node's agent was unreachable, so it may announce a spare (backup) route to VIP group {} until you run `lvs-agent leave` on it\n",
                groups.join(", ")
            ),
        };
        let policy_warning = match response.ends_strict {
            true => {
                "warning: `no_quorum: adaptive` means `vrrp-fallback` again, so a split network can have two \
                     holders until two directors and a third node vote\n"
            }
            false => "",
        };
        format!(
            "node `{name}` (id {}) was removed; run `lvs-agent leave` on it to clean up its kernel state\n\
             {policy_warning}{route_warning}{pools_note}",
            response.id
        )
    })?;
    Ok(Outcome::success(text))
}

fn find_node<'a>(
    status: &'a v1::StatusResponse,
    name: &str,
) -> Result<&'a v1::NodeStatus, Failure> {
    if let Some(node) = status.nodes.iter().find(|node| node.name == name) {
        return Ok(node);
    }
    let names: Vec<&str> = status.nodes.iter().map(|node| node.name.as_str()).collect();
    Err(Failure::new(Exit::NotFound, format!("node `{name}` not found"))
        .with_hint(format!("the fleet has {}", names.join(", "))))
}

#[derive(Debug, Serialize)]
struct DescriptionJson<'a> {
    #[serde(flatten)]
    node: &'a v1::NodeStatus,
    holds: Vec<&'a str>,
    causes: Vec<&'a v1::Cause>,
}

#[derive(Debug, Serialize)]
struct CanStopJson<'a> {
    name: &'a str,
    can_stop: bool,
    reason: &'a str,
}

#[derive(Debug, Serialize)]
struct AnswerJson<'a, A> {
    name: &'a str,
    #[serde(flatten)]
    answer: &'a A,
}
