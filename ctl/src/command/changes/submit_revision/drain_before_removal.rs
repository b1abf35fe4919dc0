//! `--drain`: drains real servers before a change removes them.
//!
//! A first revision keeps the real servers with weight 0. After their connections have ended, a second revision makes
//! the change itself. The first revision awaits confirmation, so the fleet rolls it back if lvsctl exits or loses its
//! connection before the second.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{Document, PoolSource, RealServer, text, tiers};
use lvsmesh_proto::v1::{ApplyResponse, IpvsService, Trial};
use tokio::time::sleep;

use super::apply_request::{ChangeOptions, ChangeRequest};
use super::own_edit::OwnEdit;
use super::wait::superseded_error;
use crate::client::Client;
use crate::command::changes::conflict_backoff::ConflictBackoff;
use crate::command::changes::get::fetch_revision_to_change;
use crate::command::operations::drain::wait::{format_connections, wait_until_drained};
use crate::error::{Exit, Failure};
use crate::output::print_stderr;

/// Time for weight 0 to reach every kernel, and for the last new connections to be counted there.
const DRAIN_PROPAGATION_DELAY: Duration = Duration::from_secs(2);

/// Time added to the drain revision's confirmation window, because the removal may have to wait for a new leader.
const CONFIRM_MARGIN: Duration = Duration::from_secs(60);

/// Interval at which the removal checks whether another change still awaits confirmation.
const PENDING_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum confirmation window that a fleet accepts.
const MAX_CONFIRM_WITHIN: Duration = Duration::from_secs(7 * 24 * 3600);

const CONFIRM_WITHIN_SUFFIX: &str = ", with --confirm-within";

/// The real servers to drain, and the intermediate document that drains them.
#[derive(Debug, PartialEq)]
struct DrainPlan {
    /// The new document, with the removed real servers kept at weight 0.
    draining_document: Document,
    pools: Vec<PoolDrain>,
}

/// The real servers to drain in one pool.
#[derive(Debug, PartialEq)]
struct PoolDrain {
    pool: String,
    real_servers: Vec<String>,
    /// The services whose connections are counted.
    services: Vec<IpvsService>,
}

/// Drains the real servers that `change` removes, and waits up to `timeout` for their connections to end. Returns
/// `None` if there is nothing to drain.
pub(super) async fn drain_removed_real_servers(
    client: &Client,
    change: &ChangeRequest,
    timeout: Duration,
) -> Result<Option<Drained>, Failure> {
    let before = change.fetch_leaders_revision(client).await?;
    let is_current =
        change.expected_revision.is_none_or(|is_current| is_current == before.revision);
    // Skip the drain if the change is based on another revision, because the change will be rejected.
    let Some(DrainPlan { draining_document, pools }) =
        plan_drain(&before.document, &change.document).filter(|_| is_current)
    else {
        return Ok(None);
    };
    let count: usize = pools.iter().map(|pool| pool.real_servers.len()).sum();
    let message = drain_message(count, change.change_options.confirm_within.is_some());
    // Do not require confirmation if a pool is emptied on purpose, because the fleet would roll back at once when a
    // service has no real servers. With --confirm-within, both revisions await confirmation and are rolled back
    // together.
    let needs_confirmation = change.change_options.confirm_within.is_some()
        || all_pools_keep_serving(&change.document, &pools);
    let confirm_within =
        needs_confirmation.then(|| (timeout + CONFIRM_MARGIN).min(MAX_CONFIRM_WITHIN));
    let change_options = ChangeOptions {
        message: message.clone(),
        confirm_within,
        file: change.change_options.file,
        ..ChangeOptions::default()
    };
    let drain_change = ChangeRequest {
        document: draining_document,
        expected_revision: Some(before.revision),
        change_options,
    };
    let (response, _) = drain_change.send(client).await?;
    print_stderr(&format!(
        "revision {}: {message}, for up to {}",
        response.revision,
        text::duration(timeout)
    ));
    let started_at = Instant::now();
    sleep(DRAIN_PROPAGATION_DELAY.min(timeout)).await;
    for PoolDrain { real_servers, services, .. } in &pools {
        let timeout = timeout.saturating_sub(started_at.elapsed());
        match wait_until_drained(client, real_servers, services, timeout).await {
            Ok(None) => {}
            Ok(Some(remaining)) => {
                print_stderr(&format!(
                    "drain timeout reached; remaining: {}",
                    format_connections(&remaining)
                ));
            }
            Err(failure) => {
                let hint = match confirm_within {
                    Some(_) => {
                        "the real servers keep weight 0 until the change is rolled back; run the same command to continue"
                    }
                    None => "the real servers have weight 0 now; run the same command to continue",
                };
                return Err(Failure { hint: Some(hint.to_owned()), ..failure });
            }
        }
    }
    Ok(Some(Drained { revision: response.revision, pools }))
}

