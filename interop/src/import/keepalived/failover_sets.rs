//! Decides which VIP groups form a failover set.
//!
//! keepalived moves each sync group, and each instance outside one, as a unit. Units that would always be on the same
//! director share a set, so an active/passive setup has only the default set. Other units are merged only where lvsmesh
//! cannot keep them apart, and that is reported.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::model::{Forwarding, PoolSource, SetName};

use super::interpret::{DirectorConfig, VrrpInstance};
use crate::import::intermediate_model::Entry;
use crate::import::object_names;
use crate::import::statement_results::Outcomes;

/// The document's limit on failover sets.
const MAX_SETS: usize = 64;

/// The instances of one VIP group, each with the index of its director, in the order of the files. Never empty.
pub(super) type Instances<'a> = Vec<(usize, &'a VrrpInstance)>;

/// Which directors hold a VIP group, and with which other groups.
#[derive(Clone, Debug, Default)]
pub(super) struct Placement {
    pub failover_set: SetName,
    /// The only directors that may hold the group. Empty allows all.
    pub directors: Vec<String>,
    pub preference: Vec<String>,
    /// Whether only one file is imported, and another director seems to be the group's master.
    pub has_unknown_master: bool,
}

/// Returns the placement of each element of `groups`.
pub(super) fn place_groups(
    groups: &[Instances<'_>],
    directors: &[DirectorConfig],
    entries: &[Entry],
    outcomes: &mut Outcomes,
) -> Vec<Placement> {
    let units = find_units(groups, directors);
    let mut sets = Sets { units: &units, partition: Partition::new(units.len()) };
    let are_all_named = directors.iter().all(|director| director.name.is_some());
    // A `preference` of guessed names may match no node, and then does not keep sets on the same master.
    let are_names_certain = are_all_named && !directors.iter().any(|it| it.is_name_guessed);
    sets.merge_equal_units(are_names_certain && directors.len() > 1, outcomes);
    let owners = address_owners(&units);
    sets.merge_route_sources(&owners, outcomes);
    sets.merge_nat_gateways(entries, &owners, directors.len() == 1, outcomes);
    if directors.iter().any(|it| it.sync_daemon.is_some()) && has_dual_role(groups, entries) {
        for unit in 1..units.len() {
            let reason = "`lvs_sync_daemon` on a director that is also a real server allows only one failover set";
            sets.merge(0, unit, reason, outcomes);
        }
    }
    sets.merge_excess_sets(outcomes);

    let sets = sets.partition.parts();
    let first_order = units.iter().map(|unit| &unit.order).min();
    let names_of = |indexes: &[usize]| -> Vec<String> {
        indexes.iter().filter_map(|&index| directors[index].name.clone()).collect()
    };
    let mut used_names = object_names::UsedNames::from([(SetName::DEFAULT_KEYWORD.to_owned(), 1)]);
    let mut placements = vec![Placement::default(); groups.len()];
    for (set_index, set) in sets.iter().enumerate() {
        let failover_set = if set_index == 0 {
            SetName::DEFAULT
        } else {
            SetName::new(&object_names::unique_name(units[set[0]].name, "set", &mut used_names))
        };
        let set_units = || set.iter().map(|&unit| &units[unit]);
        // The union of the groups' directors, because their intersection could be empty.
        let instances = set_units().flat_map(|unit| &unit.instances);
        let holders: BTreeSet<usize> = instances.map(|&(director, _)| director).collect();
        let is_restricted = are_all_named && holders.len() < directors.len();
        let holder_count = if is_restricted { holders.len() } else { directors.len() };
        let allowed = if is_restricted { names_of(&Vec::from_iter(holders)) } else { Vec::new() };
        for unit in set_units() {
            let has_unknown_master =
                directors.len() == 1 && sets.len() > 1 && Some(&unit.order) != first_order;
            for &group in &unit.groups {
                let instances = &groups[group];
                if instances.len() < holder_count {
                    report_missing_instance(instances[0].1, are_all_named, outcomes);
                }
                let preference = if has_unknown_master {
                    Vec::new()
                } else {
                    names_of(&rank_directors(instances, sets.len() > 1))
                };
                placements[group] = Placement {
                    failover_set: failover_set.clone(),
                    directors: allowed.clone(),
                    preference,
                    has_unknown_master,
                };
            }
        }
    }
    placements
}

fn report_missing_instance(instance: &VrrpInstance, are_all_named: bool, outcomes: &mut Outcomes) {
    let reason = if are_all_named {
        "it moves with an instance that they have"
    } else {
        "`vips[].directors` needs names, from --node NAME=FILE"
    };
    let note = format!("directors whose files lack {} may hold it too: {reason}", instance.name);
    outcomes.mark_behaviour_change(instance.statement_id, note);
}

/// Returns the indexes of a group's directors, highest priority first. With `uses_state`, `state MASTER` wins a tie.
/// Other ties keep the order of the files.
fn rank_directors(instances: &[(usize, &VrrpInstance)], uses_state: bool) -> Vec<usize> {
    let mut ranked = instances.to_vec();
    ranked.sort_by_key(|(_, it)| Reverse((it.vrrp.priority, uses_state && it.starts_as_master)));
    ranked.into_iter().map(|(director, _)| director).collect()
}

/// A sync group, or an instance that is in none.
struct Unit<'a> {
    name: &'a str,
    statement_id: usize,
    /// The indexes of its VIP groups.
    groups: Vec<usize>,
    /// The instances of all its groups.
    instances: Instances<'a>,
    /// Equal for units that prefer the same directors. With a single file, the lowest value is that of the units whose
    /// master it describes.
    order: Vec<usize>,
    /// The interfaces and tracked items, as director index, kind, name and weight.
    dependencies: BTreeSet<(usize, &'a str, &'a str, Option<i32>)>,
}

