//! Merges the configurations of several directors. Conflicts are reported, and the first file wins.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::changes;
use lvsmesh_core::document::limits;
use lvsmesh_core::model::{
    Document, Failback, Garp, Listen, NoQuorum, Peers, Pool, PoolSource, RealServer, Scheduler,
    VipRoute, VipRule, VrrpVersion, text,
};

use super::failover_sets::{self, Instances, Placement};
use super::interpret::{DirectorConfig, Tracking, VrrpInstance};
use super::source_positions::SourcePositions;
use super::translate_virtual_servers;
use crate::import::intermediate_model::{Draft, Entry, Group};
use crate::import::object_names;
use crate::import::report::Report;
use crate::import::statement_results::Outcomes;

pub(super) fn merge_into_draft(
    directors: &mut [DirectorConfig],
    positions: &SourcePositions,
    outcomes: &mut Outcomes,
    report: &mut Report,
) -> Draft {
    name_directors(directors, outcomes, report);
    let has_several_directors = directors.len() > 1;
    let mut groups: Vec<MergedGroup> = Vec::new();
    let mut entries = MergedServices::default();
    for (director_index, director) in directors.iter().enumerate() {
        for (instance_index, instance) in director.instances.iter().enumerate() {
            let member = GroupMember {
                director_index,
                instance_index,
                priority: instance.vrrp.priority,
                preempt_delay: instance.preempt_delay,
                director_name: director.name.clone(),
            };
            match find_group(instance, director_index, director, &mut groups) {
                Some(group) => merge_instance(instance, member, group, positions, outcomes),
                None => groups.push(MergedGroup {
                    instance: instance.clone(),
                    members: vec![member],
                    placement: Placement::default(),
                }),
            }
        }
        for virtual_server in &director.virtual_servers {
            for entry in translate_virtual_servers::build_entries(virtual_server, outcomes) {
                entries.add(entry, positions, outcomes);
            }
        }
    }
    assign_failover_sets(&mut groups, directors, &entries.entries, outcomes);
    for group in &groups {
        report_weights_without_preemption(&group.instances(directors), outcomes);
    }
    if has_several_directors {
        report_missing_instances(directors, &groups, report);
    }
    let mut fleet = translate_virtual_servers::build_fleet_settings(directors, positions, outcomes);
    fleet.failback = derive_failback(&groups, has_several_directors, outcomes);
    let advert_links: Vec<Option<String>> =
        groups.iter().map(|group| advert_link(&group.instance, &groups, outcomes)).collect();
    let merged = groups.into_iter().zip(advert_links);
    let mut groups: Vec<Group> = merged.flat_map(|(group, link)| group.into_groups(link)).collect();
    // As with keepalived, a director must keep serving when the others fail. Named sets need this too.
    fleet.no_quorum = if directors.len() <= 2 { NoQuorum::Auto } else { NoQuorum::VrrpFallback };
    for group in groups.iter_mut().filter(|group| group.vrrp.priority < 2) {
        // A holder without a quorum advertises a lower priority than this, so it must be at least 2.
        group.vrrp.priority = 2;
    }
    Draft { fleet, groups, entries: entries.entries }
}

/// Sets the placement of each group, and the failover set of each director's instances.
fn assign_failover_sets(
    groups: &mut [MergedGroup],
    directors: &mut [DirectorConfig],
    entries: &[Entry],
    outcomes: &mut Outcomes,
) {
    let instances: Vec<Instances<'_>> = groups.iter().map(|it| it.instances(directors)).collect();
    let placements = failover_sets::place_groups(&instances, directors, entries, outcomes);
    for (group, placement) in groups.iter_mut().zip(placements) {
        for member in &group.members {
            let instance = &mut directors[member.director_index].instances[member.instance_index];
            instance.failover_set.clone_from(&placement.failover_set);
        }
        group.placement = placement;
    }
}