/// A finished drain.
pub(super) struct Drained {
    /// The intermediate revision.
    pub(super) revision: u64,
    pools: Vec<PoolDrain>,
}

impl Drained {
    /// Removes the drained servers from the newest revision, unless that has undone `edit`. Waits while a newer
    /// change awaits confirmation, because the removal would confirm it.
    pub(super) async fn complete_edit(
        &self,
        client: &Client,
        edit: &OwnEdit<'_>,
        change_options: &ChangeOptions,
    ) -> Result<(ApplyResponse, Option<Trial>), Failure> {
        let mut backoff = ConflictBackoff::new(CONFIRM_MARGIN);
        let mut awaited_revision = None;
        loop {
            let latest = fetch_revision_to_change(client).await?;
            let document = self.remove_from(latest.document);
            if !edit.stands_in(&document) {
                return Err(superseded_error(client, self.revision, latest.revision).await);
            }
            let change = ChangeRequest {
                document,
                expected_revision: Some(latest.revision),
                change_options: change_options.clone(),
            };
            let result = match self.would_confirm_newer_change(client, &change).await {
                Ok(false) => change.send(client).await,
                Ok(true) => {
                    if awaited_revision.replace(latest.revision) != Some(latest.revision) {
                        print_stderr(&format!(
                            "the removal waits until revision {} is confirmed or rolled back",
                            latest.revision
                        ));
                    }
                    sleep(PENDING_POLL_INTERVAL).await;
                    backoff = ConflictBackoff::new(CONFIRM_MARGIN);
                    continue;
                }
                Err(failure) => Err(failure),
            };
            match result {
                Err(failure) if failure.exit_code == Exit::Conflict => {
                    sleep(backoff.next_delay().ok_or(failure)?).await;
                }
                result => return result,
            }
        }
    }

    /// Asks the leader with a dry run. A change becomes pending only with a new revision, so a negative answer holds
    /// for as long as the expected revision of `change` does.
    async fn would_confirm_newer_change(
        &self,
        client: &Client,
        change: &ChangeRequest,
    ) -> Result<bool, Failure> {
        if change.expected_revision == Some(self.revision) {
            return Ok(false);
        }
        let mut preview = change.clone();
        preview.change_options.dry_run = true;
        let (response, _) = preview.send(client).await?;
        Ok(response.confirms > self.revision)
    }

    /// Keeps a server whose weight somebody has restored.
    fn remove_from(&self, mut document: Document) -> Document {
        for PoolDrain { pool, real_servers, .. } in &self.pools {
            let source =
                document.pools.iter_mut().find(|it| it.name == *pool).map(|it| &mut it.source);
            let Some(PoolSource::Listed(listed)) = source else { continue };
            let drained: BTreeSet<&String> = real_servers.iter().collect();
            listed.retain(|it| it.weight > 0 || !drained.contains(&it.socket_addr().to_string()));
        }
        document
    }
}

fn drain_message(real_server_count: usize, has_confirm_within: bool) -> String {
    let suffix = if has_confirm_within { CONFIRM_WITHIN_SUFFIX } else { "" };
    match real_server_count {
        1 => format!("draining 1 real server before its removal{suffix}"),
        count => format!("draining {count} real servers before their removal{suffix}"),
    }
}

/// Whether a revision with this history message is the intermediate step of a change with `--drain`.
pub(crate) fn is_drain_revision(message: &str) -> bool {
    is_pending_only_for_its_drain(message.trim_end_matches(CONFIRM_WITHIN_SUFFIX))
}

/// Like [`is_drain_revision`], unless the change has `--confirm-within`. Nobody needs consent to confirm such a revision.
pub(super) fn is_pending_only_for_its_drain(message: &str) -> bool {
    let count = message.split(' ').nth(1).and_then(|word| word.parse().ok());
    count.is_some_and(|count| message == drain_message(count, false))
}

