//! Derives the facts for the verdicts that one node publishes, from its own claims and the other voters' reports.
//!
//! These inputs have different ages: a report is up to two seconds old, and the loss of a holder is recorded only after
//! the time that a takeover may need.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::{Facts, Holder, Holding, Reason};
use crate::failover::FleetView;
use crate::failover::director_ranking::Fitness;
use crate::model::{NodeId, SetName, Vip};
use crate::state::State;

/// What a node knows at first hand about the VIP groups.
#[derive(Clone, Debug, Default)]
pub struct OwnClaims {
    pub id: NodeId,
    pub holds_default_set: bool,
    /// Whether the node holds the default set without a lease.
    pub is_unleased: bool,
    /// The VIPs that the node has on an interface, or answers for.
    pub served: BTreeSet<IpAddr>,
    pub claimed: BTreeSet<String>,
    /// The groups of which a VRRP router outside the fleet is master.
    pub foreign: BTreeSet<String>,
    /// By claimed group: why one of its addresses is not served.
    pub unserved_addresses: BTreeMap<String, String>,
    /// By group: why the node cannot claim it.
    pub unclaimable: BTreeMap<String, String>,
    /// Display names of the IPVS services that the node's kernel rejects.
    pub refused: BTreeSet<String>,
    /// By failover set: why the latest run of an `ensure` script has failed.
    pub script_failures: BTreeMap<SetName, String>,
    /// By group: why its `ensure` script has not succeeded since the claim.
    pub unconfirmed: BTreeMap<String, String>,
}

impl Facts {
    /// Derives the holders and their problems. `views` has the latest reports for each failover set.
    #[must_use]
    pub fn observed(state: &State, views: &BTreeMap<SetName, FleetView>, own: &OwnClaims) -> Self {
        let mut facts = Self::recorded(state);
        // A service that this kernel refuses is served while another director is ready.
        for group in facts.routed.values_mut() {
            if matches!(group.reason, Some(Reason::DirectorsNotReady { ready: 0, .. })) {
                group.refused.clone_from(&own.refused);
            }
        }
        for view in views.values().filter(|view| !view.set.is_default()) {
            facts.in_named_sets.extend(own.named_set_holdings(state, view));
        }
        let no_reports = FleetView::default();
        let view = views.get(&SetName::DEFAULT).unwrap_or(&no_reports);
        if own.holds_default_set {
            facts.holding =
                Holding::By(Holder { unleased: own.is_unleased, ..own.problems(state, view) });
        } else if let Holding::By(recorded) = &mut facts.holding {
            // The recorded holder may have given the set up already.
            recorded.unclaimable = unclaimable_by_all(view);
        }
        facts
    }
}

/// Returns the VIP groups of `set` that a node does not serve: it has none of the group's addresses, or the group has
/// no addresses and is not claimed.
#[must_use]
pub fn silent_groups(
    state: &State,
    set: &SetName,
    served: &BTreeSet<IpAddr>,
    claimed: &BTreeSet<String>,
) -> BTreeSet<String> {
    let is_served =
        |vip: &Vip| vip.is_served_by(claimed.contains(&vip.name), |it| served.contains(&it));
    let silent = state.document().groups_in(set).filter(|vip| !is_served(vip));
    silent.map(|vip| vip.name.clone()).collect()
}

impl OwnClaims {
    /// Collects this node's problems as the holder of the set that `view` describes.
    fn problems(&self, state: &State, view: &FleetView) -> Holder {
        let mut holder = reported_problems(view, self.id);
        holder.silent = silent_groups(state, &view.set, &self.served, &self.claimed);
        holder.failing = holder.failing.or_else(|| self.script_failures.get(&view.set).cloned());
        holder.unconfirmed.clone_from(&self.unconfirmed);
        holder.incomplete.extend(self.unserved_addresses.clone());
        holder.unclaimable.clone_from(&self.unclaimable);
        holder.refused.clone_from(&self.refused);
        holder
    }

    /// Returns the holder of each group in a named set, according to the directors' fitness reports.
    fn named_set_holdings(&self, state: &State, view: &FleetView) -> Vec<(String, Arc<Holding>)> {
        let own_id = self.id;
        let foreign: BTreeSet<String> = self.foreign.difference(&self.claimed).cloned().collect();
        // Reports do not list claims, but a holder that is not partial has every group that it can claim.
        let has_group = |id: NodeId, group: &String| match view.nodes.get(&id) {
            _ if id == own_id => self.claimed.contains(group),
            Some(node) => !node.yielding && node.fitness.groups[group].can_claim(),
            None => false,
        };
        let holders: Vec<NodeId> = view.holders().map(|(id, _)| id).collect();
        let is_contested =
            |group: &&String| holders.iter().filter(|id| has_group(**id, group)).count() > 1;
        let holding_of = |id: NodeId| {
            let holder = if id == own_id {
                self.problems(state, view)
            } else {
                Holder { silent: foreign.clone(), ..reported_problems(view, id) }
            };
            let contested = view.groups.iter().filter(is_contested).cloned().collect();
            Arc::new(Holding::By(Holder { contested, ..holder }))
        };
        let holdings: Vec<(NodeId, Arc<Holding>)> =
            holders.iter().map(|id| (*id, holding_of(*id))).collect();
        // Until the loss is recorded, the reports may only show the gap of a takeover.
        let is_uncertain = view.directors.iter().any(|id| !view.nodes.contains_key(id))
            || state.events().reported_state().current_holder(&view.set).is_some();
        let group_holding = |group: &String| {
            let best = holdings.iter().max_by_key(|(id, _)| {
                let node = view.nodes.get(id);
                let can_claim = node.is_some_and(|it| it.fitness.groups[group].can_claim());
                (has_group(*id, group), *id != own_id && can_claim)
            });
            let holding = match best {
                Some((_, holding)) => Arc::clone(holding),
                None if foreign.contains(group) => Arc::new(Holding::Foreign),
                None if is_uncertain => Arc::new(Holding::Unknown),
                None => Arc::new(Holding::Nobody),
            };
            (group.clone(), holding)
        };
        view.groups.iter().map(group_holding).collect()
    }
}

/// Collects the problems of the holder `id` that its fitness report shows.
fn reported_problems(view: &FleetView, id: NodeId) -> Holder {
    Holder::of(view, id, view.nodes.get(&id).map_or(&Fitness::default(), |node| &node.fitness))
}

/// Returns the VIP groups that every director reports as unclaimable, each with one of the reasons.
fn unclaimable_by_all(view: &FleetView) -> BTreeMap<String, String> {
    let with_reason = |group: &String| {
        let reason_of = |id: &NodeId| {
            Some(view.nodes.get(id)?.fitness.groups[group].unclaimable.as_ref()?.to_string())
        };
        let reasons: Vec<String> = view.directors.iter().map(reason_of).collect::<Option<_>>()?;
        // Only this node's own report has the text.
        let reason = Some(reasons.into_iter().max()?).filter(|it| !it.is_empty());
        Some((group.clone(), reason.unwrap_or_else(|| "no director is eligible".to_owned())))
    };
    view.groups.iter().filter_map(with_reason).collect()
}