/// Returns the units in the order of their first groups. A sync group counts even if only one file has it.
fn find_units<'a>(groups: &[Instances<'a>], directors: &[DirectorConfig]) -> Vec<Unit<'a>> {
    let mut partition = Partition::new(groups.len());
    let mut first_groups: BTreeMap<usize, usize> = BTreeMap::new();
    for (group, instances) in groups.iter().enumerate() {
        for (_, id) in instances.iter().filter_map(|(_, it)| it.tracking.sync_group.as_ref()) {
            partition.join(*first_groups.entry(*id).or_insert(group), group);
        }
    }
    let parts = partition.parts();
    let masters =
        parts.iter().map(|members| groups[members[0]][0].1).filter(|it| it.starts_as_master);
    let master_priority = masters.map(|it| it.vrrp.priority).max().unwrap_or(0);
    let are_all_named = directors.iter().all(|director| director.name.is_some());
    let build_unit = |members: Vec<usize>| {
        let first_group = &groups[members[0]];
        let first: &'a VrrpInstance = first_group[0].1;
        let order = match directors.len() {
            // Active/passive files often vary in `state` or in `priority`, so both must point to another master.
            1 => {
                vec![usize::from(!first.starts_as_master && first.vrrp.priority < master_priority)]
            }
            _ if are_all_named => rank_directors(first_group, true),
            // Without `preference`, only different masters are a reason for separate sets.
            _ => rank_directors(first_group, true)[..1].to_vec(),
        };
        let instances: Instances<'a> =
            members.iter().flat_map(|&group| &groups[group]).copied().collect();
        let mut dependencies = BTreeSet::new();
        for &(director, instance) in &instances {
            let own = instance.dependencies();
            dependencies.extend(own.map(|(kind, name, weight)| (director, kind, name, weight)));
        }
        let (name, statement_id) = first.unit();
        Unit { name, statement_id, groups: members, instances, order, dependencies }
    };
    parts.into_iter().map(build_unit).collect()
}

