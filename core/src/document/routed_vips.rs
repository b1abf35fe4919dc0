//! VIP groups with `attach: routed`, and the restrictions on their services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::{At, Difference, Fault, Faults, Findings, Key, Kind, Map, Value, literal};
use super::ipvs::reject_backup_only;
use super::vip::{VIP, format_directors};
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::model::{
    AllowedDirectors, Document, Forwarding, Member, Pool, RealServer, Routed, Scheduler,
    SchedulerFlag, Service, Unserved, Vip, VipIndex, text, tiers,
};

settings! {
    ROUTED, SETTINGS: Routed {}
    Key::new("directors", Kind::List(&Kind::Name), "Directors that announce the group. They need not be voters")
        .up_to(1000)
        .default("all") => directors.omit_default();
    Key::new("unserved", Kind::Word(&Unserved::KEYWORDS),
        "What happens to a VIP when no real server is serving it. Use `withdraw` if another site also announces the \
        VIP").defaults_to(literal!("announce")) => unserved;
    Key::new("warm_up", Kind::Duration(&WARM_UP),
        "How long a starting director announces only a spare (backup) route, while connection sync catches up")
        .default("30s with `sync`, else 0s") => warm_up;
}

enum_fields!(Unserved);

const WARM_UP: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_hours(1);

/// Valid numbers of addresses in a routed group. Each address is renewed once a second.
pub(super) const ADDRESS_COUNT: RangeInclusive<usize> = 1..=200;

/// The VIP group keys that a routed group reads. It refuses all others.
const ROUTED_GROUP_KEYS: [&str; 6] =
    ["name", "addresses", "attach", "routed", "directors", "trial"];

/// Why a routed group refuses a key, for the keys with a more specific reason than that it has no holder.
const REFUSAL_REASONS: [(&str, &str); 12] = [
    ("probe", "it does not use ARP or NDP"),
    ("excluded", "it sends no VRRP adverts, so list every address in `addresses`"),
    ("interface", "its addresses are on the devices lvs-quiet, lvs-spare and lvs-ready"),
    ("labels", "its addresses move between the devices lvs-quiet, lvs-spare and lvs-ready"),
    ("preference", "all directors carry traffic; `routed.directors` selects them"),
    ("failover_set", "it has no holder, so it does not fail over"),
    ("garp", "the router learns its addresses by BGP, not by ARP"),
    ("vrrp", "it has no holder and sends no VRRP adverts"),
    ("arbiters", "the router uses BGP and BFD to detect which directors are reachable"),
    ("unnumbered", "it has no interface"),
    ("routes", "it has no holder; put routes in the routing daemon's configuration"),
    ("rules", "it has no holder; put rules in the network configuration"),
];

/// Reports each key in the map of a routed group that only a group with a holder reads.
pub(super) fn reject_holder_keys(group: &mut Map<'_, '_>) {
    let has_reason = |key: &str| REFUSAL_REASONS.iter().any(|(other, _)| *other == key);
    let other_keys = VIP.names().filter(|key| !ROUTED_GROUP_KEYS.contains(key) && !has_reason(key));
    let other_reasons = other_keys.map(|key| (key, "it has no holder"));
    for (key, reason) in REFUSAL_REASONS.into_iter().chain(other_reasons) {
        if group.contains_key(key) {
            let message = format!("does not apply to a routed group: {reason}");
            group.reject_key(key, &message, "remove it");
        }
    }
}

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Routed {
    SETTINGS.read_map(at, faults)
}

pub(super) fn write(routed: &Routed) -> Value {
    SETTINGS.write(routed, [])
}

pub(super) fn diff(old: &Routed, new: &Routed, difference: &mut Difference) {
    let directors = |it: &Routed| format_directors(&it.directors);
    let warm_up = |it: &Routed| it.warm_up.map_or("default".to_owned(), text::duration);
    difference.compare_field("routed.directors", directors(old), directors(new));
    difference.compare_field("routed.unserved", old.unserved.name(), new.unserved.name());
    difference.compare_field("routed.warm_up", warm_up(old), warm_up(new));
}

