//! Predicts what clients will notice of a change: outages, gaps, and effects that cannot be foreseen.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::successions::{Succession, successions};
use super::{Findings, ProjectedState, Usage, addresses, keys, notify_scripts, services};
use crate::doctor::OwnInterface;
use crate::doctor::notify_targets::NotifyTarget;
use crate::document::changed_keys::{self, ChangedKeys};
use crate::failover::director_ranking::Programs;
use crate::model::{Document, NodeId, SetName, Vip};
use crate::state::State;

/// What clients notice of a change, from the least to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    Harmless,
    /// An address or a service is not served for a short time.
    Gap,
    /// The effect depends on something that the fleet does not know.
    Unpredictable,
    /// An address, a port, a VIP group or a service that works now does not work afterwards.
    Outage,
}

/// One effect of a change on clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientEffect {
    pub impact: Impact,
    /// The VIPs that are affected as a whole. Empty if the effect concerns only a service or a key.
    pub addresses: Vec<IpAddr>,
    /// One line for the operator.
    pub description: String,
}

impl ClientEffect {
    pub(super) const fn new(impact: Impact, description: String) -> Self {
        Self { impact, addresses: Vec::new(), description }
    }
}

/// What the directors report at the time of the preview.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveDirectors {
    /// The voting directors that have answered, each with the names of its interfaces if it reports them.
    pub interfaces: BTreeMap<NodeId, Option<BTreeSet<String>>>,
    /// The holder of each failover set that has one.
    pub holders: BTreeMap<SetName, NodeId>,
    /// The VIP groups that the fleet is known not to serve, for example because another VRRP router does.
    pub unserved_groups: BTreeSet<String>,
    /// The interfaces with their addresses, of the directors that report them.
    pub own_interfaces: BTreeMap<NodeId, Vec<OwnInterface>>,
    /// The result of each director's unweighted tracked items for a failover set, where it is reported.
    pub tracked: BTreeMap<(SetName, NodeId), Programs>,
    /// The objects that each director's notify settings name, where they are reported.
    pub notify_targets: BTreeMap<NodeId, Vec<NotifyTarget>>,
    /// Empty unless the change needs it: see [`NeededDetails`](super::NeededDetails).
    pub usage: BTreeMap<NodeId, Usage>,
}

/// Returns the effects on clients of the change from `state` to `projected`, the worst first. Groups on trial and their
/// services have none.
#[must_use]
pub fn client_effects(
    state: &State,
    projected: &ProjectedState,
    directors: &LiveDirectors,
) -> Vec<ClientEffect> {
    tried_client_effects(state, projected, directors, &Findings::default())
}

/// Like [`client_effects`], with what trying the change has shown.
#[must_use]
pub fn tried_client_effects(
    state: &State,
    projected: &ProjectedState,
    directors: &LiveDirectors,
    findings: &Findings,
) -> Vec<ClientEffect> {
    let mut effects = addresses::effects(state, &projected.next, directors);
    effects.extend(findings.conflict_effects(state, directors));
    let old = state.declared_document();
    let new = projected.next.document();
    let successions = successions(old, new);
    effects.extend(services::effects(state, projected, directors, &successions, findings));
    // A real server that fails loses its connections, which is worth a line unless there is an outage anyway.
    let has_outage = effects.iter().any(|it| it.impact == Impact::Outage);
    let is_settled = |pool: &str| {
        findings.complete_pools.get(pool).is_some_and(|all_pass| *all_pass || has_outage)
    };
    effects.extend(unpredictable_keys(old, new, &successions, is_settled));
    effects.extend(notify_scripts::effects(state, new, directors, &successions));
    // A service that succeeds several can have the same effect on the clients of each.
    let mut descriptions = BTreeSet::new();
    effects.retain(|effect| descriptions.insert(effect.description.clone()));
    effects.sort_by_key(|effect| std::cmp::Reverse(effect.impact));
    effects
}

/// Reports the changed keys whose effect cannot be foreseen. `new` has no groups on trial. `is_settled` tells by
/// a pool's name whether trying has shown the effect of its health checks.
fn unpredictable_keys(
    old: &Document,
    new: &Document,
    successions: &[Succession<'_>],
    is_settled: impl Fn(&str) -> bool,
) -> Vec<ClientEffect> {
    let mut effects = describe_keys("fleet", &changed_keys::of_fleet(&old.fleet, &new.fleet));

    let old_groups = by_name(&old.vips, |vip| &vip.name);
    for vip in &new.vips {
        // These keys of a new group can affect the clients of the others.
        let bare =
            || Vip { routes: Vec::new(), rules: Vec::new(), arbiters: Vec::new(), ..vip.clone() };
        let changed = match old_groups.get(&vip.name) {
            Some(old) if old.is_routed() == vip.is_routed() || old.trial => {
                changed_keys::of_group(old, vip)
            }
            Some(_) | None => changed_keys::of_group(&bare(), vip),
        };
        effects.extend(describe_keys(&format!("vips/{}", vip.name), &changed));
    }

    let old_pools = by_name(&old.pools, |pool| &pool.name);
    let new_pools = by_name(&new.pools, |pool| &pool.name);
    let mut used_pools: BTreeSet<&String> = BTreeSet::new();
    for service in &new.services {
        let mut name = Some(&service.pool);
        while let Some(pool) =
            name.filter(|it| used_pools.insert(*it)).and_then(|it| new_pools.get(it))
        {
            name = pool.sorry.as_ref().and_then(|sorry| sorry.pool.as_ref());
        }
    }
    let mut pool_pairs: BTreeSet<(&String, &String)> =
        used_pools.into_iter().map(|name| (name, name)).collect();
    pool_pairs.extend(successions.iter().map(|it| (&it.old.pool, &it.new.pool)));
    for (old_name, name) in pool_pairs {
        if let Some((old, new)) = old_pools.get(old_name).zip(new_pools.get(name)) {
            let mut changed = changed_keys::of_pool(old, new);
            if is_settled(name) {
                changed.retain(|path, _| path.split('.').next() != Some("check"));
            }
            effects.extend(describe_keys(&format!("pools/{name}"), &changed));
        }
    }

    for Succession { old, new } in successions {
        let changed = changed_keys::of_service(old, new);
        effects.extend(describe_keys(&format!("services/{}", new.name), &changed));
    }
    effects
}

pub(super) fn by_name<T>(objects: &[T], name: fn(&T) -> &String) -> BTreeMap<&String, &T> {
    objects.iter().map(|object| (name(object), object)).collect()
}

/// Returns one effect for each reason. It names a map that is added or removed, but not that map's keys.
fn describe_keys(object: &str, changed: &ChangedKeys) -> Vec<ClientEffect> {
    let mut paths_by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut last_named = String::new();
    for (path, (map, key)) in changed {
        let Some(reason) = keys::unpredictable_reason(map, key) else { continue };
        if last_named.is_empty() || !path.starts_with(&last_named) {
            paths_by_reason.entry(reason).or_default().push(path);
            last_named = format!("{path}.");
        }
    }
    let describe = |(reason, paths): (&str, Vec<&str>)| {
        let verb = if paths.len() == 1 { "changes" } else { "change" };
        let description = format!("{object}: `{}` {verb}, and {reason}", paths.join("`, `"));
        ClientEffect::new(Impact::Unpredictable, description)
    };
    paths_by_reason.into_iter().map(describe).collect()
}
