//! `lvsctl simulate`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use lvsmesh_core::change_preview::simulate;
use lvsmesh_core::command::Candidate;
use lvsmesh_core::model::{Role, text};
use lvsmesh_proto::v1;

use crate::client::Repeat;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Done, present};
use crate::render::simulation;

const EXAMPLES: &str = "\
Examples:
  lvsctl simulate -f lvs.yaml --kill lvs-1
  lvsctl simulate -f lvs.yaml --node lvs-1=192.168.3.101,director --node lvs-2=192.168.3.102,director
      --node rs-1=192.168.3.3 --kill rs-1                             without any agent";

/// Simulate node failures: show the holder and the real servers that would get traffic.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Simulate {
    /// The document; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,

    /// Simulate the failure of this node.
    #[arg(long, value_name = "NODE", num_args = 1.., add = Names::Nodes)]
    kill: Vec<String>,

    /// Simulate a fleet with this node; the default role is realserver. Without this option, the fleet's own nodes are used.
    #[arg(long, value_name = "NAME=ADDRESS[,ROLE]")]
    node: Vec<Machine>,
}

/// A node as people name it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Machine {
    name: String,
    addresses: Vec<IpAddr>,
    roles: BTreeSet<Role>,
}

impl FromStr for Machine {
    type Err = String;

    fn from_str(given: &str) -> Result<Self, Self::Err> {
        let wrong = || {
            format!(
                "invalid `{given}`: expected NAME=ADDRESS[,ROLE], such as lvs-1=192.168.3.101,director"
            )
        };
        let (name, rest) = given.split_once('=').ok_or_else(wrong)?;
        let mut words = rest.split(',');
        let address = words.next().and_then(|address| address.parse().ok()).ok_or_else(wrong)?;
        let roles = words.map(role).collect::<Option<BTreeSet<Role>>>().ok_or_else(wrong)?;
        if !text::is_name(name) {
            return Err(wrong());
        }
        let roles = if roles.is_empty() { [Role::RealServer].into() } else { roles };
        Ok(Self { name: name.to_owned(), addresses: vec![address], roles })
    }
}

fn role(word: &str) -> Option<Role> {
    match word {
        "director" => Some(Role::Director),
        "realserver" => Some(Role::RealServer),
        _ => None,
    }
}

impl Machine {
    /// Its ports make no difference.
    fn candidate(self) -> Option<Candidate> {
        let Self { name, addresses, roles } = self;
        let at = SocketAddr::new(*addresses.first()?, 7400);
        Some(Candidate { name, roles, addresses, grpc: at, lease: at })
    }
}

impl Simulate {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let document = manifest::read(&self.file)?;
        let machines = if self.node.is_empty() { members(options).await? } else { self.node };
        let names: Vec<String> = machines.iter().map(|machine| machine.name.clone()).collect();
        let known: BTreeSet<&String> = names.iter().collect();
        if known.len() < names.len() {
            return Err(Failure::usage("two nodes have the same name"));
        }
        if let Some(unknown) = self.kill.iter().find(|name| !known.contains(name)) {
            return Err(Failure::new(Exit::NotFound, format!("node `{unknown}` not found"))
                .hint(format!("available nodes: {}", names.join(", "))));
        }
        let dead: BTreeSet<String> = self.kill.into_iter().collect();
        let mut candidates = machines.into_iter().filter_map(Machine::candidate);
        let first = candidates.next().ok_or_else(|| Failure::usage("the fleet has no nodes"))?;
        let made = simulate(document, first, candidates.collect(), &dead);
        let table = || simulation::table(&made);
        present(options.format(), &simulation::json(&made), table).map(Done::printed)
    }
}

/// The fleet's own nodes.
async fn members(options: &Options) -> Result<Vec<Machine>, Failure> {
    let request = v1::StatusRequest::default();
    let answer = options
        .client()?
        .call(Repeat::Freely, request, async |control, request| control.status(request).await)
        .await
        .map_err(|failure| match failure.hint {
            Some(_) => failure,
            None => failure.hint("define the nodes with --node to simulate without an agent"),
        })?;
    let machine = |node: v1::NodeStatus| Machine {
        name: node.name,
        addresses: node.addresses.iter().filter_map(|address| address.parse().ok()).collect(),
        roles: node.roles.iter().filter_map(|word| role(word)).collect(),
    };
    Ok(answer.nodes.into_iter().map(machine).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_a_name_an_address_and_roles() {
        let read = |given: &str| given.parse::<Machine>().map(|machine| machine.roles.len());
        assert_eq!(read("rs-1=192.0.2.3"), Ok(1));
        assert_eq!(read("lvs-1=fd00::1,director,realserver"), Ok(2));
        for wrong in ["rs-1", "rs-1=web", "=192.0.2.3", "RS=192.0.2.3", "rs-1=192.0.2.3,boss"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
