//! `lvsctl simulate`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use lvsmesh_core::change::preview::simulate;
use lvsmesh_core::command::Candidate;
use lvsmesh_core::model::{Role, text};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Client;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::simulation;

const EXAMPLES: &str = "\
Examples:
  lvsctl simulate --kill lvs-1                  the fleet as it is now
  lvsctl simulate -f lvs.yaml --kill lvs-1      a healthy fleet with this document
  lvsctl simulate -f lvs.yaml --node lvs-1=192.168.3.101,director --node lvs-2=192.168.3.102,director
      --node rs-1=192.168.3.3 --kill rs-1       without any agent";

/// Simulate node failures: show the holder and the real servers that would get traffic.
///
/// Nothing is changed. Without --file, it starts from the live fleet, including its faults and drains.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Simulate {
    /// Simulate a healthy fleet with this document; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Simulate the failure of this node.
    #[arg(long, value_name = "NODE", num_args = 1.., add = Names::Nodes)]
    kill: Vec<String>,

    /// Simulate a fleet with this node; the default role is realserver. Without this option, the fleet's own nodes are used.
    #[arg(long, value_name = "NAME=ADDRESS[,ROLE]", requires = "file")]
    node: Vec<NodeSpec>,
}

/// A simulated node, from `--node NAME=ADDRESS[,ROLE]` or from the fleet's status.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeSpec {
    name: String,
    addresses: Vec<IpAddr>,
    roles: BTreeSet<Role>,
}

impl FromStr for NodeSpec {
    type Err = String;

    fn from_str(argument: &str) -> Result<Self, Self::Err> {
        let syntax_error = || {
            format!(
                "invalid `{argument}`: expected NAME=ADDRESS[,ROLE], such as lvs-1=192.168.3.101,director"
            )
        };
        let (name, rest) = argument.split_once('=').ok_or_else(syntax_error)?;
        let mut words = rest.split(',');
        let address =
            words.next().and_then(|address| address.parse().ok()).ok_or_else(syntax_error)?;
        let roles =
            words.map(parse_role).collect::<Option<BTreeSet<Role>>>().ok_or_else(syntax_error)?;
        if !text::is_name(name) {
            return Err(syntax_error());
        }
        let roles = if roles.is_empty() { [Role::RealServer].into() } else { roles };
        Ok(Self { name: name.to_owned(), addresses: vec![address], roles })
    }
}

fn parse_role(name: &str) -> Option<Role> {
    match name {
        "director" => Some(Role::Director),
        "realserver" => Some(Role::RealServer),
        _ => None,
    }
}

impl NodeSpec {
    /// Converts the node to a join candidate. The ports are placeholders that the simulation ignores.
    fn into_candidate(self) -> Option<Candidate> {
        let Self { name, addresses, roles } = self;
        let address = SocketAddr::new(*addresses.first()?, 7400);
        Some(Candidate { name, roles, addresses, grpc: address, lease: address })
    }
}

impl Simulate {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let result = match &self.file {
            Some(file) => simulate_document(options, file, self.node, self.kill).await?,
            None => simulate_live_fleet(&options.client()?, self.kill).await?,
        };
        let table = || simulation::render_simulation(&result);
        format_output(options.format(), &simulation::json(&result), table).map(Outcome::success)
    }
}

pub(crate) async fn simulate_live_fleet(
    client: &Client,
    kill: Vec<String>,
) -> Result<v1::Simulation, Failure> {
    let failures = v1::NodeFailures { nodes: kill };
    let request = v1::PlanRequest { simulate: Some(failures), ..Default::default() };
    let response = client.call(request, ControlClient::plan).await?;
    Ok(response.simulation.unwrap_or_default())
}

async fn simulate_document(
    options: &Options,
    file: &Path,
    nodes: Vec<NodeSpec>,
    kill: Vec<String>,
) -> Result<v1::Simulation, Failure> {
    let document = manifest::read(file)?.for_new_fleet();
    let nodes = if nodes.is_empty() { fetch_fleet_nodes(options).await? } else { nodes };
    let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
    let known: BTreeSet<&String> = names.iter().collect();
    if known.len() < names.len() {
        return Err(Failure::usage("two nodes have the same name"));
    }
    if let Some(unknown) = kill.iter().find(|name| !known.contains(name)) {
        return Err(Failure::new(Exit::NotFound, format!("node `{unknown}` not found"))
            .with_hint(format!("available nodes: {}", names.join(", "))));
    }
    let dead: BTreeSet<String> = kill.into_iter().collect();
    let mut candidates = nodes.into_iter().filter_map(NodeSpec::into_candidate);
    let first = candidates.next().ok_or_else(|| Failure::usage("the fleet has no nodes"))?;
    Ok(simulate(document, first, candidates.collect(), &dead).into())
}

async fn fetch_fleet_nodes(options: &Options) -> Result<Vec<NodeSpec>, Failure> {
    let status = options.client()?.fetch_status().await.map_err(|failure| match failure.hint {
        Some(_) => failure,
        None => failure.with_hint("define the nodes with --node to simulate without an agent"),
    })?;
    let to_spec = |node: v1::NodeStatus| NodeSpec {
        name: node.name,
        addresses: node.addresses.iter().filter_map(|address| address.parse().ok()).collect(),
        roles: node.roles.iter().filter_map(|name| parse_role(name)).collect(),
    };
    Ok(status.nodes.into_iter().map(to_spec).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_argument_parses_name_address_and_roles() {
        let role_count =
            |argument: &str| argument.parse::<NodeSpec>().map(|machine| machine.roles.len());
        assert_eq!(role_count("rs-1=192.0.2.3"), Ok(1));
        assert_eq!(role_count("lvs-1=fd00::1,director,realserver"), Ok(2));
        for invalid in ["rs-1", "rs-1=web", "=192.0.2.3", "RS=192.0.2.3", "rs-1=192.0.2.3,boss"] {
            assert!(role_count(invalid).is_err(), "{invalid}");
        }
    }
}
