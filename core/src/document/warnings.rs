//! Warnings about valid documents that may not behave as their authors expect.

use std::collections::BTreeSet;
use std::time::Duration;

use super::draft::SILENT_UDP_TIMEOUT;
use super::failover_sets;
use super::service::loopback;
use crate::model::text::summarize;
use crate::model::{
    Attach, Discovery, Document, Failback, Forwarding, NoQuorum, Pool, PoolSource, Registry,
    Scheduler, Service, text,
};
use crate::model::{PoolIndex, VipIndex};

/// Returns the document's warnings, one per line. Warnings do not make a document invalid.
#[must_use]
pub fn advice(document: &Document) -> Vec<String> {
    let mut lines = [no_quorum_warnings(document), connection_loss_warnings(document)].concat();
    lines.extend(source_nat_warnings(document));
    lines.extend(failback_warning(document));
    lines.extend(addressless_group_warning(document));
    lines.extend(unprobed_group_warning(document));
    lines.extend(failover_sets::warnings::warnings(document));
    lines.extend(truncate_warnings(hash_scheduler_warnings(document)));
    lines.extend(truncate_warnings(connection_count_warnings(document)));
    lines.extend(truncate_warnings(unknown_check_target_warnings(document)));
    lines.extend(truncate_warnings(silent_check_warnings(document)));
    lines.extend(truncate_warnings(consul_name_conflict_warnings(document)));
    lines.extend(truncate_warnings(unreachable_quorum_warnings(document)));
    lines.extend(truncate_warnings(loopback::warnings(document)));
    lines.extend(truncate_warnings(address_family_warnings(document)));
    lines
}

/// Warns about VIPs that can use none of their service's real servers.
fn address_family_warnings(document: &Document) -> impl Iterator<Item = String> {
    let groups = VipIndex::new(document);
    let pools = PoolIndex::new(document);
    document.services.iter().enumerate().filter_map(move |(index, service)| {
        let PoolSource::Listed(pool) = &pools.get(&service.pool)?.source else { return None };
        let has_no_real_server = |vip: &_| !pool.is_empty() && document.real_servers_for_vip(service, pool, *vip).next().is_none();
        let vip = service.served(groups.get(&service.vip)?).find(has_no_real_server)?;
        Some(format!(
            "services[{index}]: {vip} has no real server of its address family, and only tunnels without `sync` \
             mix families"
        ))
    })
}

/// Maximum number of similar warnings to list before summarizing the rest.
const MAX_LISTED: usize = 5;

/// Returns the first [`MAX_LISTED`] warnings, followed by a count of the rest.
pub(super) fn truncate_warnings(mut lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut listed: Vec<_> = lines.by_ref().take(MAX_LISTED).collect();
    match lines.count() {
        0 => {}
        more => listed.push(format!("and {more} more similar warnings")),
    }
    listed
}

/// Returns the warning and the remedy for a fleet of two voters in which `strict` is in force.
#[must_use]
pub fn strict_pair_warning(document: &Document) -> (&'static str, &'static str) {
    let warning = "fleet.no_quorum: two voters lose quorum when one fails, and under `strict` the VIPs then go down \
                   (a clean stop is safe)";
    let remedy = if document.vips.iter().any(|vip| vip.vrrp.priority == 1) {
        "add a third voter, or raise `vrrp.priority` above 1 and run `lvsctl fleet set no_quorum=adaptive`"
    } else if document.fleet.no_quorum == NoQuorum::Adaptive || document.has_unprobed_group() {
        "add a third voter, or run `lvsctl fleet set no_quorum=auto`, which allows two holders if the client network \
         is partitioned, or if adverts for an unprobed VIP group are lost"
    } else {
        "add a third voter, or run `lvsctl fleet set no_quorum=adaptive`, which allows a pair two holders if the \
         client network is partitioned"
    };
    (warning, remedy)
}

