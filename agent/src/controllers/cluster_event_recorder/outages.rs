//! Watches for times without a holder, and adds their start and length to the events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::events::{Fact, Outage, Sighting};
use lvsmesh_core::failover::{FleetView, Hold};
use lvsmesh_core::model::SetName;
use lvsmesh_kernel::clock::{raw_now, unix_ms};

use super::{EventMonitor, prepend_reason, submit_facts};
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::node_status::successful_responses;
use crate::lease::Tenure;

/// Follows every change of the holders, because the recorder samples too rarely to see a short tenure.
pub(super) async fn watch_holders(monitor: &EventMonitor) {
    let mut tenure = monitor.fleet.lease.tenure.clone();
    let mut reports = monitor.observer.failover_state.clone();
    loop {
        let is_holder = matches!(*tenure.borrow_and_update(), Tenure::Holding { .. });
        observe(monitor, is_holder);
        tokio::select! {
            Ok(()) = tenure.changed() => {}
            Ok(()) = reports.changed() => {}
            else => return,
        }
    }
}

/// Records who holds each failover set. `is_holder` is newer than this node's report.
pub(super) fn observe(monitor: &EventMonitor, is_holder: bool) {
    let state = monitor.fleet.serving.state();
    let hears_adverts = {
        let lease = monitor.fleet.lease.status.borrow();
        lease.hears_member || lease.has_group_where(|it| it.foreign.is_some())
    };
    let own_id = monitor.fleet.identity.id;
    let sighting = |view: &FleetView| {
        let is_default = view.set.is_default();
        let mut holders = view.nodes.iter().filter(|(_, node)| node.hold != Hold::No);
        // A holder whose reports are blocked may go on without a quorum.
        let is_advertised = is_default && hears_adverts && !view.hears_majority();
        if is_advertised || holders.any(|(id, _)| *id != own_id || !is_default) {
            return Sighting::Other;
        }
        let missing = view.voters.iter().filter(|id| !view.nodes.contains_key(id));
        Sighting::Nobody(missing.filter_map(|id| Some(state.member(*id)?.name.clone())).collect())
    };
    let mut sightings: BTreeMap<SetName, Sighting> = {
        let failover = monitor.observer.failover_state.borrow();
        failover.views.values().map(|view| (view.set.clone(), sighting(view))).collect()
    };
    let default = sightings.entry(SetName::DEFAULT).or_insert(Sighting::Nobody(BTreeSet::new()));
    if is_holder {
        *default = Sighting::Own;
    }
    monitor.outages.send_modify(|outages| outages.record(raw_now(), sightings));
}

/// Gives each loss of a set its start, and each end of a recorded loss its length.
pub(super) fn with_times(monitor: &EventMonitor, mut facts: Vec<Fact>) -> Vec<Fact> {
    let state = monitor.fleet.serving.state();
    let outages = monitor.outages.borrow();
    let latest = |set: &SetName| outages.latest(set, raw_now());
    let start = |set: &SetName| match outages.is_ongoing(set) {
        true => Outage::describe_start(latest(set).as_ref(), unix_ms()),
        false => String::new(),
    };
    for fact in &mut facts {
        if let Fact::Unheld { why } = fact {
            *why = start(&SetName::DEFAULT);
        } else if let Fact::SetUnheld { set, why } = fact {
            *why = start(set);
        } else if let Fact::HoldsSet { set, why, .. } = fact
            && state.events().reported_state().is_unheld(set)
        {
            *why = Outage::describe_length(latest(set).as_ref());
        }
    }
    facts
}

/// If this node has just ended an outage of the default set: records its length, and also the loss itself if there was
/// no leader to do that.
pub(super) async fn record_own_end(monitor: &EventMonitor) {
    let (fleet, set) = (&monitor.fleet, &SetName::DEFAULT);
    let state = fleet.serving.state();
    let reported = state.events().reported_state();
    let is_own_end = monitor.outages.send_if_modified(|outages| outages.take_own_end(set));
    let has_groups = state.document().groups_in(set).next().is_some();
    if !is_own_end || !has_groups || reported.holder.is_empty() {
        return;
    }
    let (ended_ms, own) = (unix_ms(), monitor.outages.borrow().latest(set, raw_now()));
    let outage = if own.is_some() { own } else { ask_voters(fleet).await };
    if reported.unheld || outage.as_ref().is_none_or(Outage::is_event) {
        let loss = Fact::Unheld { why: Outage::describe_start(outage.as_ref(), ended_ms) };
        let mut facts = Vec::from_iter(state.is_news(&loss).then_some(loss));
        let length = Outage::describe_length(outage.as_ref());
        // The reason of an announced handover replaces the new holder's, so it needs the length too.
        if let Some(reason) = reported.handover_reason(&fleet.identity.name, ended_ms) {
            let mut why = length.clone();
            prepend_reason(reason.to_owned(), &mut why);
            facts.push(Fact::Yields { why });
        }
        facts.push(Fact::Holds { node: fleet.identity.id, why: length });
        submit_facts(fleet, &state, facts).await;
    }
}

/// Returns the outage that the other voters have seen, for a node that has started during it. A voter that was cut off
/// has seen a longer one, so the shortest counts.
async fn ask_voters(fleet: &FleetHandle) -> Option<Outage> {
    let (state, voters) = (fleet.applied_state(), fleet.raft.status.borrow().voters.clone());
    let others = voters.iter().filter(|id| **id != fleet.identity.id);
    let voters: Vec<_> = others.filter_map(|id| state.member(*id).cloned()).collect();
    let responses = fleet.query_nodes(voters).await;
    let seen = successful_responses(&responses).filter_map(|(_, it)| it.recent_outage.as_ref());
    seen.min_by_key(|it| it.length_ms).map(|it| Outage {
        length: Duration::from_millis(it.length_ms),
        missing_voters: it.missing_voters.iter().cloned().collect(),
    })
}
