//! Keeps the VIP groups in sync with the applied state and the network interfaces.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::lease::Input;
use lvsmesh_core::model::{Attach, Vip};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::interface_poller::{all_vips, local_addresses};
use super::state::{FILTER_REATTACH_INTERVAL, LeaseThread, PERIODIC_CHECK_INTERVAL};
use crate::lease::interface::resolve_interface;
use crate::lease::vip_group::Group;

impl LeaseThread {
    /// Checks for changes that cause no event: new or changed interfaces, and foreign masters that timed out.
    pub(super) fn run_periodic_checks(&mut self) {
        let now = self.clock.now();
        if now < self.timers.next_periodic_check_at {
            return;
        }
        self.timers.next_periodic_check_at = now.after(PERIODIC_CHECK_INTERVAL);
        if !self.groups.is_empty() {
            self.interface_poller.request_snapshot(self.vips(), self.fleet.fallback_config.policy);
        }
        self.for_each_group(Group::remove_leftover_addresses);
        if now >= self.timers.next_filter_reattach_at {
            self.timers.next_filter_reattach_at = now.after(FILTER_REATTACH_INTERVAL);
            self.sync_filter_interfaces();
            // VIPs left by an earlier run expire within 11 s, so their filters can be removed by now.
            self.kernel.egress_filter.detach_stale_filters_once();
        }
        self.outputs.counters.stopped.set(self.kernel.egress_filter.dropped_packets());
        self.publish_status();
    }

    /// Reopens the groups whose interface has changed, and updates local VIP conflicts, if the poller found a change.
    pub(super) fn handle_polled_interfaces(&mut self) {
        let Some(polled) = self.interface_poller.take_latest_snapshot() else { return };
        let has_changed = |(group, resolved): (&Group, _)| {
            group.needs_reopen(resolved) || group.has_local_conflict_changed(&polled.addresses)
        };
        if !self.groups.iter().zip(&polled.group_interfaces).any(has_changed) {
            return;
        }
        // Query again, because groups may have been claimed, released or replaced since the snapshot.
        let (vips, now) = (self.vips(), self.clock.now());
        let all = all_vips(&vips);
        for (index, vip) in vips.iter().enumerate() {
            let resolved = resolve_interface(vip, &all, self.fleet.fallback_config.policy);
            if !self.groups[index].needs_reopen(&resolved) {
                continue;
            }
            let reopened = Group::new(
                vip.clone(),
                &all,
                &self.fleet.director_addresses,
                &self.fleet.fallback_config,
                now,
            );
            if reopened.ifindex().is_none()
                && resolved.is_ok_and(|found| self.groups[index].ifindex() == Some(found.index))
            {
                // The new sockets could not be opened, and the old ones still work.
                continue;
            }
            let mut old = std::mem::replace(&mut self.groups[index], reopened);
            self.take_over_from_old_group(index, &mut old);
            close_in_background(old);
            if let Some(ifindex) = self.groups[index].ifindex() {
                // An interface that was recreated with the same index has lost its egress filter.
                self.kernel.egress_filter.reattach(ifindex);
            }
        }
        self.for_each_group(Group::remove_leftover_addresses);
        let local = local_addresses(&vips);
        for group in &mut self.groups {
            group.update_local_conflict(&local);
        }
        self.publish_status();
    }

    fn vips(&self) -> Vec<Vip> {
        self.groups.iter().map(|group| group.vip.clone()).collect()
    }

    /// Keeps the egress filter attached to exactly the groups' interfaces.
    fn sync_filter_interfaces(&mut self) {
        let used = self.groups.iter().filter_map(Group::ifindex).collect();
        self.kernel.egress_filter.sync_interfaces(&used, self.kernel.guard.as_ref());
    }

    /// Applies the desired VIP groups: immediately on a standby, and on a holder once the new sockets are open.
    pub(super) fn set_desired_vips(&mut self, vips: Vec<Vip>) {
        self.socket_opener.invalidate_pending_results();
        let is_changed = |vip: &&Vip| !self.groups.iter().any(|open_group| open_group.vip == **vip);
        let changed: Vec<Vip> = vips.iter().filter(is_changed).cloned().collect();
        if !self.hold_state.is_holding || changed.is_empty() {
            self.replace_groups(vips, Vec::new());
            return;
        }
        let (all, now) = (all_vips(&vips), self.clock.now());
        let (directors, config) =
            (self.fleet.director_addresses.clone(), self.fleet.fallback_config.clone());
        let open = move || {
            let open_group = |vip| Group::new(vip, &all, &directors, &config, now);
            changed.into_iter().map(open_group).collect()
        };
        if let Err(error) = self.socket_opener.open_groups_in_background(vips.clone(), open) {
            tracing::warn!(%error, "cannot start a thread to open the VIP sockets; lease heartbeats may be delayed briefly");
            self.replace_groups(vips, Vec::new());
        }
    }

    /// Installs the groups that were opened in the background, unless a newer list has superseded them.
    pub(super) fn handle_opened_groups(&mut self) {
        while let Some((opened, is_current)) = self.socket_opener.next_result() {
            if is_current {
                self.replace_groups(opened.desired_vips, opened.groups);
            } else {
                opened.groups.into_iter().for_each(close_in_background);
            }
        }
    }