/// Reports the instances that do not preempt at once, if a weight on any director can change who outranks whom.
fn report_weights_without_preemption(
    instances: &[(usize, &VrrpInstance)],
    outcomes: &mut Outcomes,
) {
    let mut items = instances.iter().flat_map(|(_, it)| &it.tracking.items);
    if !items.any(|item| item.entry.weight.is_some()) {
        return;
    }
    for (_, instance) in instances {
        let note = match instance.preempt_delay {
            Some(Duration::ZERO) => continue,
            Some(_) => {
                "in lvsmesh, a tracking weight moves the VIPs at once; keepalived waits for `preempt_delay`: to \
                 tolerate a short failure, raise the item's `fall` in `agent.toml`"
            }
            None => {
                "in lvsmesh, a tracking weight can move the VIPs to this director; keepalived with `nopreempt` leaves \
                 them where they are"
            }
        };
        outcomes.mark_behaviour_change(instance.statement_id, note);
    }
}

/// Derives `fleet.failback` from the preemption settings. Ignores the lowest-priority directors, which preempt no
/// other.
fn derive_failback(
    groups: &[MergedGroup],
    has_several_directors: bool,
    outcomes: &mut Outcomes,
) -> Failback {
    let mut candidates = groups.iter().flat_map(|group| {
        let lowest = group.members.iter().map(|member| member.priority).min();
        let may_be_master = !has_several_directors && !group.placement.has_unknown_master;
        let outranking =
            group.members.iter().filter(move |it| may_be_master || Some(it.priority) > lowest);
        outranking.map(move |member| (member, group))
    });
    let Some((first, group)) = candidates.next() else { return Failback::Never };
    if let Some((_, other)) =
        candidates.find(|(other, _)| other.preempt_delay != first.preempt_delay)
    {
        let note = "instances differ in preemption; `fleet.failback` follows the first";
        outcomes.mark_behaviour_change(other.instance.statement_id, note);
    }
    if first.preempt_delay.is_some()
        && group.members.len() > 1
        && group.members.iter().any(|it| it.director_name.is_none())
    {
        outcomes.mark_behaviour_change(group.instance.statement_id, "the VIPs return to the director with the lowest id, not the highest priority: name the directors with --node NAME=FILE");
    }
    match first.preempt_delay {
        None => Failback::Never,
        Some(Duration::ZERO) => Failback::Immediate,
        Some(delay) => Failback::Delayed(Duration::from_secs(delay.as_secs().clamp(1, 1000))),
    }
}

/// Uses each unnamed director's `router_id` as its name, if it is unique. Does nothing for a single file, whose
/// `router_id` may be arbitrary text.
fn name_directors(directors: &mut [DirectorConfig], outcomes: &mut Outcomes, report: &mut Report) {
    let ids: Vec<Option<String>> = directors
        .iter()
        .map(|director| director.router_id.as_ref().map(|(id, _)| object_names::sanitize(id)))
        .collect();
    for index in 0..directors.len() {
        let Some(id) = ids[index].clone() else { continue };
        let is_only_file = ids.len() == 1;
        let is_unique = ids.iter().filter(|other| other.as_ref() == Some(&id)).count() == 1;
        let director = &mut directors[index];
        let Some((_, origin)) = director.router_id else { continue };
        match &director.name {
            Some(name) => outcomes.mark_changed(origin, format!("the director is named `{name}`")),
            None if is_only_file => {
                outcomes
                    .mark_changed(origin, "not usable as a director name: use --node NAME=FILE");
            }
            None if is_unique && text::is_name(&id) => {
                outcomes.mark_changed(origin, format!("assuming that the director is `{id}`"));
                director.name = Some(id);
                director.is_name_guessed = true;
            }
            None => outcomes.mark_changed(
                origin,
                "not usable as a director name: another file has the same value",
            ),
        }
    }
    if directors.iter().any(|director| director.name.is_none()) && directors.len() > 1 {
        report.remark(
            "the directors have no names, so `vips[].preference` is empty and the one with the lowest id is preferred; \
             name them with --node NAME=FILE",
        );
    }
}

/// A VIP group, merged from the configurations read so far.
struct MergedGroup {
    /// The first director's instance, extended with the addresses and unicast peers of the others.
    instance: VrrpInstance,
    members: Vec<GroupMember>,
    /// The default until all files are merged.
    placement: Placement,
}

