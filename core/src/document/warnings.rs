//! What a sound document will not do, though its author may expect it.

use crate::model::{
    Attach, Connections, Discovery, Document, Failback, NoQuorum, Pool, PoolSource, Registry,
    Scheduler, Service, text,
};

/// One line for each expectation that the document does not meet; none of them is a fault.
#[must_use]
pub fn advice(document: &Document) -> Vec<String> {
    let mut lines = [without_quorum(document), connections(document)].concat();
    lines.extend(failback(document));
    lines.extend(addressless(document));
    lines.extend(conflicting_preferences(document));
    lines.extend(brief(hashing(document)));
    lines.extend(brief(counted_per_director(document)));
    lines.extend(brief(checks_for_nobody(document)));
    lines.extend(brief(published_and_found(document)));
    lines.extend(brief(unreachable(document)));
    lines.extend(brief(stranded(document)));
    lines
}

/// Addresses that can use none of their service's real servers.
fn stranded(document: &Document) -> impl Iterator<Item = String> {
    document.services.iter().enumerate().filter_map(|(index, service)| {
        let PoolSource::Listed(pool) = &document.pool(&service.pool)?.source else { return None };
        let is_stranded = |vip: &_| !pool.is_empty() && document.real_servers_for_vip(service, pool, *vip).next().is_none();
        let vip = service.served(document.vip(&service.vip)?).find(is_stranded)?;
        Some(format!(
            "services[{index}]: {vip} has no real server of its address family, and only tunnels without `sync` \
             mix families"
        ))
    })
}

/// Of lines or names that say the same of many things, so many are written out.
const SHOWN: usize = 5;

/// The first lines, and how many more there are.
fn brief(mut lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut shown: Vec<_> = lines.by_ref().take(SHOWN).collect();
    match lines.count() {
        0 => {}
        more => shown.push(format!("and {more} more similar warnings")),
    }
    shown
}