    /// Replaces the groups with `vips`. Unchanged groups are kept, and those in `opened` already have sockets.
    fn replace_groups(&mut self, vips: Vec<Vip>, opened: Vec<Group>) {
        let mut opened: BTreeMap<String, Group> =
            opened.into_iter().map(|group| (group.vip.name.clone(), group)).collect();
        if self.groups.iter().map(|group| &group.vip).eq(&vips) {
            return;
        }
        // The margin must be set before any of the new VIPs is added to an interface.
        self.update_release_margin(&vips);
        let (all, now) = (all_vips(&vips), self.clock.now());
        let mut old: BTreeMap<String, Group> =
            self.groups.drain(..).map(|group| (group.vip.name.clone(), group)).collect();
        let mut added = Vec::new();
        for vip in vips {
            match old.remove(&vip.name) {
                Some(group) if group.vip == vip => self.groups.push(group),
                predecessor => {
                    added.push((self.groups.len(), predecessor));
                    let (directors, config) =
                        (&self.fleet.director_addresses, &self.fleet.fallback_config);
                    let group = match opened.remove(&vip.name) {
                        Some(mut group) => {
                            group.apply_missed_updates(directors, config, now);
                            group
                        }
                        None => Group::new(vip, &all, directors, config, now),
                    };
                    self.groups.push(group);
                }
            }
        }
        // Release removed groups first, because one of their addresses may now belong to another group.
        let mut removed: Vec<Group> = old.into_values().collect();
        std::mem::swap(&mut self.groups, &mut removed);
        self.for_each_group(Group::release_with_priority_zero);
        std::mem::swap(&mut self.groups, &mut removed);
        removed.into_iter().for_each(close_in_background);
        self.kernel.egress_filter.clear_registration_errors();
        for (index, predecessor) in &mut added {
            match predecessor {
                Some(predecessor) => {
                    self.with_group_at(*index, |group, context| {
                        group.inherit_from(predecessor, context);
                    });
                }
                // Remove an earlier run's VIPs before its egress filter, which still fences them, is replaced.
                None if self.hold_state.may_have_leftover_vips
                    && !self.hold_state.is_holding_with_lease =>
                {
                    self.with_group_at(*index, Group::remove_addresses);
                }
                None => {}
            }
        }
        // A VIP that is still on an interface now belongs to a continuing group or to another program. Check before
        // anything is claimed below.
        let local = local_addresses(&self.vips());
        for (index, predecessor) in &added {
            if predecessor.is_none() {
                self.groups[*index].update_local_conflict(&local);
            }
        }
        for (index, predecessor) in added {
            self.activate_group(index);
            predecessor.into_iter().for_each(close_in_background);
        }
        self.sync_filter_interfaces();
        self.hold_state.may_have_leftover_vips = false;
        self.persist_promise_record(Mono(0), self.hold_state.is_holding);
        for fault in self.groups.iter().filter_map(Group::unclaimable_reason) {
            tracing::warn!(%fault, "cannot claim a VIP group on this node");
        }
        self.publish_status();
    }

    /// Sets how long before lease expiry the VIPs are released. Time is needed to remove addresses, or to switch to
    /// holding without a lease. If neither the current groups nor `new_vips` need that, the margin is zero, and the
    /// holder can wait for a renewal until expiry (ADR 0002 rule 5).
    pub(super) fn update_release_margin(&mut self, new_vips: &[Vip]) {
        let groups = self.groups.iter().map(|group| &group.vip);
        let has_address_mode = groups.chain(new_vips).any(|vip| vip.attach == Attach::Address);
        let needs_margin = has_address_mode || self.fleet.fallback_config.policy != Policy::Strict;
        let margin = if needs_margin { self.timing.release_margin } else { Duration::ZERO };
        if std::mem::replace(&mut self.hold_state.release_margin, margin) != margin {
            self.step_lease(Input::ReleaseMargin(margin));
        }
    }

    fn take_over_from_old_group(&mut self, index: usize, old: &mut Group) {
        self.with_group_at(index, |group, context| group.inherit_from(old, context));
        self.activate_group(index);
    }

    /// Requests the egress filter for a new group, and claims the group if this node has the lease.
    fn activate_group(&mut self, index: usize) {
        let (leased, is_only_possible_holder) =
            (self.hold_state.is_holding_with_lease, self.is_only_possible_holder());
        self.with_group_at(index, |group, context| {
            group.request_filter_attachment(context);
            if leased {
                group.on_lease_acquired(is_only_possible_holder, context);
            }
        });
    }
}

/// Closes a group's sockets on another thread, because each packet socket takes about 15 ms (an RCU grace period).
fn close_in_background(group: Group) {
    let closer = std::thread::Builder::new().name("closer".to_owned()).stack_size(64 * 1024);
    if let Err(error) = closer.spawn(move || drop(group)) {
        // The failed spawn has already dropped the group, on this thread.
        tracing::debug!(%error, "cannot start a thread to close the VIP sockets; lease heartbeats may be delayed briefly");
    }
}
