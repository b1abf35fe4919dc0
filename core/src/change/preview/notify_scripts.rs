//! Finds the notify settings in the directors' `agent.toml` that a change detaches from a VIP group or a service which
//! clients keep using. A script that assigns a provider's address or promotes a database would no longer run.

use std::collections::{BTreeMap, BTreeSet};

use super::client_effects::{ClientEffect, Impact, LiveDirectors};
use super::successions::Succession;
use crate::doctor::notify_targets::{NotifyObject, NotifyTarget, keepalived_service_names};
use crate::document::groups_by_scoped_address;
use crate::kernel_diff::ServiceKey;
use crate::kernel_target::service_keys;
use crate::model::text::summarize;
use crate::model::{Document, VipIndex};
use crate::state::State;

/// An object that settings can name before the change, and what they must name instead afterwards.
struct Renaming {
    old: NotifyObject,
    new: NotifyObject,
    /// Whether `new` was another object before the change, so that its settings are not meant for `old`.
    is_merge: bool,
}

pub(super) fn effects(
    state: &State,
    new: &Document,
    directors: &LiveDirectors,
    successions: &[Succession<'_>],
) -> Vec<ClientEffect> {
    if directors.notify_targets.values().all(Vec::is_empty) {
        return Vec::new();
    }
    let old = state.document();
    let mut renamings = renamed_groups(old, new);
    renamings.extend(renamed_services(old, new, successions));

    let mut effects = Vec::new();
    for renaming in renamings {
        let mut directors_by_key: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (id, targets) in &directors.notify_targets {
            let Some(director) = state.member(*id) else { continue };
            for key in renaming.detached_keys(targets) {
                directors_by_key.entry(key).or_default().insert(&director.name);
            }
        }
        for (key, names) in directors_by_key {
            let description = format!(
                "`{key}` in the agent.toml of {} no longer applies, because {} becomes {}",
                summarize(names),
                renaming.old,
                renaming.new
            );
            effects.push(ClientEffect::new(Impact::Outage, description));
        }
    }
    effects
}

impl Renaming {
    /// Returns the keys among one director's `targets` that name the old object, unless the director is prepared with
    /// as many settings for the new one.
    fn detached_keys<'a>(&self, targets: &'a [NotifyTarget]) -> Vec<&'a str> {
        let keys_of = |object: &NotifyObject| -> Vec<&'a str> {
            targets.iter().filter(|it| it.object == *object).map(|it| it.key.as_str()).collect()
        };
        let old_keys = keys_of(&self.old);
        let is_prepared = !self.is_merge && keys_of(&self.new).len() >= old_keys.len();
        if is_prepared { Vec::new() } else { old_keys }
    }
}

/// Returns the groups that keep none of their addresses, while another group takes some over.
fn renamed_groups(old: &Document, new: &Document) -> Vec<Renaming> {
    let owners = groups_by_scoped_address(new.vips.iter());
    let mut renamings = Vec::new();
    for vip in old.held() {
        let new_owners = vip.addresses.iter().filter_map(|it| owners.get(&vip.scoped(*it)));
        let names: Vec<&String> = new_owners.map(|owner| &owner.name).collect();
        if let Some(&name) = names.first().filter(|_| !names.contains(&&vip.name)) {
            renamings.push(Renaming {
                old: NotifyObject::Group(vip.name.clone()),
                new: NotifyObject::Group(name.clone()),
                is_merge: old.vip(name).is_some(),
            });
        }
    }
    renamings
}