/// The first names, and how many more there are.
fn names(all: &[&str]) -> String {
    let shown = all.iter().take(SHOWN).copied().collect::<Vec<_>>().join(", ");
    match all.len().saturating_sub(SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// What a crash does to two voters under `strict`, and the remedy.
pub const STRICT_PAIR: (&str, &str) = (
    "fleet.no_quorum: two voters lose quorum when one fails, and under `strict` the VIPs then go down (a clean stop is safe)",
    "add a third voter, or set `no_quorum: auto`",
);

/// What `fleet.no_quorum` comes to with the voters that there are, so many of them directors. For a status too: voters come and go.
#[must_use]
pub fn advice_on_voters(document: &Document, voters: usize, directors: usize) -> Option<String> {
    document.held().next()?;
    match (document.fleet.no_quorum, voters, directors) {
        (NoQuorum::Strict, 2, _) => Some(format!("{}; {}", STRICT_PAIR.0, STRICT_PAIR.1)),
        // With more directors `auto` is `strict`.
        (NoQuorum::Auto, 3.., ..=2) => Some(format!(
            "fleet.no_quorum: {voters} voters keep a quorum when one fails, so `strict` prevents a split brain at no cost"
        )),
        (NoQuorum::Strict | NoQuorum::Sticky | NoQuorum::VrrpFallback | NoQuorum::Auto, ..) => None,
    }
}

/// What a policy that lets a node hold without a quorum gives up.
fn without_quorum(document: &Document) -> Vec<String> {
    let policy = document.fleet.no_quorum;
    if policy == NoQuorum::Strict || document.held().next().is_none() {
        return vec![];
    }
    let bare = document.held().filter(|vip| vip.arbiters.is_empty());
    let bare: Vec<_> = bare.map(|vip| vip.name.as_str()).collect();
    let mut lines = vec![format!(
        "fleet.no_quorum: `{}` allows a split brain if the client network is partitioned; `strict` prevents it",
        policy.name()
    )];
    if !bare.is_empty() {
        lines.push(format!(
            "vips[].arbiters: {} has no arbiters, so a director without a quorum probes its default gateway, or relies on link state if it has no gateway",
            names(&bare)
        ));
    }
    lines
}

/// Like [`advice`], without repeating what a `no_quorum` policy that is in force already implies.
#[must_use]
pub fn advice_on_change(before: &Document, document: &Document) -> Vec<String> {
    let chosen =
        before.fleet.no_quorum == document.fleet.no_quorum && before.held().next().is_some();
    let known = if chosen { without_quorum(document) } else { Vec::new() };
    advice(document).into_iter().filter(|line| !known.contains(line)).collect()
}

fn addressless(document: &Document) -> Option<String> {
    let policy = document.fleet.no_quorum;
    let groups: Vec<&str> =
        document.held().filter(|it| it.addresses.is_empty()).map(|it| it.name.as_str()).collect();
    (!groups.is_empty() && matches!(policy, NoQuorum::VrrpFallback | NoQuorum::Auto)).then(|| format!(
        "vips[].addresses: {} has no address to probe, so under `no_quorum: {}` a split runs MASTER twice, \
             once on each side; `strict` with three voters prevents that",
        names(&groups), policy.name()
    ))
}

/// [`advice`], and what is normal while a document is built up, but suspect in a finished one.
#[must_use]
pub fn lint(document: &Document) -> Vec<String> {
    let responders =
        document.held().filter(|vip| vip.attach == Attach::Responder && !vip.vrrp.virtual_mac);
    let unused = responders.filter(|vip| {
        !vip.addresses.is_empty() && document.services.iter().all(|it| it.vip != vip.name)
    });
    let unused: Vec<&str> = unused.map(|vip| vip.name.as_str()).collect();
    let mut lines = advice(document);
    lines.extend((!unused.is_empty()).then(|| format!(
        "vips[].attach: no service uses {}; with `responder`, a standby that connects to the VIP reaches \
         itself, so use `attach: address` for a daemon on the directors",
        names(&unused)
    )));
    lines
}

fn conflicting_preferences(document: &Document) -> Option<String> {
    let mut firsts = document.held().filter_map(|vip| Some((&vip.name, vip.preference.first()?)));
    let (group, director) = firsts.next()?;
    let (other, its) = firsts.find(|(_, first)| *first != director)?;
    Some(format!(
        "vips[].preference: `{group}` prefers {director} and `{other}` prefers {its}, but all VIP groups have one \
         holder; elections prefer {director}, and there is no failback between them"
    ))
}

/// What a move back does not do, or does not wait for.
fn failback(document: &Document) -> Option<String> {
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
        (Failback::Delayed(delay), None) if !document.services.is_empty() => Some(format!(
            "fleet.failback: without `fleet.ipvs.sync`, the preferred director has no IPVS entries for the open connections; the VIPs move back after {} regardless",
            text::duration(delay)
        )),
        (Failback::Immediate, Some(_)) => Some(
            "fleet.failback: `immediate` does not wait until the preferred director has synchronized the open connections; `delayed` does".to_owned(),
        ),
        (Failback::Never | Failback::Delayed(_) | Failback::Immediate, _) => None,
    }
}

/// Real servers in a check's `only` that its pool does not list: a typo leaves the one that was meant unchecked.
fn checks_for_nobody(document: &Document) -> impl Iterator<Item = String> {
    document.pools.iter().enumerate().filter_map(|(index, pool)| {
        let PoolSource::Listed(listed) = &pool.source else { return None };
        let mut named = pool.checks.iter().flat_map(|check| &check.only);
        let unknown = named.find(|at| listed.iter().all(|it| it.socket_addr() != **at))?;
        Some(format!(
            "pools[{index}].check: `only` names {unknown}, which is not a real server of the pool"
        ))
    })
}

/// Services of routed groups that go by connection counts, which differ between directors.
fn counted_per_director(document: &Document) -> impl Iterator<Item = String> {
    let routed =
        document.services.iter().enumerate().filter(|(_, it)| document.routed_group(it).is_some());
    routed.filter_map(|(index, service)| {
        let limited = |pool: &Pool| matches!(&pool.source, PoolSource::Listed(all) if all.iter().any(|it| it.upper_threshold > 0));
        let what = if document.tiers(service).any(limited) {
            "upper_threshold"
        } else if [Scheduler::Lc, Scheduler::Wlc, Scheduler::Sed, Scheduler::Nq, Scheduler::Ovf].contains(&service.scheduler) {
            service.scheduler.name()
        } else {
            return None;
        };
        Some(format!("services[{index}]: `{what}` uses connection counts, and each director of the routed VIP group `{}` has its own; directors may disagree on a connection's real server", service.vip))
    })
}

/// Hash schedulers that refuse or starve clients.
fn hashing(document: &Document) -> impl Iterator<Item = String> {
    document.services.iter().enumerate().filter_map(|(index, service)| {
        let name = &service.name;
        if service.scheduler == Scheduler::Dh {
            return Some(format!("services[{index}].scheduler: {}", refused_by_dh(name)));
        }
        let hashes = matches!(service.scheduler, Scheduler::Sh | Scheduler::Mh);
        let PoolSource::Listed(listed) = &document.pool(hashes.then_some(&service.pool)?)?.source else { return None };
        let weights = || listed.iter().map(|it| u64::from(it.weight));
        let (slots, round): (u64, u64) = if service.scheduler == Scheduler::Sh {
            (256, weights().sum())
        } else {
            // The kernel divides by the common divisor, and keeps six bits.
            let unit = weights().fold(0, gcd).max(1);
            let shift = (weights().max()? / unit).checked_ilog2()?.saturating_sub(5);
            (4093, weights().map(|weight| ((weight / unit) >> shift).max(1)).sum())
        };
        (round > slots).then(|| format!("services[{index}].scheduler: the weights of `{name}` need {round} hash slots but {} has {slots}, so some real servers get too few clients or none; use smaller weights", service.scheduler.name()))
    })
}

/// The warning for a real server of weight 0 under `dh`, which has no fallback.
#[must_use]
pub fn refused_by_dh(service: &str) -> String {
    format!(
        "the dh scheduler refuses new clients of `{service}` while the real server that they hash to is drained or has weight 0"
    )
}

const fn gcd(one: u64, other: u64) -> u64 {
    if other == 0 { one } else { gcd(other, one % other) }
}

/// Services that are published in Consul under a name that a pool is found by.
fn published_and_found(document: &Document) -> impl Iterator<Item = String> {
    let published = |name: &String| {
        let mut consuls =
            document.fleet.publish.iter().filter(|it| matches!(it.registry, Registry::Consul(_)));
        consuls.any(|it| it.services.is_empty() || it.services.contains(name))
            && document.services.iter().any(|it| it.name == *name)
    };
    document.pools.iter().enumerate().filter_map(move |(index, pool)| {
        let PoolSource::Discovery(Discovery::Consul(consul)) = &pool.source else { return None };
        published(&consul.service).then(|| format!("pools[{index}].discovery.consul.service: `{}` is also published in Consul, so its clients would get the real servers as well as the VIP and bypass the director; rename the service", consul.service))
    })
}

/// Quorums that the listed real servers cannot reach, or not again.
fn unreachable(document: &Document) -> impl Iterator<Item = String> {
    document.pools.iter().enumerate().filter_map(|(index, pool)| {
        let (Some(sorry), PoolSource::Listed(listed)) = (&pool.sorry, &pool.source) else {
            return None;
        };
        let all: u64 = listed.iter().map(|real_server| u64::from(real_server.weight)).sum();
        let name = &pool.name;
        let Some(other) = pool.sorry_pool() else {
            let needed = sorry.required_weight(true);
            return (all < needed).then(|| {
                format!(
                    "pools[{index}].quorum: the total weight of `{name}` is {all}, but {needed} is needed to reach its quorum"
                )
            });
        };
        if all < sorry.required_weight(false) {
            return Some(format!(
                "pools[{index}].quorum: the total weight of `{name}` is only {all}, so its sorry pool `{other}` always serves instead"
            ));
        }
        let back = sorry.required_weight(true);
        (all < back).then(|| {
            format!(
                "pools[{index}].hysteresis: the total weight of `{name}` is {all}, but it needs {back} to recover: once the sorry pool `{other}` takes over, traffic never switches back"
            )
        })
    })
}

fn connections(document: &Document) -> Vec<String> {
    let ipvs = &document.fleet.ipvs;
    let services = document.services.iter().enumerate();
    let services = services
        .filter(|(_, service)| !service.one_packet && document.routed_group(service).is_none());
    match (ipvs.connections, &ipvs.sync) {
        (_, Some(_)) if ipvs.sysctls.effective().get("sync_qlen_max") == Some(&0) => vec![
            "fleet.ipvs.sysctls.values: with `sync_qlen_max` 0 the kernel sends nothing, so `fleet.ipvs.sync` has no effect".to_owned(),
        ],
        (_, Some(_)) => vec![],
        (Connections::Drop, None) => {
            let lost: Vec<_> = services.map(|(_, service)| service.name.as_str()).collect();
            if lost.is_empty() {
                return vec![];
            }
            vec![format!(
                "fleet.ipvs.connections: open connections of {} will not survive a failover; to preserve them, set `connections: keep`, with or without `sync`",
                names(&lost)
            )]
        }
        (Connections::Keep, None) => brief(services.filter(|(_, service)| !keeps(service)).map(
            |(index, service)| {
                format!(
                    "services[{index}].scheduler: {} is not deterministic across directors, so open connections of `{}` will not survive a failover despite `connections: keep`; use `mh` with `mh-port`, or `fleet.ipvs.sync`",
                    service.scheduler.name(),
                    service.name
                )
            },
        )),
    }
}

/// Whether directors send a connection to the same real server without knowing of it. `sh` and `dh` do not: their tables follow from the order in which real
/// servers were added (`ip_vs_sh.c`, `ip_vs_dh.c`). That of `mh` hardly does: where two real servers want the same place, the order decides (`ip_vs_mh.c`).
fn keeps(service: &Service) -> bool {
    service.scheduler == Scheduler::Mh
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{Value, decode};
    use crate::model::{Fleet, Ipvs, Pool, RealServer, Sorry, Sync, Vip};

    fn document(connections: Connections, scheduler: Scheduler, sync: bool) -> Document {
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

    /// As a document with nothing but that makes it.
    fn vip(preference: &[&str]) -> Vip {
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
    fn a_policy_that_allows_two_holders_says_so() {
        let mut document = Document { vips: vec![vip(&[])], ..Document::default() };
        assert_eq!(advice(&document), [""; 0]);
        for policy in [NoQuorum::Sticky, NoQuorum::VrrpFallback, NoQuorum::Auto] {
            document.fleet.no_quorum = policy;
            let lines = advice(&document);
            assert!(lines.len() == 2 && lines[0].contains(policy.name()), "{lines:?}");
        }
        document.vips[0].arbiters = vec!["192.0.2.1".parse().unwrap()];
        assert_eq!(advice(&document).len(), 1);
    }

    #[test]
    fn the_policy_that_fits_the_voters_is_recommended() {
        let mut document = Document { vips: vec![vip(&[])], ..Document::default() };
        #[rustfmt::skip]
        let cases = [
            // policy                voters  directors  what is recommended
            (NoQuorum::Strict,       1,      1,         None),
            (NoQuorum::Strict,       2,      2,         Some("set `no_quorum: auto`")),
            (NoQuorum::Strict,       3,      2,         None),
            (NoQuorum::Auto,         2,      2,         None),
            (NoQuorum::Auto,         3,      2,         Some("`strict`")),
            (NoQuorum::Auto,         3,      3,         None),
            (NoQuorum::VrrpFallback, 3,      2,         None),
        ];
        for (policy, voters, directors, expected) in cases {
            document.fleet.no_quorum = policy;
            let line = advice_on_voters(&document, voters, directors);
            let fits = match expected {
                None => line.is_none(),
                Some(part) => line.as_ref().is_some_and(|line| line.contains(part)),
            };
            assert!(fits, "{policy:?} {voters} {directors}: {line:?}");
        }
        assert_eq!(advice_on_voters(&Document::default(), 2, 2), None);
    }

    #[test]
    fn advice_on_thousands_of_services_is_short() {
        for connections in [Connections::Drop, Connections::Keep] {
            let mut document = document(connections, Scheduler::Wlc, false);
            document.services =
                (0..8000).map(|n| Service::new(&format!("web-{n}"), "web", 80, "web")).collect();
            let lines = advice(&document).join("\n");
            assert!(lines.len() < 2000 && lines.contains("and 7995 more"), "{lines}");
        }
    }

    #[test]
    fn what_breaks_at_a_failover_is_said_beforehand() {
        use Connections::{Drop, Keep};
        #[rustfmt::skip]
        let cases = [
            (Drop, Scheduler::Wlc, false, Some("fleet.ipvs.connections")),
            (Keep, Scheduler::Wlc, false, Some("services[0].scheduler: wlc")),
            (Keep, Scheduler::Sh,  false, Some("services[0].scheduler: sh")),
            (Keep, Scheduler::Mh,  false, None),
            (Keep, Scheduler::Wlc, true,  None),
            (Drop, Scheduler::Wlc, true,  None),
        ];
        for (connections, scheduler, sync, expected) in cases {
            let lines = advice(&document(connections, scheduler, sync));
            let why = format!("{connections:?} {scheduler:?} {sync}: {lines:?}");
            match expected {
                None => assert!(lines.is_empty(), "{why}"),
                Some(start) => assert!(lines.len() == 1 && lines[0].starts_with(start), "{why}"),
            }
        }
        assert_eq!(advice(&Document::default()), [""; 0]);
    }

    #[test]
    fn a_check_for_a_real_server_that_is_not_listed_is_named() {
        use crate::model::{Check, CheckKind};
        let check = Check { only: vec![([192, 0, 2, 1], 81).into()], ..Check::new(CheckKind::Tcp) };
        let pool = Pool::new("web", vec![RealServer::new([192, 0, 2, 1].into(), 80, 1)]);
        let document =
            Document { pools: vec![Pool { checks: vec![check], ..pool }], ..Document::default() };
        assert!(advice(&document).concat().contains("`only` names 192.0.2.1:81"));
    }

    #[test]
    fn a_hash_that_refuses_or_starves_clients_is_named() {
        let of = |scheduler, weights: &[u32]| {
            let mut document = document(Connections::Drop, scheduler, true);
            let server =
                |(weight, port): (&u32, u16)| RealServer::new([192, 0, 2, 1].into(), port, *weight);
            document.pools = vec![Pool::new(
                &document.services[0].pool,
                weights.iter().zip(1..).map(server).collect(),
            )];
            advice(&document).concat()
        };
        assert!(of(Scheduler::Dh, &[1]).contains("dh scheduler refuses new clients"));
        assert!(of(Scheduler::Sh, &[300, 300]).contains("need 600 hash slots but sh has 256"));
        assert!(
            of(Scheduler::Mh, &[&[100; 99][..], &[99]].concat()).contains("need 4999 hash slots")
        );
        assert_eq!([of(Scheduler::Sh, &[30, 30]), of(Scheduler::Mh, &[100; 99])], ["", ""]);
    }

    #[test]
    fn a_quorum_that_is_out_of_reach_is_named() {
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
            let fits = expected.map_or(line.is_none(), |part| line.unwrap_or("").contains(part));
            assert!(fits, "{quorum} {hysteresis}: {lines:?}");
        }
    }

    #[test]
    fn a_queue_of_nothing_keeps_nothing() {
        let mut document = document(Connections::Keep, Scheduler::Wlc, true);
        document.fleet.ipvs.sysctls.values.insert("sync_qlen_max", 0);
        let lines = advice(&document);
        assert!(lines.len() == 1 && lines[0].contains("sync_qlen_max"), "{lines:?}");
    }

    #[test]
    fn a_move_back_that_goes_nowhere_or_breaks_connections_is_said_beforehand() {
        let delayed = Failback::Delayed(Failback::DELAY);
        #[rustfmt::skip]
        let cases = [
            (Failback::Never,     2, false, None),
            (delayed,             2, true,  None),
            (delayed,             2, false, Some("without `fleet.ipvs.sync`")),
            (delayed,             1, true,  None),
            (Failback::Immediate, 0, true,  Some("no VIP group has a `vips[].preference`")),
            (Failback::Immediate, 2, true,  Some("does not wait")),
            (Failback::Immediate, 2, false, None),
        ];
        for (failback, named, sync, expected) in cases {
            let mut document = document(Connections::Keep, Scheduler::Mh, sync);
            document.fleet.failback = failback;
            document.vips.push(vip(&["lvs-1", "lvs-2"][..named]));
            let lines = advice(&document);
            let why = format!("{failback:?} {named} {sync}: {lines:?}");
            match expected {
                None => assert!(lines.is_empty(), "{why}"),
                Some(part) => assert!(lines.len() == 1 && lines[0].contains(part), "{why}"),
            }
        }
    }

    #[test]
    fn a_policy_is_explained_once_and_conflicting_preferences_always() {
        let group = |name: &str, vrid: u8| Vip {
            preference: vec![format!("lvs-{vrid}")],
            ..Vip::new(name, "eth0", vrid, vec![[192, 0, 2, vrid].into()])
        };
        let mut document =
            Document { vips: vec![group("web", 1), group("mail", 2)], ..Document::default() };
        document.fleet.no_quorum = NoQuorum::Auto;
        assert_eq!(advice_on_change(&Document::default(), &document).len(), 3);
        let again = advice_on_change(&document, &document);
        assert!(matches!(&again[..], [line] if line.contains("`mail` prefers lvs-2")), "{again:?}");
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
