//! Builds the `track` section of each director's `agent.toml`, once its instances have their failover sets.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::SetName;

use super::interpret::{DirectorConfig, VrrpInstance};
use crate::agent_config::{Entry, Section};
use crate::import::object_names;
use crate::import::statement_results::Outcomes;

/// The kind and the name of a tracked item.
type ItemKey<'a> = (&'a str, &'a str);

/// Sets `tracked_items` of each director.
pub(super) fn build_track_sections(directors: &mut [DirectorConfig], outcomes: &mut Outcomes) {
    let instances = directors.iter().flat_map(|director| &director.instances);
    let set_count = instances.map(|it| &it.failover_set).collect::<BTreeSet<_>>().len();
    for director in directors {
        director.tracked_items = build_section(director, set_count, outcomes);
    }
}

fn build_section(director: &DirectorConfig, set_count: usize, outcomes: &mut Outcomes) -> Section {
    let mut by_set: BTreeMap<&SetName, Vec<&VrrpInstance>> = BTreeMap::new();
    for instance in &director.instances {
        by_set.entry(&instance.failover_set).or_default().push(instance);
    }
    let mut section = Section::default();
    // An item that two sets track with different weights becomes two entries.
    let mut items: BTreeMap<(ItemKey<'_>, Entry), Vec<String>> = BTreeMap::new();
    for (set, instances) in by_set {
        let priority = base_priority(&instances);
        if set_count > 1 {
            section.set_priorities.extend(priority.map(|priority| (set.to_string(), priority)));
        } else {
            section.priority = priority;
        }
        for item in items_of_set(&instances, outcomes) {
            items.entry(item).or_default().push(set.to_string());
        }
    }
    let local_items = director.local_server_checks.iter().map(|(vip, item)| {
        let owner =
            director.instances.iter().find(|it| it.addresses.iter().any(|it| it.address == *vip));
        let sets = Vec::from_iter(owner.map(|instance| instance.failover_set.to_string()));
        (((item.kind, item.name.as_str()), item.entry.clone()), sets)
    });
    let mut used_names = object_names::UsedNames::new();
    for (((kind, name), entry), sets) in items.into_iter().chain(local_items) {
        let entries = match kind {
            "track_script" => &mut section.script,
            "track_process" => &mut section.process,
            "track_file" => &mut section.file,
            "track_port" => &mut section.port,
            _ => &mut section.interface,
        };
        let sets = (1..set_count).contains(&sets.len()).then_some(sets);
        let name = object_names::unique_name(name, "track", &mut used_names);
        entries.insert(name, Entry { sets, ..entry });
    }
    section
}

/// Returns the priority of the first instance that has a tracking weight, or else of the first instance.
fn base_priority(instances: &[&VrrpInstance]) -> Option<u8> {
    let weighted =
        instances.iter().find(|it| it.tracking.items.iter().any(|it| it.entry.weight.is_some()));
    weighted.or(instances.first()).map(|instance| instance.vrrp.priority)
}

/// Returns what the instances of one set track. An unweighted item is mandatory, as in keepalived, unless that would
/// also stop an instance that does not depend on it.
fn items_of_set<'a>(
    instances: &[&'a VrrpInstance],
    outcomes: &mut Outcomes,
) -> BTreeMap<ItemKey<'a>, Entry> {
    let mut items: BTreeMap<ItemKey<'a>, Entry> = BTreeMap::new();
    let mut units: BTreeMap<usize, BTreeSet<ItemKey<'a>>> = BTreeMap::new();
    for &instance in instances {
        let (_, unit_id) = instance.unit();
        let dependencies = instance.dependencies().map(|(kind, name, _)| (kind, name));
        units.entry(unit_id).or_default().extend(dependencies);
        for item in &instance.tracking.items {
            items.entry((item.kind, item.name.as_str())).or_insert_with(|| item.entry.clone());
        }
    }
    for (key, entry) in items.iter_mut().filter(|(_, entry)| entry.weight.is_none()) {
        match units.iter().find(|(_, unit)| !unit.contains(key)) {
            None => entry.mandatory = Some(true),
            Some((id, _)) => {
                let name = key.1;
                let note = format!(
                    "`{name}` is not mandatory, because this instance does not track it: a director on which it \
                     fails holds the VIPs if no other is healthier"
                );
                outcomes.mark_behaviour_change(*id, note);
            }
        }
    }
    items
}