pub(super) fn validate_group(path: &str, vip: &Vip, findings: &mut Findings) {
    SETTINGS.validate(&format!("{path}.routed"), &vip.routed, findings);
    for (index, address) in
        vip.addresses.iter().enumerate().filter(|(_, it)| vip.prefixes.contains_key(it))
    {
        findings
            .add(
                format!("{path}.addresses[{index}]"),
                "a routed group announces single addresses, so a prefix length is not allowed",
            )
            .hint(format!("write {address}"));
    }
}

/// Rejects fleet and service settings that are incompatible with a routed group.
pub(super) fn validate(document: &Document, findings: &mut Findings) {
    if document.routed().next().is_none() {
        return;
    }
    let ipvs = &document.fleet.ipvs;
    reject_backup_only(ipvs, "a routed VIP group", findings);
    let pools = pools_by_name(document);
    for (index, service) in document.services.iter().enumerate() {
        let path = format!("services[{index}]");
        if let Some(gateway) = &service.gateway
            && document.routed().any(|vip| vip.name == *gateway)
        {
            findings
                .add(format!("{path}.gateway"), "a routed VIP group cannot be a gateway: NAT replies must return through one director")
                .hint("set `gateway` to a VIP group with `attach: responder` or `attach: address`");
        }
        if document.routed_group(service).is_none() {
            continue;
        }
        let nat_server_paths = static_real_servers(&pools, service)
            .filter(|(_, it)| it.forwarding == Some(Forwarding::Nat))
            .map(|(object_path, _)| object_path);
        let reason = if service.source_nat {
            "a connection would break when the router sends it to another director"
        } else {
            "replies would not return through the director that translated the request"
        };
        let nat_service_path = (service.forwarding == Forwarding::Nat).then(|| path.clone());
        for object_path in nat_service_path.into_iter().chain(nat_server_paths) {
            let message = format!(
                "`nat` cannot be used with the routed VIP group `{}`: {reason}",
                service.vip
            );
            findings.add(format!("{object_path}.forwarding"), message).hint("use `dr` or `tunnel`");
        }
        if service.scheduler != Scheduler::Mh && ipvs.sync.is_none() && !service.one_packet {
            findings
                .add(format!("{path}.scheduler"), format!("with scheduler {}, directors choose different real servers, so a connection breaks when the router sends it to another director", service.scheduler.name()))
                .hint("use `mh`, or set `fleet.ipvs.sync`");
        }
        if !service.persistence.timeout.is_zero() && service.flags.contains(&SchedulerFlag::MhPort)
        {
            findings
                .add(format!("{path}.flags"), "`mh-port` breaks `persistence` in a routed VIP group: a client's connections go through different directors")
                .hint("remove `mh-port`");
        }
    }
}

/// Returns a fault for each static real server that is also a director of its service's routed group.
#[must_use]
pub fn routing_loops<'a>(
    document: &Document,
    members: impl Iterator<Item = &'a Member>,
) -> Vec<Fault> {
    let groups = VipIndex::new(document);
    let directors = members
        .filter(|it| it.is_director())
        .flat_map(|it| it.addresses.iter().map(move |address| (*address, it)));
    let (directors, pools): (BTreeMap<IpAddr, &Member>, _) =
        (directors.collect(), pools_by_name(document));
    let mut findings = Findings::default();
    for service in &document.services {
        let Some(vip) = groups.routed_group(service) else { continue };
        for (server_path, real_server) in static_real_servers(&pools, service) {
            if let Some(director) =
                directors.get(&real_server.address).filter(|it| vip.routed.includes(it))
            {
                findings.add(format!("{server_path}.address"), routing_loop_message(director, vip)).hint(
                    "remove this director from the pool, or list only the other directors in `routed.directors`",
                );
            }
        }
    }
    findings.finish().faults
}