/// Returns a warning if the policy does not suit the number of voters, of which `directors` are directors. `in_force`
/// is the document's policy with `adaptive` resolved. Also used for status, because the voters change over time.
#[must_use]
pub fn advice_on_voters(
    document: &Document,
    in_force: NoQuorum,
    voters: usize,
    directors: usize,
) -> Option<String> {
    document.held().next()?;
    if in_force == NoQuorum::Strict && voters == 2 {
        let (warning, remedy) = strict_pair_warning(document);
        return Some(format!("{warning}; {remedy}"));
    }
    match (document.fleet.no_quorum, voters, directors) {
        (NoQuorum::Strict, 3.., 1) => Some(
            "fleet.no_quorum: under `strict` the VIPs go down if both voting real servers stop, although no other \
             director could take them; run `lvsctl fleet set no_quorum=adaptive`"
                .to_owned(),
        ),
        // With more directors, `auto` behaves like `strict`. Named sets rule out `strict`.
        (NoQuorum::Auto, 3.., 2) if document.named_sets().next().is_none() => Some(format!(
            "fleet.no_quorum: {voters} voters keep a quorum when one fails, so `lvsctl fleet set no_quorum=adaptive` \
             would rule out a split brain; the VIPs would then be down while no two of them run and reach each other"
        )),
        _ => None,
    }
}

/// Warns about the risks of a policy that lets a node hold the VIPs without a quorum.
fn no_quorum_warnings(document: &Document) -> Vec<String> {
    let policy = document.fleet.no_quorum;
    // Whether the other policies suit a fleet depends on the voters: see `advice_on_voters`.
    if !matches!(policy, NoQuorum::Sticky | NoQuorum::VrrpFallback)
        || document.held().next().is_none()
    {
        return vec![];
    }
    let without_arbiters = document.held().filter(|vip| vip.arbiters.is_empty());
    let without_arbiters: Vec<_> = without_arbiters.map(|vip| vip.name.as_str()).collect();
    let mut lines = vec![format!(
        "fleet.no_quorum: `{}` allows a split brain if the client network is partitioned; `strict` prevents it",
        policy.name()
    )];
    if !without_arbiters.is_empty() {
        lines.push(format!(
            "vips[].arbiters: {} has no arbiters, so a director without a quorum probes its default gateway, or relies on link state if it has no gateway",
            summarize(&without_arbiters)
        ));
    }
    lines
}

/// Like [`advice`], but omits the warnings about a policy for `no_quorum` or for connections that is already in effect.
#[must_use]
pub fn advice_on_change(before: &Document, document: &Document) -> Vec<String> {
    let policy_unchanged =
        before.fleet.no_quorum == document.fleet.no_quorum && before.held().next().is_some();
    let mut suppressed = connection_loss_warnings(before);
    if policy_unchanged {
        suppressed.extend(no_quorum_warnings(document));
    }
    advice(document).into_iter().filter(|line| !suppressed.contains(line)).collect()
}

fn addressless_group_warning(document: &Document) -> Option<String> {
    let policy = document.fleet.no_quorum;
    let groups: Vec<&str> =
        document.held().filter(|it| it.addresses.is_empty()).map(|it| it.name.as_str()).collect();
    (!groups.is_empty() && matches!(policy, NoQuorum::VrrpFallback | NoQuorum::Auto)).then(|| format!(
        "vips[].addresses: {} has no address to probe, so under `no_quorum: {}` a split runs MASTER twice, \
             once on each side; `strict` with three voters prevents that",
        summarize(&groups), policy.name()
    ))
}

fn unprobed_group_warning(document: &Document) -> Option<String> {
    let policy = document.fleet.no_quorum;
    let unprobed = document.held().filter(|it| !it.probe && !it.addresses.is_empty());
    let groups: Vec<&str> = unprobed.map(|it| it.name.as_str()).collect();
    (!groups.is_empty() && matches!(policy, NoQuorum::VrrpFallback | NoQuorum::Auto)).then(|| {
        format!(
            "vips[].probe: {} is not probed, so under `no_quorum: {}` lost adverts can give it two holders, as with \
             keepalived; make sure that the network delivers the adverts",
            summarize(&groups),
            policy.name()
        )
    })
}