/// Returns the IPVS services that a new one replaces, as after a change of the firewall mark. The name of a service in
/// the document does not matter to a script.
fn renamed_services(
    old: &Document,
    new: &Document,
    successions: &[Succession<'_>],
) -> Vec<Renaming> {
    let old_names = keepalived_service_names(old);
    let new_names = keepalived_service_names(new);
    let old_groups = VipIndex::new(old);
    let new_groups = VipIndex::new(new);
    let mut renamings = Vec::new();
    for succession in successions {
        let Some((old_vip, new_vip)) =
            old_groups.get(&succession.old.vip).zip(new_groups.get(&succession.new.vip))
        else {
            continue;
        };
        let successors = service_keys(succession.new, new_vip);
        for key in service_keys(succession.old, old_vip) {
            let name = key.keepalived_name();
            if new_names.contains(&name) {
                continue;
            }
            let mut candidates = successors
                .iter()
                .filter(|it| it.is_ipv6() == key.is_ipv6())
                .map(ServiceKey::keepalived_name);
            if let Some(successor) = candidates.find(|it| !old_names.contains(it)) {
                renamings.push(Renaming {
                    old: NotifyObject::Service(name),
                    new: NotifyObject::Service(successor),
                    is_merge: false,
                });
            }
        }
    }
    renamings
}

#[cfg(test)]
mod tests {
    use super::super::tests::{apply, directors, document, fleet_with, ip};
    use super::super::{ProjectedState, client_effects};
    use super::*;
    use crate::model::{Listen, NodeId, Vip};

    fn group(name: &str) -> NotifyObject {
        NotifyObject::Group(name.to_owned())
    }

    fn service(name: &str) -> NotifyObject {
        NotifyObject::Service(name.to_owned())
    }

    fn rename_group(document: &mut Document) {
        document.vips[0].name = "www".into();
        document.services[0].vip = "www".into();
    }

    /// Returns the outages that name a script, if the standby has a script for each of `objects`.
    fn script_outages(
        before: &Document,
        objects: &[NotifyObject],
        change: fn(&mut Document),
    ) -> Vec<String> {
        let targets = objects.iter().enumerate().map(|(index, object)| NotifyTarget {
            key: format!("notify.script.s{index}"),
            object: object.clone(),
        });
        let notify_targets = [(NodeId(2), targets.collect())].into();
        let directors = LiveDirectors { notify_targets, ..directors() };
        let mut after = before.clone();
        change(&mut after);
        let state = fleet_with(before);
        let projected = ProjectedState::new(&state, Some(apply(after))).unwrap();
        let mut effects = client_effects(&state, &projected, &directors);
        effects.retain(|it| it.impact == Impact::Outage && it.description.contains("notify."));
        effects.into_iter().map(|it| it.description).collect()
    }

    #[test]
    fn renaming_a_group_that_a_script_names_is_an_outage() {
        let expected = "`notify.script.s0` in the agent.toml of lvs-2 no longer applies, because VIP group `web` \
                        becomes VIP group `www`";
        assert_eq!(script_outages(&document(), &[group("web")], rename_group), [expected]);

        let reuse_name = |document: &mut Document| {
            rename_group(document);
            document.vips.push(Vip::new("web", "eth0", 52, vec![ip(110)]));
        };
        assert_eq!(script_outages(&document(), &[group("web")], reuse_name), [expected]);

        let mut two_groups = document();
        two_groups.vips.push(Vip::new("www", "eth0", 52, vec![ip(110)]));
        let merge = |document: &mut Document| {
            document.vips.pop();
            document.vips[0].addresses.push(ip(110));
            rename_group(document);
        };
        assert_eq!(script_outages(&two_groups, &[group("web"), group("www")], merge), [expected]);
    }

    #[test]
    fn change_that_leaves_a_script_for_the_object_is_no_outage() {
        let assert_harmless = |objects: &[NotifyObject], change: fn(&mut Document)| {
            assert_eq!(script_outages(&document(), objects, change), [""; 0], "{objects:?}");
        };
        assert_harmless(&[group("other")], rename_group);
        assert_harmless(&[group("web"), group("www")], rename_group);
        assert_harmless(&[group("web")], |document| {
            document.vips[0].addresses.pop();
            document.vips.push(Vip::new("www", "eth0", 52, vec![ip(101)]));
        });
        let http = [service("[192.0.2.100]:tcp:80")];
        assert_harmless(&http, rename_group);
        assert_harmless(&http, |document| document.services[0].name = "site".into());
    }

    #[test]
    fn changing_the_mark_of_a_service_that_a_script_names_is_an_outage() {
        let mut before = document();
        before.services[0].listen = Listen::Mark { mark: 8, marking: None };
        let change = |document: &mut Document| {
            document.services[0].listen = Listen::Mark { mark: 9, marking: None };
        };
        let outages = script_outages(&before, &[service("FWM 8")], change);
        assert_eq!(outages.len(), 1);
        assert!(outages[0].ends_with("service `FWM 8` becomes service `FWM 9`"), "{outages:?}");
    }
}