/// A director that has a VRRP instance for a VIP group.
struct GroupMember {
    director_index: usize,
    /// The index in the director's instances.
    instance_index: usize,
    priority: u8,
    preempt_delay: Option<Duration>,
    director_name: Option<String>,
}

/// Returns the group of earlier files that has the VRID of `instance` and one of its addresses. Names are local to a
/// director, so they decide only for a group that shares no address with any of its instances.
fn find_group<'a>(
    instance: &VrrpInstance,
    director_index: usize,
    director: &DirectorConfig,
    groups: &'a mut [MergedGroup],
) -> Option<&'a mut MergedGroup> {
    // An IPv4 and an IPv6 instance may share a VRID.
    let has_same_vrid = |other: &VrrpInstance| {
        (other.vrrp.vrid, other.is_ipv6()) == (instance.vrrp.vrid, instance.is_ipv6())
    };
    let candidates = groups.iter_mut().filter(|group| {
        has_same_vrid(&group.instance)
            && group.members.iter().all(|it| it.director_index != director_index)
    });
    let ranked = candidates.filter_map(|group| {
        let merged = &group.instance;
        let addresses: BTreeSet<IpAddr> = merged.addresses.iter().map(|it| it.address).collect();
        let count_shared = |other: &VrrpInstance| {
            other.addresses.iter().filter(|it| addresses.contains(&it.address)).count()
        };
        let shared_count = count_shared(instance);
        let has_same_name = merged.interface == instance.interface || merged.name == instance.name;
        let mut rivals = director.instances.iter().filter(|it| has_same_vrid(it));
        let is_match = shared_count > 0
            || (has_same_name && rivals.clone().all(|it| count_shared(it) == 0))
            || (addresses.is_empty() && instance.addresses.is_empty() && rivals.nth(1).is_none());
        is_match.then_some((Reverse((shared_count, has_same_name)), group))
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, group)| group)
}

fn merge_instance(
    instance: &VrrpInstance,
    member: GroupMember,
    group: &mut MergedGroup,
    positions: &SourcePositions,
    outcomes: &mut Outcomes,
) {
    group.members.push(member);
    let merged = &mut group.instance;
    if shared_settings(instance) == shared_settings(merged) {
        outcomes.mark_copy(instance.statement_id, merged.statement_id);
        for (copy, original) in instance.addresses.iter().zip(&merged.addresses) {
            outcomes.mark_copy(copy.statement_id, original.statement_id);
        }
    }
    let first_position = positions.describe(merged.statement_id);
    let mut differences = Vec::new();
    let mut compare = |setting: &str, this_value: String, merged_value: String| {
        if this_value != merged_value {
            differences
                .push(format!("{setting} is {this_value} here but {merged_value} at {first_position}; using the latter"));
        }
    };
    let version_of = |instance: &VrrpInstance| instance.vrrp.version.number().to_string();
    compare("the version", version_of(instance), version_of(merged));
    let interval = |instance: &VrrpInstance| text::duration(instance.vrrp.advert_interval);
    compare("advert_int", interval(instance), interval(merged));
    let peer_mode_of = |instance: &VrrpInstance| instance.vrrp.peers.name().to_owned();
    compare("the peer mode (multicast or unicast)", peer_mode_of(instance), peer_mode_of(merged));
    let describe_garp = |instance: &VrrpInstance| {
        let Garp { repeat, refresh, interval } = instance.garp;
        let [refresh, interval] = [refresh, interval].map(text::duration);
        format!("sent {repeat} times, refreshed every {refresh}, at least {interval} apart")
    };
    compare("gratuitous ARP", describe_garp(instance), describe_garp(merged));
    // Interface names are mapped, so only their presence is compared.
    let routing_of = |vrrp_instance: &VrrpInstance| {
        let unless_own_interface = |name: Option<String>| {
            name.filter(|name| *name != vrrp_instance.interface).map(|_| String::new())
        };
        let routes = vrrp_instance.routes.iter().map(|line| &line.item).map(|it| VipRoute {
            interface: unless_own_interface(it.interface.clone()),
            ..it.clone()
        });
        let rules = vrrp_instance.rules.iter().map(|line| &line.item).map(|it| VipRule {
            interface: it.interface.as_ref().map(|_| String::new()),
            ..it.clone()
        });
        (
            routes.collect::<BTreeSet<_>>(),
            vrrp_instance.routes.len(),
            rules.collect::<Vec<_>>(),
            vrrp_instance.vrrp.virtual_mac,
        )
    };
    if routing_of(instance) != routing_of(merged) {
        let note = format!(
            "routes, rules or use_vmac differ from those at {first_position}, which are used"
        );
        outcomes.mark_behaviour_change(instance.statement_id, note);
    }
    if instance.vrrp.auth != merged.vrrp.auth {
        differences.push(format!(
            "the authentication differs from that at {first_position}, which is used"
        ));
    }
    if let (Peers::Unicast(this_value), Peers::Unicast(merged_value)) =
        (&instance.vrrp.peers, &mut merged.vrrp.peers)
    {
        for peer in this_value {
            if !merged_value.contains(peer) {
                merged_value.push(*peer);
            }
        }
    }
    for address in &instance.addresses {
        let is_present = merged.addresses.iter().any(|other| other.address == address.address);
        if !is_present {
            let note = format!(
                "missing from the same vrrp_instance at {first_position}: added to the merged VIP group"
            );
            outcomes.mark_changed(address.statement_id, note);
            merged.addresses.push(address.clone());
        }
    }
    for address in &merged.addresses {
        let is_present = instance.addresses.iter().any(|other| other.address == address.address);
        if !is_present {
            differences.push(format!(
                "{} is missing here, but listed in the same vrrp_instance at {first_position}",
                address.address
            ));
        }
    }
    if !differences.is_empty() {
        outcomes.mark_changed(instance.statement_id, differences.join("; "));
    }
}

