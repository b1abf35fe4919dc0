//! The rules of `vips[].trial`: which groups must agree on it, and which changes may start or end a trial (ADR 0007).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::grammar::{Fault, Faults, Findings};
use super::vip::{groups_by_address, groups_by_scoped_address};
use crate::model::{Coexist, Document, Vip};
use crate::vrrp::virtual_router::shared_routers;

/// A key by which one VIP group depends on an address of another, or shares its adverts.
struct Link<'a> {
    path: String,
    groups: [&'a Vip; 2],
}

fn links(document: &Document) -> Vec<Link<'_>> {
    let by_name: BTreeMap<&str, &Vip> =
        document.vips.iter().map(|vip| (vip.name.as_str(), vip)).collect();
    let group = |name: &str| by_name.get(name).copied();
    let mut links = Vec::new();
    for (index, service) in document.services.iter().enumerate() {
        let gateway = service.gateway.as_deref().and_then(group);
        if let Some((vip, gateway)) = group(&service.vip).zip(gateway) {
            links.push(Link { path: format!("services[{index}].gateway"), groups: [vip, gateway] });
        }
    }
    let owners = groups_by_address(&document.vips);
    for (index, vip) in document.vips.iter().enumerate() {
        for (position, route) in vip.routes.iter().enumerate() {
            if let Some(owner) = route.source.and_then(|source| group(owners.get(&source)?)) {
                let path = format!("vips[{index}].routes[{position}].source");
                links.push(Link { path, groups: [vip, owner] });
            }
        }
    }
    for groups in shared_routers(document.vips.iter().enumerate()) {
        for ((_, earlier), (index, vip)) in groups.iter().zip(&groups[1..]) {
            links.push(Link {
                path: format!("vips[{index}].vrrp.interface"),
                groups: [vip, earlier],
            });
        }
    }
    links
}

pub(super) fn validate(document: &Document, findings: &mut Findings) {
    if document.trial_groups().next().is_none() {
        return;
    }
    for Link { path, groups: [first, second] } in links(document) {
        if first.trial == second.trial {
            continue;
        }
        let (on_trial, active) = if first.trial { (first, second) } else { (second, first) };
        let message = format!(
            "links VIP group `{}`, which is on trial, with `{}`, which is not",
            on_trial.name, active.name
        );
        findings
            .add(path, message)
            .hint("give both groups the same `trial` in one change, for example with `lvsctl edit`")
            .depends_on(["vips[*].trial".to_owned()]);
    }
}

/// Returns `group` and the groups that must agree with it on `trial`, directly or through others.
#[must_use]
pub fn linked_groups(document: &Document, group: &str) -> BTreeSet<String> {
    let links = links(document);
    let mut linked = BTreeSet::from([group.to_owned()]);
    let mut known_count = 0;
    while known_count < linked.len() {
        known_count = linked.len();
        for Link { groups, .. } in &links {
            if groups.iter().any(|vip| linked.contains(&vip.name)) {
                linked.extend(groups.map(|vip| vip.name.clone()));
            }
        }
    }
    linked
}

/// A group that is on trial in one document, and its counterpart that is not on trial in another.
struct Overlap<'a> {
    on_trial: &'a Vip,
    active: &'a Vip,
}

/// Pairs each group on trial in `with_trial` with a group of `other` that lacks the key and has one of its addresses.
/// A group without addresses is identified by its name.
fn overlaps<'a>(with_trial: &'a Document, other: &'a Document) -> Vec<Overlap<'a>> {
    if with_trial.trial_groups().next().is_none() {
        return Vec::new();
    }
    let active_groups = || other.vips.iter().filter(|vip| !vip.trial);
    let by_address = groups_by_scoped_address(active_groups());
    let by_name: BTreeMap<&String, &Vip> = active_groups().map(|vip| (&vip.name, vip)).collect();
    let overlap = |on_trial: &'a Vip| {
        let namesake = by_name
            .get(&on_trial.name)
            .filter(|active| active.addresses.is_empty() || on_trial.addresses.is_empty());
        let mut scoped = on_trial.addresses.iter().map(|it| on_trial.scoped(*it));
        let active = scoped.find_map(|it| by_address.get(&it)).or(namesake)?;
        Some(Overlap { on_trial, active })
    };
    with_trial.trial_groups().filter_map(overlap).collect()
}

fn key_path(document: &Document, group: &Vip, key: &str) -> String {
    let index = document.vips.iter().position(|vip| vip.name == group.name).unwrap_or_default();
    format!("vips[{index}].{key}")
}

/// Returns why `next` may not replace `current`.
#[must_use]
pub fn change_faults(current: &Document, next: &Document) -> Vec<Fault> {
    let mut faults = Faults::default();
    for Overlap { on_trial, active } in overlaps(next, current) {
        let shared = on_trial.addresses.iter().find(|address| active.addresses.contains(address));
        let subject = match shared {
            Some(address) => format!("{address} is in VIP group `{}`, which", active.name),
            None => format!("VIP group `{}`", active.name),
        };
        faults.hint(
            &key_path(next, on_trial, "trial"),
            format!(
                "{subject} is not on trial now; a trial cannot start again, because the fleet would stop serving it"
            ),
            format!(
                "remove `trial: true` from the file, or start from the output of `lvsctl get`. To return the VIP to \
                 keepalived, use `lvsctl vip yield {}`",
                active.name
            ),
        );
    }
    faults.0
}

/// Returns why `next` must not be rolled back to `target` automatically.
#[must_use]
pub fn rollback_fault(target: &Document, next: &Document) -> Option<Fault> {
    let Overlap { on_trial, active } = overlaps(target, next).into_iter().next()?;
    Some(Fault {
        path: key_path(next, active, "trial"),
        message: format!(
            "this change ends the trial of VIP group `{}`, which no rollback can undo",
            on_trial.name
        ),
        hint: Some("end the trial in a change without --confirm-within".to_owned()),
    })
}

/// Names each trial that replacing `current` with `next` ends.
#[must_use]
pub fn change_warnings(current: &Document, next: &Document) -> Vec<String> {
    let warning = |Overlap { on_trial, active }| {
        let claim = match active.vrrp.coexist {
            _ if active.is_routed() => "the directors announce its addresses",
            Coexist::Yield => "the fleet claims it if no other master serves it",
            Coexist::Contest => "the fleet takes it from a master with a lower priority",
        };
        format!(
            "vips/{}: this change ends the trial, and cannot be undone: agents configure their kernels for the group, \
             and {claim}",
            on_trial.name
        )
    };
    overlaps(current, next).into_iter().map(warning).collect()
}
