//! A VIP group's `failover_set` and `directors` keys, and the settings that cannot span two failover sets.

pub(super) mod members;
pub(super) mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::grammar::Kind;
use super::grammar::scalars::Scalar;
use super::grammar::{At, Faults, Findings, limits, string};
use super::ipvs;
use crate::model::{
    Document, Forwarding, NoQuorum, PoolIndex, PoolSource, PortRange, Protocol, RealServer,
    Service, SetName, Vip, VipIndex,
};

/// Maximum number of failover sets, including the default set if it has a group.
const MAX_SETS: usize = 64;

/// The dependency of a rule that compares the sets of groups.
const SET_OF_ANY_GROUP: &str = "vips[*].failover_set";

impl Scalar for SetName {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        let (path, fault_count) = (at.path.clone(), faults.0.len());
        let name = string(at, faults);
        // The model cannot tell an empty name from the default set.
        if name.is_empty() && faults.0.len() == fault_count {
            let (min, max) = (limits::NAME.start(), limits::NAME.end());
            faults.add(&path, format!("is empty: expected {min} to {max} characters"));
        }
        Self::new(&name)
    }

    fn text(&self) -> String {
        self.to_string()
    }
}

pub(super) fn validate(document: &Document, findings: &mut Findings) {
    validate_directors(document, findings);
    if document.named_sets().next().is_none() {
        return;
    }
    validate_named_sets(document, findings);
    validate_route_sources(document, findings);
    validate_gateways(document, findings);
    ipvs::reject_backup_only(&document.fleet.ipvs, "a named failover set", findings);
}

/// Returns the groups that have a holder, each with its position in `vips`.
fn held_groups(document: &Document) -> impl Iterator<Item = (usize, &Vip)> {
    document.vips.iter().enumerate().filter(|(_, vip)| !vip.is_routed())
}

/// Checks that each set has a director, and that no group prefers a director that it excludes.
fn validate_directors(document: &Document, findings: &mut Findings) {
    let mut allowed: BTreeMap<&SetName, BTreeSet<&String>> = BTreeMap::new();
    for (index, vip) in held_groups(document).filter(|(_, vip)| !vip.directors.is_empty()) {
        let path = format!("vips[{index}].directors");
        let directors: BTreeSet<&String> = vip.directors.iter().collect();
        for (position, name) in vip.preference.iter().enumerate() {
            if !directors.contains(name) {
                findings
                    .add(
                        format!("vips[{index}].preference[{position}]"),
                        format!("`{name}` is not in `directors`, so it never holds this group"),
                    )
                    .hint("remove it, or add it to `directors`")
                    .depends_on([format!("{path}[*]")]);
            }
        }
        let set = &vip.failover_set;
        let common = allowed.entry(set).or_insert_with(|| directors.clone());
        let earlier: Vec<&str> = common.iter().map(|&name| name.as_str()).collect();
        common.retain(|name| directors.contains(name));
        if common.is_empty() && !earlier.is_empty() {
            let message = format!(
                "no director could hold failover set `{set}`: its other groups allow only {}",
                earlier.join(", ")
            );
            findings
                .add(path.clone(), message)
                .hint("list one of them, or give this group another `failover_set`")
                .depends_on([format!("{path}[*]")])
                .depends_on([SET_OF_ANY_GROUP.to_owned()]);
        }
    }
}

/// Checks the names and the number of sets, and that `no_quorum` allows a holder without a lease.
fn validate_named_sets(document: &Document, findings: &mut Findings) {
    let policy = document.fleet.no_quorum;
    let mut sets = BTreeSet::new();
    for (index, vip) in held_groups(document) {
        let (set, path) = (&vip.failover_set, format!("vips[{index}].failover_set"));
        if !sets.insert(set) {
            continue;
        }
        if sets.len() == MAX_SETS + 1 {
            let count = document.failover_sets().len();
            findings
                .add(path.clone(), format!("{count} failover sets: expected at most {MAX_SETS}"));
        }
        if set.is_default() {
            continue;
        }
        findings.validate_name(&path, set.as_str());
        if matches!(policy, NoQuorum::Strict | NoQuorum::Sticky | NoQuorum::Adaptive) {
            let message = format!(
                "a named failover set is claimed without a lease, which `no_quorum: {}` forbids",
                policy.name()
            );
            findings
                .add(path, message)
                .hint("remove it, or set `fleet.no_quorum` to `auto` or `vrrp-fallback`")
                .depends_on(["fleet.no_quorum".to_owned()]);
        }
    }
}

