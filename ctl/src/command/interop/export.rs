//! `lvsctl export`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;

use ipnet::Ipv4Net;
use lvsmesh_core::model::{Document, Peers};
use lvsmesh_proto::v1;

use super::strictness::Strictness;
use crate::command::changes::get::{DesiredState, fetch_latest_revision};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::Outcome;
use lvsmesh_interop::export::keepalived::ExportContext;
use lvsmesh_interop::export::{Exported, ipvsadm, keepalived};

/// Convert the document to a keepalived or ipvsadm configuration.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Export {
    /// Print a keepalived.conf for one director.
    Keepalived {
        /// The director to export for, which sets priority and state. Default: the most preferred one.
        #[arg(long, value_name = "NAME", add = Names::Directors)]
        node: Option<String>,
        /// That director's agent.toml, to export its scripts and tracking too.
        #[arg(long, value_name = "FILE")]
        agent_config: Option<PathBuf>,

        #[command(flatten)]
        source: ExportSource,
    },
    /// Print rules for `ipvsadm -R`.
    Ipvsadm {
        #[command(flatten)]
        source: ExportSource,
    },
}

impl Export {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let mut known = ExportContext::default();
        if let Self::Keepalived { agent_config: Some(file), .. } = &self {
            let (_, text) = manifest::read_text(file)?;
            let invalid = |error| Failure::usage(format!("invalid {}: {error}", file.display()));
            known.agent = toml::from_str(text.as_str()).map_err(invalid)?;
        }
        if let Some(file) = &self.source().file {
            return render_export(&self, &manifest::read(file)?.for_new_fleet(), &known);
        }
        let client = options.client()?;
        let DesiredState { document, stale_warning, .. } = fetch_latest_revision(&client).await?;
        let is_node_unlisted = matches!(&self, Self::Keepalived { node: Some(node), .. }
            if check_preferred_director(&document, node).is_err());
        let needs_addresses = is_node_unlisted
            || document.vips.iter().any(|vip| vip.vrrp.peers != Peers::Multicast || vip.unnumbered);
        let lacks_agent_config = matches!(&self, Self::Keepalived { agent_config: None, .. });
        let status = match needs_addresses || lacks_agent_config {
            true => client.fetch_status().await?,
            false => v1::StatusResponse::default(),
        };
        let directors = || status.nodes.iter().filter(|node| node.is_director());
        if needs_addresses {
            known.numbered_interfaces = numbered_interfaces(&status);
            for node in directors() {
                let addresses = node.addresses.iter().flat_map(|it| it.parse());
                known.directors.insert(node.name.clone(), addresses.collect());
            }
        }
        let mut outcome = render_export(&self, &document, &known)?;
        if let Self::Keepalived { node, agent_config: None, source } = &self {
            let name = node.as_deref().or_else(|| keepalived::default_director(&document, &known));
            // A file that is for no particular director is for each of them.
            let exported = directors().filter(|it| name.is_none_or(|name| it.name == name));
            outcome = report_local_settings(outcome, &Vec::from_iter(exported), &source.strictness);
        }
        Ok(Outcome { stderr: format!("{stale_warning}{}", outcome.stderr), ..outcome })
    }

    const fn source(&self) -> &ExportSource {
        match self {
            Self::Keepalived { source, .. } | Self::Ipvsadm { source } => source,
        }
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ExportSource {
    /// Export this document instead of the fleet's; `-` reads standard input.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,

    #[command(flatten)]
    strictness: Strictness,
}

/// Reports what an export without `--agent-config` has lost of these directors' `agent.toml`.
fn report_local_settings(
    mut outcome: Outcome,
    directors: &[&v1::NodeStatus],
    strictness: &Strictness,
) -> Outcome {
    let mut lost = Vec::new();
    for director in directors {
        let name = &director.name;
        if !director.reachable {
            outcome.stderr += &format!(
                "note: {name} is unreachable; if it has tracking or scripts, add --agent-config\n"
            );
        }
        lost.extend((!director.tracked.is_empty()).then(|| format!("the tracking of {name}")));
        lost.extend(director.has_notify_scripts.then(|| format!("the notify scripts of {name}")));
    }
    if lost.is_empty() {
        return outcome;
    }
    let message = format!(
        "the export lacks {}: add --agent-config with the director's agent.toml",
        lost.join(", ")
    );
    match strictness.failure(&message) {
        Some(failure) => outcome.with_failure(&failure),
        None => Outcome { stderr: format!("{}note: {message}\n", outcome.stderr), ..outcome },
    }
}

/// Returns the interfaces on which every reporting director has an IPv4 address. Those on the members' network come
/// first, because others, such as a container bridge, may not connect the directors.
fn numbered_interfaces(status: &v1::StatusResponse) -> Vec<String> {
    let addresses = status.nodes.iter().flat_map(|node| &node.addresses);
    let members: Vec<Ipv4Addr> = addresses.flat_map(|it| it.parse()).collect();
    let mut by_director: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    let mut with_members = BTreeSet::new();
    for v1::DirectorSubnet { director, interface, subnet } in &status.subnets {
        let Ok(subnet) = subnet.parse::<Ipv4Net>() else { continue };
        by_director.entry(director).or_default().insert(interface.clone());
        with_members.extend(members.iter().any(|it| subnet.contains(it)).then_some(interface));
    }
    let common = by_director.into_values().reduce(|common, own| &common & &own);
    let mut interfaces = Vec::from_iter(common.unwrap_or_default());
    interfaces.sort_by_key(|it| !with_members.contains(it));
    interfaces
}

fn render_export(
    export: &Export,
    document: &Document,
    known: &ExportContext,
) -> Result<Outcome, Failure> {
    let placeholders = lvsmesh_core::document::secrets::placeholder_faults(document);
    if !placeholders.is_empty() {
        return Err(Failure::from_faults("the document", &placeholders));
    }
    let Exported { text, notes, omitted_services } = match export {
        Export::Keepalived { node, .. } => {
            // A director of the running fleet that no group prefers ranks last.
            if let Some(node) = node.as_ref().filter(|it| !known.directors.contains_key(*it)) {
                check_preferred_director(document, node)?;
            }
            keepalived::export(document, node.as_deref(), known)
        }
        Export::Ipvsadm { .. } => ipvsadm::export(document),
    };
    let stderr = notes.iter().map(|note| format!("note: {note}\n")).collect();
    let mut outcome = Outcome { stderr, ..Outcome::success(text) };
    if !omitted_services.is_empty() {
        let names = Vec::from_iter(omitted_services).join(", ");
        let message = format!("the export would not serve these services: {names}");
        if let Some(failure) = export.source().strictness.failure(message) {
            outcome = outcome.with_failure(&failure);
        }
    }
    Ok(outcome)
}

/// Fails if VIP groups list preferred directors and `node` is not among them, which is probably a typing error.
/// A director that a group's `directors` lists is accepted too.
fn check_preferred_director(document: &Document, node: &str) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    let names = document.vips.iter().flat_map(|vip| &vip.preference).map(String::as_str);
    let preferred: Vec<&str> = names.filter(|name| seen.insert(*name)).collect();
    let is_listed = document.vips.iter().flat_map(|vip| &vip.directors).any(|name| name == node);
    if preferred.is_empty() || preferred.contains(&node) || is_listed {
        return Ok(());
    }
    let message = format!("`{node}` is not a preferred director of any VIP group");
    let hint = format!("--node must be in `vips[].preference`: one of {}", preferred.join(", "));
    Err(Failure::new(Exit::NotFound, message).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_ipv4_interfaces_start_with_the_members_network() {
        let mut status = v1::StatusResponse::default();
        status
            .nodes
            .push(v1::NodeStatus { addresses: vec!["192.0.2.1".into()], ..Default::default() });
        for (directors, interface, subnet) in [
            ("ab", "docker0", "172.17.0.0/16"),
            ("ab", "eth0", "192.0.2.0/24"),
            ("ab", "eth1", "fd00::/64"),
            ("a", "eth2", "10.0.0.0/24"),
        ] {
            status.subnets.extend(directors.chars().map(|director| v1::DirectorSubnet {
                director: director.into(),
                interface: interface.into(),
                subnet: subnet.into(),
            }));
        }
        assert_eq!(numbered_interfaces(&status), ["eth0", "docker0"]);
    }
}
