//! Exports failover sets: the instances that one director gets, their priorities and their sync groups.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Document, SetName, Vip};

use super::writer::{Writer, quote_if_needed};
use crate::agent_config::Entry;

/// Returns the preferred directors of `set`, best first. The first group that names a director decides its rank.
pub(super) fn preference<'a>(document: &'a Document, set: &'a SetName) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    let names = document.groups_in(set).flat_map(|vip| &vip.preference).map(String::as_str);
    names.filter(|name| seen.insert(*name)).collect()
}

/// Whether a tracked item counts for `set`. As in the agent, one that names an unknown set counts for all.
pub(super) fn is_tracked_by(entry: &Entry, document: &Document, set: &SetName) -> bool {
    let is_unknown = |name: &String| document.groups_in(&SetName::new(name)).next().is_none();
    entry.counts_for(set) || entry.sets.iter().flatten().any(is_unknown)
}

impl Writer {
    /// Returns the priority of the instance for `vip` on director `node`.
    pub(super) fn instance_priority(
        &mut self,
        document: &Document,
        vip: &Vip,
        order: &[&str],
        node: Option<&str>,
    ) -> u8 {
        if let Some(priority) = self.agent_file.track.priority_in(&vip.failover_set) {
            let has_same_order = |set: &SetName| preference(document, set) == order;
            if self.agent_file.track.priority.is_none()
                || document.failover_sets().into_iter().all(has_same_order)
            {
                return priority;
            }
            self.add_note(
                "track.priority: one number cannot give the failover sets their different orders, so the priorities \
                 follow `preference`; check the tracking weights"
                    .to_owned(),
            );
        }
        let rank = order.iter().position(|name| Some(*name) == node).unwrap_or(order.len());
        let highest = self.highest_priority(document, vip, order);
        highest.saturating_sub(u8::try_from(rank).unwrap_or(u8::MAX)).max(1)
    }

    /// Notes the faults with which keepalived gives up `set` although no other director can take it.
    pub(super) fn add_fault_notes(&mut self, document: &Document, set: &SetName) {
        let track = &self.agent_file.track;
        let is_optional = |entry: &Entry| {
            is_tracked_by(entry, document, set)
                && entry.weight.is_none()
                && entry.mandatory != Some(true)
        };
        if !track.commands.is_empty() || track.entries().any(is_optional) {
            self.add_note(
                "tracking: keepalived treats every item without a weight as mandatory, so nobody serves if one fails \
                 everywhere"
                    .to_owned(),
            );
        }
        let links: BTreeSet<&String> = document.groups_in(set).map(|vip| &vip.interface).collect();
        if links.len() > 1 {
            self.add_note(format!(
                "failover set {set}: keepalived releases all its VIPs when one of its links is down, even without a \
                 backup; add dont_track_primary to an instance on a direct cable"
            ));
        }
    }

    /// Writes a `vrrp_sync_group` if `set` has several groups. keepalived rejects a sync group with one instance.
    pub(super) fn write_sync_group(&mut self, document: &Document, set: &SetName) {
        let instances: Vec<String> = document
            .groups_in(set)
            .map(|vip| quote_if_needed(self.instance_name(&vip.name)))
            .collect();
        if instances.len() < 2 {
            return;
        }
        let has_weights = !self.tracking_weights(document, set).is_empty();
        self.write_block(format_args!("vrrp_sync_group {set}"), |out| {
            out.write_list("group", &instances);
            if has_weights {
                // Without this, keepalived ignores the weighted items of a sync group's instances.
                out.write_line("sync_group_tracking_weight");
            }
        });
    }
}
