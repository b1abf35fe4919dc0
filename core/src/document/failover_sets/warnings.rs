//! Warnings about preferences and services in a document's failover sets.

use std::collections::BTreeSet;

use super::held_groups;
use crate::document::warnings::truncate_warnings;
use crate::model::PoolIndex;
use crate::model::text::summarize;
use crate::model::{Document, Failback, Forwarding, Listen, PoolSource, Service, SetName, Vip};

pub(in crate::document) fn warnings(document: &Document) -> Vec<String> {
    let sets = document.failover_sets();
    let conflicts = sets.iter().filter_map(|set| conflicting_preference_warning(document, set));
    let mut lines = truncate_warnings(conflicts);
    lines.extend(truncate_warnings(excluded_preference_warnings(document)));
    if sets.len() > 1 {
        lines.extend(no_failback_warning(document));
        lines.extend(return_route_warning(document));
        lines.extend(external_mark_warning(document));
    }
    lines
}

/// Returns the name and the most preferred director of each group in `set` that has a `preference`.
fn first_choices<'a>(
    document: &'a Document,
    set: &'a SetName,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    document.groups_in(set).filter_map(|vip| Some((&vip.name, vip.preference.first()?)))
}

fn conflicting_preference_warning(document: &Document, set: &SetName) -> Option<String> {
    let mut choices = first_choices(document, set);
    let (group, director) = choices.next()?;
    let (other_group, other_director) = choices.find(|(_, first)| *first != director)?;
    Some(format!(
        "vips[].preference: `{group}` prefers {director} and `{other_group}` prefers {other_director}, but they have \
         one holder; elections prefer {director}, and there is no failback between them; to separate the groups, give \
         one another `failover_set`"
    ))
}

/// Warns about a preferred director that another group of the same set excludes.
fn excluded_preference_warnings(document: &Document) -> impl Iterator<Item = String> {
    // The first group of each set for each distinct list of directors.
    let mut lists = BTreeSet::new();
    let restricting: Vec<&Vip> = document
        .held()
        .filter(|it| !it.directors.is_empty() && lists.insert((&it.failover_set, &it.directors)))
        .collect();
    held_groups(document).filter_map(move |(index, vip)| {
        let mut restricted = restricting.iter().filter(|it| it.failover_set == vip.failover_set);
        restricted.find_map(|other| {
            let name = vip.preference.iter().find(|name| !other.directors.contains(name))?;
            Some(format!(
                "vips[{index}].preference: {name} never holds this group, because `{}` is in the same failover set \
                 and does not list it in `directors`",
                other.name
            ))
        })
    })
}

/// Warns if sets prefer different directors, but never return to them.
fn no_failback_warning(document: &Document) -> Option<String> {
    if document.fleet.failback != Failback::Never {
        return None;
    }
    let mut choices = document
        .failover_sets()
        .into_iter()
        .filter_map(|set| Some((set, first_choices(document, set).next()?.1)));
    let (set, director) = choices.next()?;
    let (other_set, other_director) = choices.find(|(_, first)| *first != director)?;
    Some(format!(
        "fleet.failback: failover set `{set}` prefers {director} and `{other_set}` prefers {other_director}, but under \
         `never` they can stay on one director after a failure; `delayed` or `immediate` moves them back"
    ))
}

/// Lists the services that match `predicate`, or returns `None` if there are none.
fn service_names(document: &Document, predicate: impl Fn(&Service) -> bool) -> Option<String> {
    let services = document.services.iter().filter(|it| predicate(it));
    let names: Vec<&str> = services.map(|it| it.name.as_str()).collect();
    (!names.is_empty()).then(|| summarize(&names))
}

/// Warns about NAT services whose replies follow the real servers' own routes.
fn return_route_warning(document: &Document) -> Option<String> {
    let pools = PoolIndex::new(document);
    let uses_nat = |service: &Service| {
        pools.tiers(service).any(|pool| match &pool.source {
            PoolSource::Listed(listed) => listed.iter().any(|it| {
                service.forwarding_to(it) == Forwarding::Nat && !it.address.is_loopback()
            }),
            PoolSource::Discovery(_) => service.forwarding == Forwarding::Nat,
        })
    };
    let names =
        service_names(document, |it| it.gateway.is_none() && !it.source_nat && uses_nat(it))?;
    Some(format!(
        "services[].gateway: the real servers of {names} must route NAT replies through an address in the service's \
         own failover set, because other sets may be on another director; set `gateway` or `source_nat`"
    ))
}

fn external_mark_warning(document: &Document) -> Option<String> {
    let names =
        service_names(document, |it| matches!(it.listen, Listen::Mark { marking: None, .. }))?;
    Some(format!(
        "services[].fwmark: your firewall rules for {names} must not mark packets to another failover set's \
         addresses, or a director that is also a real server forwards them in a loop; `ports` lets lvsmesh set the mark"
    ))
}