/// Returns the index of the first unit that lists each address.
fn address_owners(units: &[Unit<'_>]) -> BTreeMap<IpAddr, usize> {
    let mut owners = BTreeMap::new();
    for (index, unit) in units.iter().enumerate() {
        for line in unit.instances.iter().flat_map(|(_, it)| &it.addresses) {
            owners.entry(line.address).or_insert(index);
        }
    }
    owners
}

/// The units, partitioned into failover sets.
struct Sets<'a> {
    units: &'a [Unit<'a>],
    partition: Partition,
}

impl Sets<'_> {
    /// Merges the sets of two units that keepalived moved independently, and reports that.
    fn merge(&mut self, first: usize, second: usize, reason: &str, outcomes: &mut Outcomes) {
        if self.partition.join(first, second) {
            let [earlier, later] = [first.min(second), first.max(second)].map(|it| &self.units[it]);
            let note = format!(
                "keepalived moved {} and {} independently, but now they move together: {reason}",
                earlier.name, later.name
            );
            outcomes.mark_behaviour_change(later.statement_id, note);
        }
    }

    /// Merges the units that have the same order and dependencies. Without `has_preference` the order alone decides,
    /// because separate sets would start on different directors.
    fn merge_equal_units(&mut self, has_preference: bool, outcomes: &mut Outcomes) {
        let units = self.units;
        let (mut by_dependencies, mut by_order) = (BTreeMap::new(), BTreeMap::new());
        for (index, unit) in units.iter().enumerate() {
            let equal = *by_dependencies.entry((&unit.order, &unit.dependencies)).or_insert(index);
            self.partition.join(equal, index);
            if !has_preference {
                let first = *by_order.entry(&unit.order).or_insert(index);
                let reason = "to follow their own interfaces and tracking, they need the files of all directors, \
                              with --node NAME=FILE";
                self.merge(first, index, reason, outcomes);
            }
        }
    }

    /// Merges the set of each route with that of its source address, without which the kernel rejects the route.
    fn merge_route_sources(&mut self, owners: &BTreeMap<IpAddr, usize>, outcomes: &mut Outcomes) {
        let units = self.units;
        for (index, unit) in units.iter().enumerate() {
            let routes = unit.instances.iter().flat_map(|(_, it)| &it.routes);
            for source in routes.filter_map(|line| line.item.source) {
                let Some(&owner) = owners.get(&source) else { continue };
                let reason = format!("{source} is the source address of a route");
                self.merge(owner, index, &reason, outcomes);
            }
        }
    }

    /// Merges the set of each NAT service with the units that seem to be the gateway of its real servers, because they
    /// have an address in their network. A gateway has the service's order, unless `is_order_guessed`. If
    /// no unit fits, the gateway may have a host prefix or be a hop away, so all units of that order are merged.
    fn merge_nat_gateways(
        &mut self,
        entries: &[Entry],
        owners: &BTreeMap<IpAddr, usize>,
        is_order_guessed: bool,
        outcomes: &mut Outcomes,
    ) {
        let units = self.units;
        let mut networks: BTreeSet<(usize, IpNet)> = BTreeSet::new();
        for (index, unit) in units.iter().enumerate() {
            for line in unit.instances.iter().flat_map(|(_, it)| &it.addresses) {
                let usual_prefix = if line.address.is_ipv4() { 24 } else { 64 };
                if let Ok(network) = IpNet::new(line.address, line.prefix.unwrap_or(usual_prefix)) {
                    networks.insert((index, network.trunc()));
                }
            }
        }
        let mut nat_servers: BTreeSet<(usize, IpAddr)> = BTreeSet::new();
        for entry in entries.iter().filter(|entry| !entry.service.source_nat) {
            let service_units: BTreeSet<usize> = if let Some(address) = entry.address {
                owners.get(&address).copied().into_iter().collect()
            } else {
                // A firewall mark can match any address of its family.
                let candidates = owners.iter().filter(|(it, _)| it.is_ipv6() == entry.ipv6);
                candidates.map(|(_, &unit)| unit).collect()
            };
            for (server, forwarding) in real_servers(entry) {
                if forwarding == Forwarding::Nat && !server.is_loopback() {
                    nat_servers.extend(service_units.iter().map(|&unit| (unit, server)));
                }
            }
        }
        for (unit, server) in nat_servers {
            let matching = networks.iter().filter(|(_, network)| network.contains(&server));
            let mut gateways: Vec<usize> = matching.map(|&(gateway, _)| gateway).collect();
            if gateways.iter().any(|&gateway| self.partition.are_joined(gateway, unit)) {
                continue;
            }
            let has_same_order = |other: &usize| units[*other].order == units[unit].order;
            gateways.retain(|gateway| is_order_guessed || has_same_order(gateway));
            let certainty = if gateways.is_empty() {
                gateways.extend((0..units.len()).filter(has_same_order));
                "may be"
            } else {
                "seems to be"
            };
            for gateway in gateways {
                let name = units[gateway].name;
                let reason = format!("{name} {certainty} the gateway of NAT real servers");
                self.merge(unit, gateway, &reason, outcomes);
            }
        }
    }

    /// Merges each set beyond the limit into the first one with the same order, or else into the default set.
    fn merge_excess_sets(&mut self, outcomes: &mut Outcomes) {
        let units = self.units;
        let first_units: Vec<usize> = self.partition.parts().iter().map(|set| set[0]).collect();
        let reason = format!("a fleet has at most {MAX_SETS} failover sets");
        for &unit in first_units.iter().skip(MAX_SETS) {
            let mut kept = first_units.iter().copied().take(MAX_SETS);
            let target = kept.find(|&it| units[it].order == units[unit].order).unwrap_or(0);
            self.merge(target, unit, &reason, outcomes);
        }
    }
}