/// Returns the document's warnings ([`advice`]), plus those that matter only once the document is complete.
#[must_use]
pub fn lint(document: &Document) -> Vec<String> {
    let responders =
        document.held().filter(|vip| vip.attach == Attach::Responder && !vip.vrrp.virtual_mac);
    let used: BTreeSet<&String> = document.services.iter().map(|it| &it.vip).collect();
    let unused = responders.filter(|vip| !vip.addresses.is_empty() && !used.contains(&vip.name));
    let unused: Vec<&str> = unused.map(|vip| vip.name.as_str()).collect();
    let mut lines = advice(document);
    lines.extend((!unused.is_empty()).then(|| format!(
        "vips[].attach: no service uses {}; with `responder`, a standby that connects to the VIP reaches \
         itself; for a daemon on the directors, write `attach: address`, or run `lvsctl vip set NAME attach=`",
        summarize(&unused)
    )));
    lines
}

/// Warns about the cost of source NAT, and about its effect on services whose replies bypass the director.
fn source_nat_warnings(document: &Document) -> Vec<String> {
    let names = |predicate: fn(&Service) -> bool| -> Vec<&str> {
        document.services.iter().filter(|it| predicate(it)).map(|it| it.name.as_str()).collect()
    };
    let translated = names(|it| it.source_nat);
    if translated.is_empty() {
        return vec![];
    }
    let mut lines = vec![format!(
        "services[].source_nat: the real servers of {} do not see the clients' addresses, and open connections do \
         not survive a failover",
        summarize(&translated)
    )];
    let one_way = names(|it| it.forwarding != Forwarding::Nat && !it.is_udp());
    if !one_way.is_empty() {
        lines.push(format!(
            "services[].source_nat: directors now track all IPVS connections, so a firewall that accepts only \
             `ct state new` blocks {}; it must accept `ct state untracked` too",
            summarize(&one_way)
        ));
    }
    lines
}

/// Warns if failback has no effect, or does not wait for connection sync.
fn failback_warning(document: &Document) -> Option<String> {
    let fleet = &document.fleet;
    if fleet.failback == Failback::Never {
        return None;
    }
    if document.vips.iter().all(|vip| vip.preference.is_empty()) {
        return Some(format!(
            "fleet.failback: `{}` has no effect, because no VIP group has a `vips[].preference`",
            fleet.failback.name()
        ));
    }
    match (fleet.failback, &fleet.ipvs.sync) {
        (Failback::Delayed(delay), None) if !unkept_services(document).is_empty() => Some(format!(
            "fleet.failback: with `connections: drop`, the preferred director has no IPVS entries for the open connections; the VIPs move back after {} regardless",
            text::duration(delay)
        )),
        (Failback::Immediate, Some(_)) => Some(
            "fleet.failback: `immediate` does not wait until the preferred director has synchronized the open connections; `delayed` does".to_owned(),
        ),
        (Failback::Never | Failback::Delayed(_) | Failback::Immediate, _) => None,
    }
}

/// Warns if a check's `only` names a real server that is not in the pool. Such a typo leaves the intended server
/// unchecked.
fn unknown_check_target_warnings(document: &Document) -> impl Iterator<Item = String> {
    document.pools.iter().enumerate().filter_map(|(index, pool)| {
        let PoolSource::Listed(listed) = &pool.source else { return None };
        let listed: BTreeSet<_> = listed.iter().map(|it| it.socket_addr()).collect();
        let mut targets = pool.checks.iter().flat_map(|check| &check.only);
        let unknown = targets.find(|target| !listed.contains(target))?;
        Some(format!(
            "pools[{index}].check: `only` names {unknown}, which is not a real server of the pool"
        ))
    })
}

/// Warns about a `udp` check that passes before ARP or NDP can report a dead machine.
fn silent_check_warnings(document: &Document) -> impl Iterator<Item = String> {
    const MIN_TIMEOUT: Duration = Duration::from_secs(4);

    document.pools.iter().enumerate().filter_map(|(index, pool)| {
        let check = pool.checks.iter().find(|it| it.passes_on_silence() && it.timeout < MIN_TIMEOUT)?;
        let remedy = match pool.checks.len() {
            1 => format!("`lvsctl pool set {} check.timeout=` sets", pool.name),
            _ => "remove `timeout` to get".to_owned(),
        };
        Some(format!(
            "pools[{index}].check: a `udp` check without `reply` does not notice a dead machine within {}; {remedy} \
             the default of {}",
            text::duration(check.timeout),
            text::duration(SILENT_UDP_TIMEOUT)
        ))
    })
}

