//! Real servers that a change takes away leave when their connections have ended.
//!
//! First comes a revision in which they are still there with weight 0, then the wait, then the change itself. The first revision is on trial: if the second never
//! comes, because this program or its link is gone, the fleet takes the first one back, and nothing stays half done.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_planner::service_keys;
use lvsmesh_core::model::{Document, PoolSource, RealServer, text, tiers};
use lvsmesh_proto::v1::IpvsService;
use tokio::time::sleep;

use super::apply_request::{Change, ChangeOptions};
use crate::client::Client;
use crate::command::drain::wait::{counted, settle};
use crate::command::get::desired;
use crate::error::Failure;
use crate::output::tell;

/// In this time a weight of 0 reaches every kernel, and the last new connections are counted there.
const SETTLE: Duration = Duration::from_secs(2);

/// The fleet waits so much longer for the change itself, which may have to look for a new leader.
const MARGIN: Duration = Duration::from_secs(60);

/// The longest that a fleet waits for anything.
const LONGEST: Duration = Duration::from_secs(7 * 24 * 3600);

/// Real servers on their way out.
#[derive(Debug, PartialEq)]
struct Departure {
    /// The new document, in which they still are, with weight 0.
    document: Document,
    groups: Vec<Group>,
}

/// Those of one pool.
#[derive(Debug, PartialEq)]
struct Group {
    pool: String,
    real_servers: Vec<String>,
    /// Whose connections count.
    services: Vec<IpvsService>,
}

/// Gives real servers that the change takes out of their pools no new connections, and waits until the open ones have ended, for `patience` at the longest.
/// Returns the revision that the change is for then; `None` if it takes none away.
pub(super) async fn see_off(
    client: &Client,
    change: &Change,
    patience: Duration,
) -> Result<Option<u64>, Failure> {
    let before = desired(client).await?;
    let expected = change.expected.is_none_or(|expected| expected == before.revision);
    // A change for another revision is refused as a whole.
    let Some(Departure { document, groups }) =
        departure(&before.document, &change.document).filter(|_| expected)
    else {
        return Ok(None);
    };
    let count: usize = groups.iter().map(|group| group.real_servers.len()).sum();
    let message = match count {
        1 => "draining 1 real server before its removal".to_owned(),
        count => format!("draining {count} real servers before their removal"),
    };
    // Whoever empties a pool means it, and a fleet takes back at once what leaves a service without real servers.
    // With --confirm-within both revisions are one trial, and are rolled back together.
    let on_trial = change.consent.confirm_within.is_some() || serves(&change.document, &groups);
    let confirm_within = on_trial.then(|| (patience + MARGIN).min(LONGEST));
    let consent =
        ChangeOptions { message: message.clone(), confirm_within, ..ChangeOptions::default() };
    let first = Change { document, expected: Some(before.revision), consent };
    let (answer, _) = first.send(client).await?;
    tell(&format!(
        "revision {}: {message}, for up to {}",
        answer.revision,
        text::duration(patience)
    ));
    let began = Instant::now();
    sleep(SETTLE.min(patience)).await;
    for Group { real_servers, services, .. } in groups {
        let patience = patience.saturating_sub(began.elapsed());
        match settle(client, &real_servers, &services, patience).await {
            Ok(None) => {}
            Ok(Some(left)) => {
                tell(&format!("drain timeout reached; remaining: {}", counted(&left)));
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
    Ok(Some(answer.revision))
}

/// `None` if no pool that stays loses a real server.
fn departure(before: &Document, after: &Document) -> Option<Departure> {
    let old: BTreeMap<&str, &[RealServer]> = before
        .pools
        .iter()
        .filter_map(|pool| match &pool.source {
            PoolSource::Listed(listed) => Some((pool.name.as_str(), listed.as_slice())),
            PoolSource::Discovery(_) => None,
        })
        .collect();
    let (mut document, mut groups) = (after.clone(), Vec::new());
    for pool in &mut document.pools {
        let PoolSource::Listed(listed) = &mut pool.source else { continue };
        let stay: Vec<SocketAddr> = listed.iter().map(RealServer::socket_addr).collect();
        let old = old.get(pool.name.as_str()).copied().unwrap_or_default();
        let leave: Vec<RealServer> = old
            .iter()
            .filter(|server| !stay.contains(&server.socket_addr()))
            .map(|server| RealServer { weight: 0, ..*server })
            .collect();
        let services = services(after, &pool.name);
        if !leave.is_empty() && !services.is_empty() {
            let real_servers = leave.iter().map(|server| server.socket_addr().to_string());
            let (pool, real_servers) = (pool.name.clone(), real_servers.collect());
            groups.push(Group { pool, real_servers, services });
            listed.extend(leave);
        }
    }
    (!groups.is_empty()).then_some(Departure { document, groups })
}

/// Whether each of these pools keeps a real server that gets traffic.
fn serves(document: &Document, groups: &[Group]) -> bool {
    let gets_traffic = |name: &str| match document.pool(name).map(|pool| &pool.source) {
        Some(PoolSource::Listed(listed)) => listed.iter().any(|server| server.weight > 0),
        Some(PoolSource::Discovery(_)) | None => false,
    };
    groups.iter().all(|group| gets_traffic(&group.pool))
}

/// What directors' tables have of the services that this pool serves, or stands in for another one.
fn services(document: &Document, pool: &str) -> Vec<IpvsService> {
    let uses = |name: &str| {
        let first = document.pool(name);
        first.is_some_and(|first| tiers(first, |it| document.pool(it)).any(|it| it.name == pool))
    };
    let services = document.services.iter().filter(|service| uses(&service.pool));
    let keys =
        services.filter_map(|service| Some(service_keys(service, document.vip(&service.vip)?)));
    keys.flatten().map(|key| IpvsService::from(&key)).collect()
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Pool, Service, Vip};

    use super::*;

    #[test]
    fn who_leaves_stays_with_weight_0_until_nobody_of_its_services_is_there() {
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
        let departure = departure(&before, &after).unwrap();
        let [Group { real_servers, services, .. }] = departure.groups.as_slice() else {
            panic!("{:?}", departure.groups)
        };
        assert_eq!(real_servers, &["192.0.2.1:80", "192.0.2.2:80"]);
        assert_eq!((services.len(), services[0].port), (1, 80));
        let PoolSource::Listed(listed) = &departure.document.pools[0].source else { panic!() };
        let weights: Vec<u32> = listed.iter().map(|server| server.weight).collect();
        assert_eq!(weights, [5, 5, 0, 0]);
        assert_eq!(departure.document.pools[1], after.pools[1], "no connection goes there");
        assert!(serves(&after, &departure.groups));
        assert!(!serves(&document(&[]), &departure.groups), "the pool was emptied on purpose");

        assert_eq!(super::departure(&after, &after), None);
        let gone = Document { pools: vec![], services: vec![], ..after.clone() };
        assert_eq!(super::departure(&after, &gone), None, "its services are gone, too");
    }
}