/// Returns the address and forwarding method of each real server and of the sorry server.
fn real_servers(entry: &Entry) -> impl Iterator<Item = (IpAddr, Forwarding)> {
    let listed = match &entry.pool.source {
        PoolSource::Listed(listed) => listed.as_slice(),
        PoolSource::Discovery(_) => &[],
    };
    let servers = listed.iter().chain(entry.sorry.iter().map(|(server, _)| server));
    servers.map(move |server| (server.address, entry.service.forwarding_to(server)))
}

/// Whether a source or unicast peer of the adverts is also a real server that has the VIP.
fn has_dual_role(groups: &[Instances<'_>], entries: &[Entry]) -> bool {
    let addresses: BTreeSet<IpAddr> =
        groups.iter().flatten().flat_map(|(_, it)| it.advert_addresses()).collect();
    let mut servers = entries.iter().flat_map(real_servers);
    servers
        .any(|(address, forwarding)| forwarding != Forwarding::Nat && addresses.contains(&address))
}

/// Disjoint parts of a range of indexes. Holds the lowest index in the part of each index.
struct Partition(Vec<usize>);

impl Partition {
    fn new(len: usize) -> Self {
        Self((0..len).collect())
    }

    fn are_joined(&self, first: usize, second: usize) -> bool {
        self.0[first] == self.0[second]
    }

    /// Joins the parts of two indexes. Returns whether they were separate.
    fn join(&mut self, first: usize, second: usize) -> bool {
        if self.are_joined(first, second) {
            return false;
        }
        let (first, second) = (self.0[first], self.0[second]);
        for lowest in self.0.iter_mut().filter(|it| **it == first.max(second)) {
            *lowest = first.min(second);
        }
        true
    }

    /// Returns the parts, sorted by their lowest indexes.
    fn parts(&self) -> Vec<Vec<usize>> {
        let mut parts: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (index, &lowest) in self.0.iter().enumerate() {
            parts.entry(lowest).or_default().push(index);
        }
        parts.into_values().collect()
    }
}