/// Rejects a route whose source address another director may hold.
fn validate_route_sources(document: &Document, findings: &mut Findings) {
    let mut owners: BTreeMap<IpAddr, &Vip> = BTreeMap::new();
    for vip in document.held() {
        for address in &vip.addresses {
            owners.entry(*address).or_insert(vip);
        }
    }
    for (index, vip) in held_groups(document) {
        for (position, route) in vip.routes.iter().enumerate() {
            let Some(source) = route.source else { continue };
            if let Some(owner) =
                owners.get(&source).filter(|it| it.failover_set != vip.failover_set)
            {
                findings
                    .add(
                        format!("vips[{index}].routes[{position}].source"),
                        format!(
                            "{source} belongs to VIP group `{}` in failover set `{}`, which another director may hold",
                            owner.name, owner.failover_set
                        ),
                    )
                    .hint("move the route to that group, or give both groups the same `failover_set`")
                    .depends_on([SET_OF_ANY_GROUP.to_owned()]);
            }
        }
    }
}

/// The real servers that send a NAT service's replies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReplySource<'a> {
    Address(IpAddr),
    /// The real servers of the pool with this name, which are known only after discovery.
    Discovered(&'a str),
}

/// Checks that NAT replies return through the director that translated the request.
fn validate_gateways(document: &Document, findings: &mut Findings) {
    let (groups, pools) = (VipIndex::new(document), PoolIndex::new(document));
    // By source and protocol: the first service whose replies from these ports go to this set's holder.
    let mut routes = BTreeMap::<_, BTreeMap<(PortRange, &SetName), &Service>>::new();
    for (index, service) in document.services.iter().enumerate() {
        let Some(name) = &service.gateway else { continue };
        let gateway = groups.get(name).filter(|vip| !vip.is_routed());
        let (Some(gateway), Some(set)) = (gateway, groups.set_of(service)) else { continue };
        let path = format!("services[{index}].gateway");
        if gateway.failover_set != *set {
            let message = format!(
                "VIP group `{name}` is in failover set `{}` and `{}` is in `{set}`, so replies could return \
                 through another director",
                gateway.failover_set, service.vip
            );
            findings
                .add(path, message)
                .hint("give both groups the same `failover_set`")
                .depends_on([SET_OF_ANY_GROUP.to_owned()]);
            continue;
        }
        let mut conflict = None;
        for (source, protocol, ports) in nat_replies(&pools, service) {
            let known = routes.entry((source, protocol)).or_default();
            let other = known.iter().find(|((other_ports, other_set), _)| {
                *other_set != set
                    && other_ports.first <= ports.last
                    && ports.first <= other_ports.last
            });
            conflict =
                conflict.or(other.map(|((_, other_set), other)| (source, *other_set, *other)));
            known.entry((ports, set)).or_insert(service);
        }
        let Some((source, other_set, other)) = conflict else { continue };
        let source = match source {
            ReplySource::Address(address) => format!("real server {address}"),
            ReplySource::Discovered(pool) => format!("pool `{pool}`"),
        };
        let message = format!(
            "{source} already replies from this port through the gateway of service `{}` in failover set \
             `{other_set}`, and a port has only one return route",
            other.name
        );
        findings
            .add(path, message)
            .hint("use another port on the real server, or `source_nat`, or one `failover_set` for both services")
            .depends_on([SET_OF_ANY_GROUP.to_owned()]);
    }
}

/// Returns the source, protocol and ports of the replies that need the service's gateway.
fn nat_replies<'a>(
    pools: &PoolIndex<'a>,
    service: &Service,
) -> Vec<(ReplySource<'a>, Protocol, PortRange)> {
    let mut replies = Vec::new();
    for pool in pools.tiers(service) {
        let is_remote_nat = |it: &&RealServer| {
            service.forwarding_to(it) == Forwarding::Nat && !it.address.is_loopback()
        };
        let sources: Vec<(ReplySource<'a>, u16)> = match &pool.source {
            PoolSource::Listed(listed) => {
                let servers = listed.iter().filter(is_remote_nat);
                servers.map(|it| (ReplySource::Address(it.address), it.port)).collect()
            }
            // A discovered real server has the same port in every service, so any one port stands for it.
            PoolSource::Discovery(_) if service.forwarding == Forwarding::Nat => {
                vec![(ReplySource::Discovered(&pool.name), 1)]
            }
            PoolSource::Discovery(_) => Vec::new(),
        };
        for (source, port) in sources {
            let ports = service.reply_ports(port).into_iter();
            replies.extend(ports.map(|(protocol, range)| (source, protocol, range)));
        }
    }
    replies
}