/// Returns the instance without its statement IDs and the settings that are specific to one director.
fn shared_settings(instance: &VrrpInstance) -> VrrpInstance {
    let mut shared = VrrpInstance {
        preempt_delay: None,
        starts_as_master: false,
        tracking: Tracking::default(),
        advert_source: None,
        statement_id: 0,
        ..instance.clone()
    };
    shared.vrrp.priority = 0;
    for address in &mut shared.addresses {
        address.statement_id = 0;
    }
    shared.routes.iter_mut().for_each(|line| line.statement_id = 0);
    shared.rules.iter_mut().for_each(|line| line.statement_id = 0);
    shared
}

impl MergedGroup {
    fn instances<'a>(&self, directors: &'a [DirectorConfig]) -> Instances<'a> {
        let instance_of = |member: &GroupMember| {
            let director = member.director_index;
            (director, &directors[director].instances[member.instance_index])
        };
        self.members.iter().map(instance_of).collect()
    }

    /// Returns one draft group for the instance's interface, and one for each other interface of its addresses.
    fn into_groups(self, advert_link: Option<String>) -> Vec<Group> {
        let mut vrrp = self.instance.vrrp.clone();
        let highest = self.members.iter().map(|member| member.priority).max();
        vrrp.priority = highest.unwrap_or(vrrp.priority).min(254);
        vrrp.interface = advert_link;
        let is_ipv6 = self.instance.is_ipv6();
        let Placement { failover_set, directors, preference, .. } = self.placement;
        let VrrpInstance { name, interface, addresses, garp, statement_id, routes, rules, .. } =
            self.instance;
        let with_route = addresses.iter().filter(|it| it.has_prefix_route);
        let prefixes = with_route.filter_map(|it| Some((it.address, it.prefix?))).collect();
        if let Peers::Unicast(peers) = &mut vrrp.peers {
            // Keep the directors' own addresses as peers, because they may join the fleet with other addresses.
            peers.truncate(*limits::UNICAST_PEERS.end());
        }
        let defaults = Group::with_defaults(&name, &interface, vrrp.vrid, statement_id);
        let base = Group { vrrp, preference, failover_set, directors, ..defaults };
        let mut groups: Vec<Group> = Vec::new();
        if addresses.is_empty() {
            groups.push(base.clone());
        }
        for address in addresses {
            let address_interface = address.interface.unwrap_or_else(|| interface.clone());
            let existing = groups.iter().position(|group| group.interface == address_interface);
            let index = existing.unwrap_or_else(|| {
                let mut group =
                    Group { prefixes: BTreeMap::clone(&prefixes), garp, ..base.clone() };
                if address_interface != interface {
                    group.name = format!("{name}-{address_interface}");
                    group.interface = address_interface;
                    group.unnumbered = true;
                    group.vrrp.virtual_mac = false;
                }
                groups.push(group);
                groups.len() - 1
            });
            groups[index].addresses.push((address.address, address.statement_id));
            groups[index].excluded.extend(address.is_excluded.then_some(address.address));
        }
        if let Some(main) = groups.iter_mut().min_by_key(|group| group.unnumbered) {
            main.routes = routes.into_iter().map(|line| line.item).collect();
            main.rules = rules.into_iter().map(|line| line.item).collect();
        }
        groups.iter_mut().for_each(|group| advertise_if_all_excluded(group, is_ipv6));
        groups
    }
}