/// Returns a fault for each VIP group in `document` that would take the last director from an address that has one in
/// `current`. A group of new addresses may name directors that have not joined yet.
pub fn abandoned_groups<'a>(
    document: &Document,
    current: &Document,
    members: impl Iterator<Item = &'a Member>,
) -> Vec<Fault> {
    let (before, after) = (AllowedDirectors::new(current), AllowedDirectors::new(document));
    let directors: Vec<&Member> = members.filter(|it| it.is_director()).collect();
    let has_director = |allowed: &AllowedDirectors<'_>, vip: &Vip| {
        directors.iter().any(|it| {
            if vip.is_routed() {
                vip.routed.includes(it)
            } else {
                allowed.may_hold(&vip.failover_set, it)
            }
        })
    };
    let served = current.vips.iter().filter(|vip| has_director(&before, vip));
    let served: BTreeSet<&IpAddr> = served.flat_map(|vip| &vip.addresses).collect();
    let mut findings = Findings::default();
    for (index, vip) in
        document.vips.iter().enumerate().filter(|(_, vip)| !has_director(&after, vip))
    {
        if let Some(address) = vip.addresses.iter().find(|it| served.contains(it)) {
            let names: Vec<&str> = directors.iter().map(|it| it.name.as_str()).collect();
            let (names, set) = (names.join(", "), &vip.failover_set);
            if vip.is_routed() {
                let message = format!(
                    "no director would announce {address}: expected at least one of {names}"
                );
                findings.add(format!("vips[{index}].routed.directors"), message);
            } else {
                let key = if vip.directors.is_empty() { "failover_set" } else { "directors" };
                let message = format!(
                    "no director could hold {address}: expected the `directors` of all groups in failover set \
                     `{set}` to include one of {names}"
                );
                findings.add(format!("vips[{index}].{key}"), message);
            }
        }
    }
    findings.finish().faults
}

/// Returns a warning for each group of `document` with an address that changes between routed and non-routed.
#[must_use]
pub fn attach_changes(document: &Document, current: &Document) -> Vec<String> {
    let was_routed: BTreeMap<&IpAddr, bool> = current
        .vips
        .iter()
        .flat_map(|vip| vip.addresses.iter().map(|address| (address, vip.is_routed())))
        .collect();
    let warning = |(index, vip): (usize, &Vip)| {
        let address =
            vip.addresses.iter().find(|it| was_routed.get(it) == Some(&!vip.is_routed()))?;
        let effect = match vip.is_routed() {
            true => "announced only by BGP, so clients on its own subnet need a route to it",
            false => {
                "no longer announced by BGP, so it must be on the directors' subnet or have a static route"
            }
        };
        Some(format!(
            "vips[{index}].attach: with this change, {address} is {effect}; open connections may be reset"
        ))
    };
    document.vips.iter().enumerate().filter_map(warning).collect()
}

/// Returns the error message for a director that is also a real server of its routed group.
pub(crate) fn routing_loop_message(director: &Member, vip: &Vip) -> String {
    format!(
        "{} announces VIP group `{}`, so it cannot also be a real server for that group: directors would forward packets to each other in a loop",
        director.name, vip.name
    )
}

pub(super) type PoolsByName<'a> = BTreeMap<&'a str, (usize, &'a Pool)>;

pub(super) fn pools_by_name(document: &Document) -> PoolsByName<'_> {
    let pools = document.pools.iter().enumerate();
    pools.map(|(index, pool)| (pool.name.as_str(), (index, pool))).collect()
}

/// Returns the static real servers of a service's pool and sorry pools, each with its path.
pub(super) fn static_real_servers<'a>(
    pools: &'a PoolsByName<'a>,
    service: &Service,
) -> impl Iterator<Item = (String, &'a RealServer)> {
    let first = pools.get(service.pool.as_str()).map(|(_, pool)| *pool);
    let chain = first.into_iter().flat_map(|first| tiers(first, |name| Some(pools.get(name)?.1)));
    chain.filter_map(|pool| pools.get(pool.name.as_str())).flat_map(|(index, pool)| {
        pool.source.listed().iter().enumerate().map(move |(server_index, it)| {
            (format!("pools[{index}].real_servers[{server_index}]"), it)
        })
    })
}
