//! Ends the trial of a VIP group for `lvsctl vip take`.

use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_core::document::trials::linked_groups;
use lvsmesh_core::model::Coexist;
use lvsmesh_proto::v1;
use tokio::time::Instant;

use super::submit_document;
use crate::client::Client;
use crate::command::changes::get::DesiredState;
use crate::command::poll_delay::PollDelay;
use crate::error::Failure;

/// Maximum wait for the real servers' agents. The checks that follow decide whether enough of them are ready.
const READINESS_TIMEOUT: Duration = Duration::from_secs(30);

/// A committed revision that has ended trials.
pub(super) struct EndedTrial {
    revision: u64,
    groups: BTreeSet<String>,
    /// The real servers that got traffic in the preview.
    expected_servers: BTreeSet<(String, String)>,
}

impl EndedTrial {
    /// Ends the trial of `group` and of the groups that are linked with it. They all yield until they are taken.
    pub(super) async fn submit(
        client: &Client,
        desired: &DesiredState,
        group: &str,
    ) -> Result<Self, Failure> {
        let groups = linked_groups(&desired.document, group);
        let expected_servers = serving_real_servers(&client.fetch_status().await?, &groups);
        let mut document = desired.document.clone();
        for vip in document.vips.iter_mut().filter(|vip| groups.contains(&vip.name)) {
            vip.trial = false;
            vip.vrrp.coexist = Coexist::Yield;
        }
        let message = format!("end the trial for lvsctl vip take {group}");
        let revision = submit_document(client, desired, &document, message).await?.revision;
        Ok(Self { revision, groups, expected_servers })
    }

    /// Waits until the reachable nodes have applied the revision, and the real servers of the preview are ready.
    pub(super) async fn wait_for_real_servers(&self, client: &Client) -> Result<(), Failure> {
        let deadline = Instant::now() + READINESS_TIMEOUT;
        let mut delay = PollDelay::default();
        loop {
            let status = client.fetch_status().await?;
            let mut nodes = status.nodes.iter().filter(|node| node.reachable);
            let is_ready = nodes.all(|node| node.revision >= self.revision && node.converged)
                && serving_real_servers(&status, &self.groups).is_superset(&self.expected_servers);
            if is_ready || Instant::now() >= deadline {
                return Ok(());
            }
            delay.sleep().await;
        }
    }

    pub(super) fn describe(&self) -> String {
        let groups = Vec::from_iter(self.groups.iter().map(String::as_str)).join(", ");
        format!("revision {} has ended the trial of {groups}", self.revision)
    }
}

/// Returns the service name and address of each real server that is in the table for one of `groups`.
fn serving_real_servers(
    status: &v1::StatusResponse,
    groups: &BTreeSet<String>,
) -> BTreeSet<(String, String)> {
    let mut servers = BTreeSet::new();
    for service in status.services.iter().filter(|service| groups.contains(&service.vip)) {
        let serving = service.real_servers.iter().filter(|server| server.serving);
        servers.extend(serving.map(|server| (service.name.clone(), server.address.clone())));
    }
    servers
}