/// Returns the `vrrp.interface` of an instance's groups. They get none if one of them could collide there with another
/// instance, which the import would then have to skip.
fn advert_link(
    instance: &VrrpInstance,
    all: &[MergedGroup],
    outcomes: &mut Outcomes,
) -> Option<String> {
    if !instance.shares_advert_link() {
        return None;
    }
    let has_both_families = instance
        .addresses
        .iter()
        .any(|it| it.interface.is_some() && it.address.is_ipv6() != instance.is_ipv6());
    let collides = |other: &VrrpInstance| {
        other.statement_id != instance.statement_id
            && (&other.interface, other.vrrp.vrid) == (&instance.interface, instance.vrrp.vrid)
            && (has_both_families || other.is_ipv6() == instance.is_ipv6())
    };
    if all.iter().any(|group| collides(&group.instance)) {
        let note = format!(
            "another instance has this VRID on {}, so the fleet advertises each address on its own link",
            instance.interface
        );
        outcomes.mark_behaviour_change(instance.statement_id, note);
        return None;
    }
    Some(instance.interface.clone())
}

/// Prepares a group whose addresses are all excluded for advertising them, which the document requires. `is_ipv6` is
/// the family of the instance's own adverts.
fn advertise_if_all_excluded(group: &mut Group, is_ipv6: bool) {
    let mut addresses = group.addresses.iter().map(|(address, _)| *address);
    if group.excluded.is_empty() || !addresses.clone().all(|it| group.excluded.contains(&it)) {
        return;
    }
    let mut is_ipv6_only = addresses.clone().all(|it| it.is_ipv6());
    if group.vrrp.interface.is_some() {
        // The groups of a virtual router share the room in its adverts, so each takes as little as it can.
        let of_family = addresses.clone().find(|it| it.is_ipv6() == is_ipv6);
        if let Some(address) = of_family.or_else(|| addresses.next()) {
            group.excluded.remove(&address);
            is_ipv6_only = address.is_ipv6();
        }
    }
    if is_ipv6_only != is_ipv6 {
        // The instance's peers and password belong to the other family.
        group.vrrp.peers = Peers::Multicast;
        group.vrrp.auth = None;
        // The link of an IPv6 instance need not have an IPv4 address.
        group.unnumbered |= is_ipv6;
        group.vrrp.version = VrrpVersion::V3;
        group.vrrp.advert_interval = group.vrrp.advert_interval.min(*limits::ADVERT_V3.end());
    }
}

fn report_missing_instances(
    directors: &[DirectorConfig],
    groups: &[MergedGroup],
    report: &mut Report,
) {
    for group in groups {
        if group.members.len() < directors.len() {
            let name = &group.instance.name;
            let (defined_in, total) = (group.members.len(), directors.len());
            let allowed = &group.placement.directors;
            let consequence = if allowed.is_empty() {
                String::new()
            } else {
                format!(": `vips[].directors` lets only {} hold it", allowed.join(", "))
            };
            report.remark(format!(
                "vrrp_instance {name} is defined in only {defined_in} of {total} imported files{consequence}"
            ));
        }
    }
}