/// Plans the drain. Returns `None` if no pool that remains in use loses a real server.
fn plan_drain(before: &Document, after: &Document) -> Option<DrainPlan> {
    let old: BTreeMap<&str, &[RealServer]> = before
        .pools
        .iter()
        .filter_map(|pool| match &pool.source {
            PoolSource::Listed(listed) => Some((pool.name.as_str(), listed.as_slice())),
            PoolSource::Discovery(_) => None,
        })
        .collect();
    let (mut draining_document, mut pools) = (after.clone(), Vec::new());
    for pool in &mut draining_document.pools {
        let PoolSource::Listed(listed) = &mut pool.source else { continue };
        let kept: Vec<SocketAddr> = listed.iter().map(RealServer::socket_addr).collect();
        let old = old.get(pool.name.as_str()).copied().unwrap_or_default();
        let removed: Vec<RealServer> = old
            .iter()
            .filter(|server| !kept.contains(&server.socket_addr()))
            .map(|server| RealServer { weight: 0, ..*server })
            .collect();
        let services = ipvs_services_of_pool(after, &pool.name);
        if !removed.is_empty() && !services.is_empty() {
            let real_servers = removed.iter().map(|server| server.socket_addr().to_string());
            let (pool, real_servers) = (pool.name.clone(), real_servers.collect());
            pools.push(PoolDrain { pool, real_servers, services });
            listed.extend(removed);
        }
    }
    (!pools.is_empty()).then_some(DrainPlan { draining_document, pools })
}

/// Whether each of `pools` still lists a real server with a non-zero weight in `document`.
fn all_pools_keep_serving(document: &Document, pools: &[PoolDrain]) -> bool {
    let gets_traffic = |name: &str| match document.pool(name).map(|pool| &pool.source) {
        Some(PoolSource::Listed(listed)) => listed.iter().any(|server| server.weight > 0),
        Some(PoolSource::Discovery(_)) | None => false,
    };
    pools.iter().all(|pool_drain| gets_traffic(&pool_drain.pool))
}

/// Returns the IPVS services that use `pool`, directly or as a sorry pool.
fn ipvs_services_of_pool(document: &Document, pool: &str) -> Vec<IpvsService> {
    let uses_pool = |name: &str| {
        let first = document.pool(name);
        first.is_some_and(|first| tiers(first, |it| document.pool(it)).any(|it| it.name == pool))
    };
    let services = document.services.iter().filter(|service| uses_pool(&service.pool));
    let keys =
        services.filter_map(|service| Some(service_keys(service, document.vip(&service.vip)?)));
    keys.flatten().map(|key| IpvsService::from(&key)).collect()
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Pool, Service, Vip};

    use super::*;

    #[test]
    fn drain_plan_keeps_removed_real_servers_at_weight_0() {
        let real = |last| RealServer::new([192, 0, 2, last].into(), 80, 5);
        let document = |web: &[u8]| Document {
            vips: vec![Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()])],
            pools: vec![
                Pool::new("web", web.iter().copied().map(real).collect()),
                Pool::new("unused", web.iter().copied().map(real).collect()),
            ],
            services: vec![Service::new("web", "web", 80, "web")],
            ..Document::default()
        };
        let (before, after) = (document(&[1, 2, 3]), document(&[3, 4]));
        let plan = plan_drain(&before, &after).unwrap();
        let [PoolDrain { real_servers, services, .. }] = plan.pools.as_slice() else {
            panic!("{:?}", plan.pools)
        };
        assert_eq!(real_servers, &["192.0.2.1:80", "192.0.2.2:80"]);
        assert_eq!((services.len(), services[0].port), (1, 80));
        let PoolSource::Listed(listed) = &plan.draining_document.pools[0].source else { panic!() };
        let weights: Vec<u32> = listed.iter().map(|server| server.weight).collect();
        assert_eq!(weights, [5, 5, 0, 0]);
        assert_eq!(plan.draining_document.pools[1], after.pools[1], "no connection goes there");
        assert!(all_pools_keep_serving(&after, &plan.pools));
        assert!(
            !all_pools_keep_serving(&document(&[]), &plan.pools),
            "the pool was emptied on purpose"
        );

        let drained = Drained { revision: 2, pools: plan.pools };
        assert_eq!(drained.remove_from(plan.draining_document), after);
        assert_eq!(drained.remove_from(before.clone()), before, "the weights were restored");

        assert_eq!(plan_drain(&after, &after), None);
        let gone = Document { pools: vec![], services: vec![], ..after.clone() };
        assert_eq!(plan_drain(&after, &gone), None, "its services are gone, too");
    }
}