/// Warns about routed services that depend on connection counts, which differ between directors.
fn connection_count_warnings(document: &Document) -> impl Iterator<Item = String> {
    let groups = VipIndex::new(document);
    let services = document.services.iter().enumerate();
    let routed = services.filter(move |(_, it)| groups.routed_group(it).is_some());
    let pools = PoolIndex::new(document);
    routed.filter_map(move |(index, service)| {
        let has_threshold = |pool: &Pool| matches!(&pool.source, PoolSource::Listed(servers) if servers.iter().any(|it| it.upper_threshold > 0));
        let setting = if pools.tiers(service).any(has_threshold) {
            "upper_threshold"
        } else if [Scheduler::Lc, Scheduler::Wlc, Scheduler::Sed, Scheduler::Nq, Scheduler::Ovf].contains(&service.scheduler) {
            service.scheduler.name()
        } else {
            return None;
        };
        Some(format!("services[{index}]: `{setting}` uses connection counts, and each director of the routed VIP group `{}` has its own; directors may disagree on a connection's real server", service.vip))
    })
}

/// Warns about hash schedulers that refuse clients or starve real servers.
fn hash_scheduler_warnings(document: &Document) -> impl Iterator<Item = String> {
    let pools = PoolIndex::new(document);
    document.services.iter().enumerate().filter_map(move |(index, service)| {
        let name = &service.name;
        if service.scheduler == Scheduler::Dh {
            return Some(format!("services[{index}].scheduler: {}", dh_zero_weight_warning(name)));
        }
        let pool = pools.get(&service.pool).filter(|_| service.scheduler == Scheduler::Sh)?;
        let PoolSource::Listed(listed) = &pool.source else { return None };
        let needed: u64 = listed.iter().map(|it| u64::from(it.weight)).sum();
        (needed > 256).then(|| format!("services[{index}].scheduler: the weights of `{name}` need {needed} hash slots but sh has 256, so some real servers get too few clients or none; use smaller weights"))
    })
}

/// Returns the warning for a real server of weight 0 under `dh`, which has no fallback.
#[must_use]
pub fn dh_zero_weight_warning(service: &str) -> String {
    format!(
        "the dh scheduler refuses new clients of `{service}` while the real server that they hash to is drained or has weight 0"
    )
}

/// Warns if a service is published in Consul under a name that a pool uses for discovery.
fn consul_name_conflict_warnings(document: &Document) -> impl Iterator<Item = String> {
    let is_published = |name: &String| {
        let mut consuls =
            document.fleet.publish.iter().filter(|it| matches!(it.registry, Registry::Consul(_)));
        consuls.any(|it| it.services.is_empty() || it.services.contains(name))
            && document.services.iter().any(|it| it.name == *name)
    };
    document.pools.iter().enumerate().filter_map(move |(index, pool)| {
        let PoolSource::Discovery(Discovery::Consul(consul)) = &pool.source else { return None };
        is_published(&consul.service).then(|| format!("pools[{index}].discovery.consul.service: `{}` is also published in Consul, so its clients would get the real servers as well as the VIP and bypass the director; rename the service", consul.service))
    })
}

/// Warns about pools whose static real servers have too little weight to reach the quorum, or to regain it.
fn unreachable_quorum_warnings(document: &Document) -> impl Iterator<Item = String> {
    document.pools.iter().enumerate().filter_map(|(index, pool)| {
        let (Some(sorry), PoolSource::Listed(listed)) = (&pool.sorry, &pool.source) else {
            return None;
        };
        let total_weight: u64 = listed.iter().map(|real_server| u64::from(real_server.weight)).sum();
        let name = &pool.name;
        let Some(sorry_pool) = pool.sorry_pool() else {
            let needed = sorry.required_weight(true);
            return (total_weight < needed).then(|| {
                format!(
                    "pools[{index}].quorum: the total weight of `{name}` is {total_weight}, but {needed} is needed to reach its quorum"
                )
            });
        };
        if total_weight < sorry.required_weight(false) {
            return Some(format!(
                "pools[{index}].quorum: the total weight of `{name}` is only {total_weight}, so its sorry pool `{sorry_pool}` always serves instead"
            ));
        }
        let needed_to_recover = sorry.required_weight(true);
        (total_weight < needed_to_recover).then(|| {
            format!(
                "pools[{index}].hysteresis: the total weight of `{name}` is {total_weight}, but it needs {needed_to_recover} to recover: once the sorry pool `{sorry_pool}` takes over, traffic never switches back"
            )
        })
    })
}

