//! Reads the fleet's status, the document and this node's IPVS table, and derives the SNMP tables.

use std::net::SocketAddr;

use lvsmesh_core::model::Document;
use lvsmesh_interop::snmp::{Indexes, Mib, Sample};
use lvsmesh_proto::internal::status::RaftRole;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::{own_node, version};
use crate::client::Client;
use crate::command::changes::get::fetch_revision;
use crate::command::inspect::ipvs::merge_director_tables::services_without_copies;
use crate::error::{Exit, Failure};
use crate::options::Options;

pub(super) struct Sampler<'a> {
    options: &'a Options,
    /// Dropped after a failure, so that a renewed login is read.
    client: Option<Client>,
    /// `None` until the first status shows which node this machine is.
    node: Option<String>,
    /// The document, with the revision in the status for which it was fetched.
    document: Option<(u64, Document)>,
    indexes: Indexes,
}

impl<'a> Sampler<'a> {
    pub(super) fn new(options: &'a Options, node: Option<String>) -> Self {
        Self { options, client: None, node, document: None, indexes: Indexes::default() }
    }

    pub(super) async fn sample(&mut self) -> Result<Mib, Failure> {
        let client = match self.client.take() {
            Some(client) => client,
            None => self.options.client()?.watching(),
        };
        // The local agent knows this node's state also in a split.
        client.prefer_endpoint(|endpoint| {
            endpoint.parse::<SocketAddr>().is_ok_and(|it| own_node::is_local(it.ip()))
        });
        let status =
            client.call_fresh(v1::StatusRequest::default(), ControlClient::status, |status| {
                self.own_status(status).is_err()
            });
        let status = status.await?;
        let node = self.own_status(&status)?;
        self.node = Some(node.name.clone());
        let (_, document) = match &mut self.document {
            Some(cached) if cached.0 == status.revision => cached,
            outdated => {
                let fetched = fetch_revision(&client, status.revision).await?;
                outdated.insert((status.revision, fetched.document))
            }
        };
        let ipvs = match document.services.as_slice() {
            [] => None,
            // A failure is ignored, because the states are valid without the counters.
            _ => client
                .fetch_ipvs_table(node.name.clone())
                .await
                .ok()
                .map(|it| services_without_copies(&it)),
        };
        self.client = Some(client);
        let sample = Sample { node, document, status: &status, ipvs: ipvs.as_deref() };
        Ok(Mib::new(version(), &sample, &mut self.indexes))
    }

    /// Returns this machine's entry, if its agent has reported it.
    fn own_status<'s>(
        &self,
        status: &'s v1::StatusResponse,
    ) -> Result<&'s v1::NodeStatus, Failure> {
        let name = match &self.node {
            Some(name) => name.clone(),
            None => own_node::find(&status.nodes, own_node::is_local)?,
        };
        let is_member =
            |it: &&v1::NodeStatus| !it.raft_role().is_some_and(RaftRole::is_former_member);
        match status.nodes.iter().filter(is_member).find(|it| it.name == name) {
            Some(node) if node.reachable => Ok(node),
            Some(_) => Err(Failure::failed(format!("the agent of {name} is unreachable"))),
            None => Err(Failure::new(Exit::NotFound, format!("{name} is not a fleet member"))),
        }
    }
}