/// The services of all directors: the first definition of each, and those that equal it.
#[derive(Default)]
struct MergedServices {
    entries: Vec<Entry>,
    /// The index of each first definition, by address, whether the service is IPv6, and port or fwmark.
    index_by_key: BTreeMap<(Option<IpAddr>, bool, Listen), usize>,
}

impl MergedServices {
    /// Adds a service, unless it differs from an earlier one with the same key. Reports any differences.
    ///
    /// An equal service is added too, so that its statements are imported or lost together with the earlier ones.
    fn add(&mut self, entry: Entry, positions: &SourcePositions, outcomes: &mut Outcomes) {
        let key = (entry.address, entry.ipv6, entry.service.listen.clone());
        let index = *self.index_by_key.entry(key).or_insert(self.entries.len());
        let Some(existing) = self.entries.get(index) else {
            self.entries.push(entry);
            return;
        };
        let differences = describe_differences(existing, &entry);
        if differences.is_empty() {
            let copy = with_statement_ids_of(existing, &entry);
            self.entries.extend(copy);
        } else {
            let first_position = positions.describe(existing.origin);
            let text = differences.join("; ");
            let reason = format!(
                "the definition at {first_position} is used instead; this one differs: {text}"
            );
            outcomes.mark_behaviour_change(entry.origin, reason);
        }
    }
}

/// Returns `first` with the statement IDs of `second`, if both have the same real servers, in any order, and the same
/// sorry server.
fn with_statement_ids_of(first: &Entry, second: &Entry) -> Option<Entry> {
    let sorry_server = |entry: &Entry| entry.sorry.map(|(server, _)| server);
    let (PoolSource::Listed(first_servers), PoolSource::Listed(second_servers)) =
        (&first.pool.source, &second.pool.source)
    else {
        return None;
    };
    if first_servers.len() != second_servers.len() || sorry_server(first) != sorry_server(second) {
        return None;
    }
    // A real server may be listed twice. The IDs are stored last to first, so that `pop` keeps their order.
    let mut ids_by_server: BTreeMap<RealServer, Vec<usize>> = BTreeMap::new();
    for (server, id) in second_servers.iter().zip(&second.real_servers).rev() {
        ids_by_server.entry(*server).or_default().push(*id);
    }
    let ids = first_servers.iter().map(|server| ids_by_server.get_mut(server)?.pop());
    Some(Entry {
        origin: second.origin,
        listen: second.listen,
        real_servers: ids.collect::<Option<Vec<usize>>>()?,
        sorry: second.sorry,
        ..first.clone()
    })
}

fn describe_differences(first: &Entry, second: &Entry) -> Vec<String> {
    let to_document = |entry: &Entry| Document {
        pools: vec![comparable_pool(entry)],
        services: vec![entry.service.clone()],
        ..Document::default()
    };
    changes(&to_document(first), &to_document(second))
        .into_iter()
        .map(|line| line.split_once(": ").map_or(line.clone(), |(_, change)| change.to_owned()))
        .collect()
}

/// Returns the entry's pool, sorted wherever the order has no effect.
fn comparable_pool(entry: &Entry) -> Pool {
    let mut pool = entry.pool.clone();
    for check in &mut pool.checks {
        check.only.sort();
    }
    pool.checks.sort();
    if let PoolSource::Listed(servers) = &mut pool.source {
        match entry.service.scheduler {
            // Their hash tables are filled in the order of the servers.
            Scheduler::Sh | Scheduler::Dh | Scheduler::Mh => {}
            // The order decides which of two servers of equal weight gets the traffic.
            Scheduler::Fo | Scheduler::Ovf => servers.sort_by_key(|server| server.weight),
            Scheduler::Rr
            | Scheduler::Wrr
            | Scheduler::Lc
            | Scheduler::Wlc
            | Scheduler::Lblc
            | Scheduler::Lblcr
            | Scheduler::Sed
            | Scheduler::Nq => servers.sort(),
        }
    }
    pool
}