fn connection_loss_warnings(document: &Document) -> Vec<String> {
    let ipvs = &document.fleet.ipvs;
    if ipvs.sync.is_some() && ipvs.sysctls.effective().get("sync_qlen_max") == Some(&0) {
        return vec![
            "fleet.ipvs.sysctls.values: with `sync_qlen_max` 0 the kernel sends nothing, so `fleet.ipvs.sync` has no effect".to_owned(),
        ];
    }
    let lost: Vec<&str> = unkept_services(document).iter().map(|it| it.name.as_str()).collect();
    Vec::from_iter((!lost.is_empty()).then(|| {
        format!(
            "fleet.ipvs.connections: open connections of {} will not survive a failover; to keep them, run `lvsctl \
             fleet set ipvs.connections=` (after `lvsctl upgrade finalize`, in an upgraded fleet)",
            summarize(&lost)
        )
    }))
}

/// Returns the services whose connections another setting could keep through a failover.
fn unkept_services(document: &Document) -> Vec<&Service> {
    let groups = VipIndex::new(document);
    let ipvs = &document.fleet.ipvs;
    let is_lost = |it: &&Service| {
        let has_no_connections = it.one_packet || it.is_udp();
        let is_kept = ipvs.keeps_connections_of(it) || groups.routed_group(it).is_some();
        !has_no_connections && !is_kept && !it.source_nat
    };
    document.services.iter().filter(is_lost).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::document::{Value, decode};
    use crate::model::{Connections, Fleet, Ipvs, Pool, RealServer, Sorry, Sync, Vip};

    fn document_with_service(
        connections: Connections,
        scheduler: Scheduler,
        sync: bool,
    ) -> Document {
        let sync = sync.then(|| Sync {
            interface: "eth0".into(),
            id: 0,
            group: Sync::GROUP,
            port: Sync::PORT,
            ttl: 1,
            maxlen: None,
        });
        let ipvs = Ipvs { connections, sync, ..Ipvs::default() };
        Document {
            fleet: Fleet { name: "blue".into(), ipvs, ..Fleet::default() },
            services: vec![Service { scheduler, ..Service::new("web", "web", 80, "web") }],
            ..Document::default()
        }
    }

    /// Decodes a minimal VIP group with the given `preference`.
    fn vip_with_preference(preference: &[&str]) -> Vip {
        let map = |entries: Vec<(&str, Value)>| {
            Value::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
        };
        let vip = map(vec![
            ("name", "web".into()),
            ("addresses", Value::List(vec!["192.0.2.100".into()])),
            ("interface", "eth0".into()),
            ("preference", Value::List(preference.iter().map(|&name| name.into()).collect())),
            ("vrrp", map(vec![("vrid", 51u32.into())])),
        ]);
        let fleet = map(vec![("name", "blue".into())]);
        let document = decode(&map(vec![("fleet", fleet), ("vips", Value::List(vec![vip]))]));
        document.unwrap().vips.remove(0)
    }

    #[test]
    fn no_quorum_policy_that_allows_split_brain_warns() {
        let mut document = Document { vips: vec![vip_with_preference(&[])], ..Document::default() };
        assert_eq!(advice(&document), [""; 0]);
        for policy in [NoQuorum::Sticky, NoQuorum::VrrpFallback] {
            document.fleet.no_quorum = policy;
            let lines = advice(&document);
            assert!(lines.len() == 2 && lines[0].contains(policy.name()), "{lines:?}");
        }
        document.vips[0].arbiters = vec!["192.0.2.1".parse().unwrap()];
        assert_eq!(advice(&document).len(), 1);
        document.fleet.no_quorum = NoQuorum::Auto;
        document.vips[0].arbiters.clear();
        assert_eq!(advice(&document), [""; 0], "a pair is advised to use it");
    }

    #[test]
    fn recommended_no_quorum_policy_depends_on_voter_count() {
        let mut document = Document { vips: vec![vip_with_preference(&[])], ..Document::default() };
        #[rustfmt::skip]
        let cases = [
            // policy                voters  directors  recommendation
            (NoQuorum::Strict,       1,      1,         None),
            (NoQuorum::Strict,       2,      2,         Some("no_quorum=adaptive")),
            (NoQuorum::Strict,       3,      1,         Some("no_quorum=adaptive")),
            (NoQuorum::Auto,         3,      1,         None),
            (NoQuorum::Strict,       3,      2,         None),
            (NoQuorum::Auto,         2,      2,         None),
            (NoQuorum::Auto,         3,      2,         Some("the VIPs would then be down")),
            (NoQuorum::Auto,         3,      3,         None),
            (NoQuorum::VrrpFallback, 3,      2,         None),
            (NoQuorum::Adaptive,     2,      2,         None),
            (NoQuorum::Adaptive,     3,      1,         None),
        ];
        for (policy, voters, directors, expected) in cases {
            document.fleet.no_quorum = policy;
            let line = advice_on_voters(&document, policy, voters, directors);
            let is_expected = match expected {
                None => line.is_none(),
                Some(part) => line.as_ref().is_some_and(|line| line.contains(part)),
            };
            assert!(is_expected, "{policy:?} {voters} {directors}: {line:?}");
        }
        let adaptive_but_strict = advice_on_voters(&document, NoQuorum::Strict, 2, 2);
        assert!(adaptive_but_strict.unwrap().contains("no_quorum=auto"));
        assert_eq!(advice_on_voters(&Document::default(), NoQuorum::Strict, 2, 2), None);
    }

    #[test]
    fn warnings_for_thousands_of_services_are_truncated() {
        let mut document = document_with_service(Connections::Drop, Scheduler::Wlc, false);
        document.services =
            (0..8000).map(|n| Service::new(&format!("web-{n}"), "web", 80, "web")).collect();
        let lines = advice(&document).join("\n");
        assert!(lines.len() < 2000 && lines.contains("and 7995 more"), "{lines}");
    }

    #[test]
    fn warns_if_connections_will_not_survive_failover() {
        use Connections::{Auto, Drop, Keep};
        #[rustfmt::skip]
        let cases = [
            (Drop, Scheduler::Wlc, false, Some("fleet.ipvs.connections")),
            (Drop, Scheduler::Mh,  false, Some("fleet.ipvs.connections")),
            (Auto, Scheduler::Wlc, false, None),
            (Keep, Scheduler::Sh,  false, None),
            (Auto, Scheduler::Mh,  false, None),
            (Keep, Scheduler::Mh,  false, None),
            (Keep, Scheduler::Wlc, true,  None),
            (Drop, Scheduler::Wlc, true,  None),
        ];
        for (connections, scheduler, sync, expected) in cases {
            let lines = advice(&document_with_service(connections, scheduler, sync));
            let context = format!("{connections:?} {scheduler:?} {sync}: {lines:?}");
            match expected {
                None => assert!(lines.is_empty(), "{context}"),
                Some(start) => {
                    assert!(lines.len() == 1 && lines[0].starts_with(start), "{context}");
                }
            }
        }
        assert_eq!(advice(&Document::default()), [""; 0]);
    }

    #[test]
    fn warns_if_check_targets_unlisted_real_server() {
        use crate::model::{Check, CheckKind};
        let check = Check { only: vec![([192, 0, 2, 1], 81).into()], ..Check::new(CheckKind::Tcp) };
        let pool = Pool::new("web", vec![RealServer::new([192, 0, 2, 1].into(), 80, 1)]);
        let document =
            Document { pools: vec![Pool { checks: vec![check], ..pool }], ..Document::default() };
        assert!(advice(&document).concat().contains("`only` names 192.0.2.1:81"));
    }

    #[test]
    fn warns_if_scheduler_is_dh_or_weights_exceed_hash_slots() {
        let warnings_for = |scheduler, weights: &[u32]| {
            let mut document = document_with_service(Connections::Drop, scheduler, true);
            let server =
                |(weight, port): (&u32, u16)| RealServer::new([192, 0, 2, 1].into(), port, *weight);
            document.pools = vec![Pool::new(
                &document.services[0].pool,
                weights.iter().zip(1..).map(server).collect(),
            )];
            advice(&document).concat()
        };
        assert!(warnings_for(Scheduler::Dh, &[1]).contains("dh scheduler refuses new clients"));
        assert!(
            warnings_for(Scheduler::Sh, &[300, 300]).contains("need 600 hash slots but sh has 256")
        );
        assert_eq!(warnings_for(Scheduler::Sh, &[30, 30]), "");
    }

    #[test]
    fn warns_if_total_weight_cannot_reach_pool_quorum() {
        #[rustfmt::skip]
        let cases = [
            (2, 0, None),
            (3, 0, None),
            (4, 0, Some("pools[0].quorum: the total weight of `web` is only 3")),
            (2, 1, None),
            (3, 1, Some("needs 4 to recover")),
        ];
        for (quorum, hysteresis, expected) in cases {
            let real_servers = vec![RealServer::new([10, 0, 0, 1].into(), 80, 3)];
            let mut pool = Pool::new("web", real_servers);
            pool.sorry = Some(Sorry { quorum, hysteresis, ..Sorry::new("spare") });
            let lines = advice(&Document { pools: vec![pool], ..Document::default() });
            let line = lines.first().map(String::as_str);
            let is_expected =
                expected.map_or(line.is_none(), |part| line.unwrap_or("").contains(part));
            assert!(is_expected, "{quorum} {hysteresis}: {lines:?}");
        }
    }

    #[test]
    fn warns_if_zero_sync_qlen_max_disables_sync() {
        let mut document = document_with_service(Connections::Keep, Scheduler::Wlc, true);
        document.fleet.ipvs.sysctls.values.insert("sync_qlen_max", 0);
        let lines = advice(&document);
        assert!(lines.len() == 1 && lines[0].contains("sync_qlen_max"), "{lines:?}");
    }

    #[test]
    fn warns_if_failback_has_no_effect_or_breaks_connections() {
        let delayed = Failback::Delayed(Failback::DELAY);
        #[rustfmt::skip]
        let cases = [
            (Failback::Never,     2, false, None),
            (delayed,             2, true,  None),
            (delayed,             2, false, None),
            (delayed,             1, true,  None),
            (Failback::Immediate, 0, true,  Some("no VIP group has a `vips[].preference`")),
            (Failback::Immediate, 2, true,  Some("does not wait")),
            (Failback::Immediate, 2, false, None),
        ];
        for (failback, preferred_count, sync, expected) in cases {
            let mut document = document_with_service(Connections::Keep, Scheduler::Mh, sync);
            document.fleet.failback = failback;
            document.vips.push(vip_with_preference(&["lvs-1", "lvs-2"][..preferred_count]));
            let lines = advice(&document);
            let context = format!("{failback:?} {preferred_count} {sync}: {lines:?}");
            match expected {
                None => assert!(lines.is_empty(), "{context}"),
                Some(part) => assert!(lines.len() == 1 && lines[0].contains(part), "{context}"),
            }
        }
        let mut document = document_with_service(Connections::Drop, Scheduler::Wlc, false);
        document.fleet.failback = delayed;
        document.vips.push(vip_with_preference(&["lvs-1"]));
        assert!(advice(&document).concat().contains("the preferred director has no IPVS entries"));
    }

    #[test]
    fn reapplying_document_omits_no_quorum_warning_but_keeps_other_warnings() {
        let group = |name: &str, vrid: u8| Vip {
            preference: vec![format!("lvs-{vrid}")],
            ..Vip::new(name, "eth0", vrid, vec![[192, 0, 2, vrid].into()])
        };
        let mut document =
            Document { vips: vec![group("web", 1), group("mail", 2)], ..Document::default() };
        document.fleet.no_quorum = NoQuorum::Sticky;
        assert_eq!(advice_on_change(&Document::default(), &document).len(), 3);
        let again = advice_on_change(&document, &document);
        assert_matches!(&again[..], [line] if line.contains("`mail` prefers lvs-2"), "{again:?}");
    }

    #[test]
    fn lint_warns_of_a_responder_group_without_services() {
        let vips = vec![Vip::new("api", "eth0", 1, vec![[192, 0, 2, 1].into()])];
        let mut document = Document { vips, ..Document::default() };
        assert!(lint(&document).concat().contains("no service uses api"));
        document.vips[0].attach = Attach::Address;
        assert_eq!(lint(&document), [""; 0]);
    }
}
