//! Keeps the VIP groups in sync with the applied state and the network interfaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::model::Vip;
use lvsmesh_core::node_fault;
use lvsmesh_core::vip_engine::hand_back_requests::HandBacks;
use lvsmesh_core::vip_engine::{Cleanup, Group, GroupId, Input, LocalAddresses, fenced_lifetime};
use lvsmesh_kernel::host_addresses;
use lvsmesh_kernel::vip_netlink_socket::PreparedAddress;

use super::interface_poller::local_addresses;
use super::receive::Dispatch;
use super::socket_opener::{Setup, SetupRequest, close_in_background};
use super::state::{FILTER_REATTACH_INTERVAL, LeaseThread, PERIODIC_CHECK_INTERVAL};
use crate::lease::advert_socket::AdvertKey;
use crate::lease::interface::{Interface, ResolveError};
use crate::lease::segment::{SegmentKey, segment_key};
use crate::lease::vip_group::VipGroup;
use crate::node::interface_faults::unusable_interface;

/// Why sockets could not be opened.
#[derive(Default)]
struct OpenErrors {
    segments: BTreeMap<SegmentKey, String>,
    /// Only for the keys without an older socket.
    advert_sockets: BTreeMap<AdvertKey, String>,
}

impl LeaseThread {
    /// Checks for changes that cause no event: new or changed interfaces, and routers that have timed out.
    pub(super) fn run_periodic_checks(&mut self) {
        let now = self.clock.now();
        let is_due = now >= self.timers.next_periodic_check_at;
        if (std::mem::take(&mut self.is_interface_poll_due) || is_due) && !self.groups.is_empty() {
            self.interface_poller.request_snapshot(self.vips(), self.fleet.trial_vips.clone());
        }
        if !is_due {
            return;
        }
        self.timers.next_periodic_check_at = now.after(PERIODIC_CHECK_INTERVAL);
        self.for_each_group(VipGroup::remove_leftover_addresses);
        if now >= self.timers.next_filter_reattach_at {
            self.timers.next_filter_reattach_at = now.after(FILTER_REATTACH_INTERVAL);
            self.sync_filter_interfaces();
            if !self.previous_run.may_have_left_vips(now) {
                self.kernel.egress_filter.detach_stale_filters_once();
            }
            if self.segments.values().any(|it| it.responder.has_fault())
                && !self.socket_opener.is_pending()
            {
                self.set_up_groups(self.vips());
            }
        }
        if let Some(links) = self.transport.heartbeat_loss.poll(now) {
            self.outputs.counters.link_loss.send_replace(links);
        }
        self.outputs.counters.stopped.set(self.kernel.egress_filter.dropped_packets());
        self.outputs.is_status_outdated = true;
    }

    /// Follows the changes that the poller has found. It queries again, because groups may have been claimed, released
    /// or replaced since the snapshot.
    pub(super) fn handle_polled_interfaces(&mut self) {
        let Some(polled) = self.interface_poller.take_latest_snapshot() else { return };
        // The snapshot may have addresses that this thread has removed since, and listing thousands again takes long.
        if self.kernel.removals.is_empty()
            && self.vips_of_other_programs(&polled.addresses) != self.fleet.local_conflicts
        {
            self.update_local_conflicts();
        }
        self.attach_deferred_filters();
        let mut groups = self.groups.values().zip(&polled.group_interfaces);
        let is_outdated = groups.any(|(group, found)| group.is_outdated(found));
        if is_outdated && !self.socket_opener.is_pending() {
            self.set_up_groups(self.vips());
        }
    }

    fn vips(&self) -> Vec<Vip> {
        self.groups.values().map(|group| group.vip.clone()).collect()
    }

    /// Returns the VIPs among `local` that this agent has not added.
    fn vips_of_other_programs(&self, local: &LocalAddresses) -> LocalAddresses {
        let others = self.groups.values().flat_map(|group| {
            let is_own = |address: IpAddr| {
                group.has_added(address) || self.kernel.removals.contains(address)
            };
            let addresses = group.vip.addresses.iter().filter(move |address| !is_own(**address));
            addresses.map(|address| (group.vip.interface.clone(), *address))
        });
        others.filter(|entry| local.contains(entry)).collect()
    }

    fn update_local_conflicts(&mut self) {
        self.fleet.local_conflicts = self.vips_of_other_programs(&local_addresses(&self.vips()));
        self.step(Input::LocalAddresses(self.fleet.local_conflicts.clone()));
    }

    /// Whether the egress filter must wait, because only another program serves VIPs on the interface. The kernel drops
    /// outgoing packets while it adds the filter's qdisc.
    fn is_filter_deferred(&self, ifindex: u32) -> bool {
        let is_on_interface =
            |it: &&VipGroup| it.filtered_ifindexes().any(|index| index == ifindex);
        let groups = || {
            let on_interface = self.groups.values().filter(is_on_interface);
            on_interface.filter_map(|it| self.engine.group(it.id))
        };
        !self.kernel.egress_filter.is_desired_on(ifindex)
            && groups().any(Group::is_vetoed_locally)
            && !groups().any(|group| group.master().is_fleet())
    }

    fn group_ifindexes(&self) -> BTreeSet<u32> {
        self.groups.values().flat_map(VipGroup::filtered_ifindexes).collect()
    }

    fn attach_deferred_filters(&mut self) {
        let is_due = |ifindex: u32| {
            !self.kernel.egress_filter.is_desired_on(ifindex) && !self.is_filter_deferred(ifindex)
        };
        if self.group_ifindexes().into_iter().any(is_due) {
            self.sync_filter_interfaces();
        }
    }

    /// Keeps the egress filter attached to the groups' interfaces, except where it is deferred, and to those with
    /// addresses that await their removal.
    fn sync_filter_interfaces(&mut self) {
        let (deferred, mut used): (BTreeSet<u32>, BTreeSet<u32>) =
            self.group_ifindexes().into_iter().partition(|it| self.is_filter_deferred(*it));
        for ifindex in deferred {
            self.kernel.egress_filter.detach_stale_filter(ifindex);
        }
        used.extend(self.kernel.removals.ifindexes());
        self.kernel.egress_filter.sync_interfaces(&used, self.kernel.guard.as_ref());
    }

    pub(super) fn set_desired_vips(&mut self, vips: Vec<Vip>) {
        self.socket_opener.cancel();
        let is_installed = |vip: &Vip| self.groups.values().any(|group| group.vip == *vip);
        if vips.len() != self.groups.len() || !vips.iter().all(is_installed) {
            self.set_up_groups(vips);
        } else {
            self.fleet.hand_backs.clear();
        }
    }

    /// Sets up the groups: immediately on a standby, and on a holder once the new sockets are open.
    fn set_up_groups(&mut self, vips: Vec<Vip>) {
        let working = self.segments.iter().filter(|(_, segment)| !segment.responder.has_fault());
        let open_segments = working.map(|(key, segment)| (*key, segment.spec.clone())).collect();
        let open_advert_sockets =
            self.advert_sockets.iter().map(|(key, socket)| (*key, socket.spec.clone())).collect();
        let trial_vips = self.fleet.trial_vips.clone();
        let request = SetupRequest { vips, trial_vips, open_segments, open_advert_sockets };
        if self.engine.is_holding() {
            let Err(error) = self.socket_opener.start(request.clone()) else { return };
            tracing::warn!(%error, "cannot start a thread to open the VIP sockets; lease heartbeats may be delayed briefly");
        }
        self.install(request.run());
    }

    pub(super) fn handle_opened_groups(&mut self) {
        while let Some(setup) = self.socket_opener.take_result() {
            self.install(setup);
        }
    }

    /// Removes the previous run's VIPs from the interfaces that no group uses yet. An interface that may still have one
    /// becomes unusable, so that it keeps that run's egress filter until the poller tries again.
    fn clean_up_after_previous_run(&mut self, setup: &mut Setup) {
        if !self.previous_run.may_have_left_vips(self.clock.now()) {
            return;
        }
        let vips: Vec<IpAddr> =
            setup.groups.iter().flat_map(|(vip, _)| vip.addresses.clone()).collect();
        let mut outcomes: BTreeMap<u32, Result<(), String>> =
            self.group_ifindexes().into_iter().map(|index| (index, Ok(()))).collect();
        for (vip, found) in &mut setup.groups {
            let Ok(interface) = found else { continue };
            let mut fault = |index: u32, name: &str| {
                let outcome =
                    outcomes.entry(index).or_insert_with(|| self.remove_leftovers(index, &vips));
                let reason = outcome.as_ref().err()?;
                Some(node_fault!(
                    InterfaceUnusable(vip.name, name, reason),
                    "vips/{}: {name} cannot be used yet: {reason}",
                    vip.name
                ))
            };
            if let Some(fault) =
                interface.filtered_advert_index().and_then(|it| fault(it, vip.advert_interface()))
            {
                interface.advert_link = Err(fault);
            }
            if let Some(fault) = fault(interface.index, &vip.interface) {
                *found = Err(ResolveError::Unusable(fault));
            }
        }
    }

    fn remove_leftovers(&mut self, ifindex: u32, vips: &[IpAddr]) -> Result<(), String> {
        let found = host_addresses(ifindex)
            .map_err(|error| format!("cannot list its addresses: {error}"))?;
        let Cleanup { remove, wait_for } = self.previous_run.cleanup(&found, vips);
        let manager = &mut self.kernel.address_manager;
        manager
            .release_prefixed(ifindex, &remove)
            .map_err(|error| format!("cannot remove its VIPs: {error}"))?;
        for address in remove {
            let mut request = PreparedAddress::new(ifindex, address, Duration::ZERO);
            manager
                .release(&mut request)
                .map_err(|error| format!("cannot remove {address}: {error}"))?;
            tracing::warn!(vip = %address, "removed a VIP that the previous agent left behind");
        }
        wait_for.map_or(Ok(()), |address| {
            let seconds = self.previous_run.longest_wait().as_secs();
            Err(format!(
                "the previous agent may have left {address} there, which expires within {seconds} s"
            ))
        })
    }

    fn install(&mut self, mut setup: Setup) {
        let lifetime = fenced_lifetime(setup.groups.iter().map(|(vip, _)| vip));
        self.kernel.address_manager.set_fenced_lifetime(lifetime);
        self.previous_run.expect_lifetime(lifetime);
        self.clean_up_after_previous_run(&mut setup);
        // Release removed groups first, because one of their addresses may now belong to another group.
        let names: BTreeSet<&String> = setup.groups.iter().map(|(vip, _)| &vip.name).collect();
        let removed = self.groups.values().filter(|it| !names.contains(&it.vip.name));
        let removed: Vec<GroupId> = removed.map(|it| it.id).collect();
        for id in removed {
            self.step(Input::RemoveGroup(id));
            self.groups.remove(&id);
        }
        // Nothing that is queued in the old sockets may be lost.
        self.receive_packets();
        let (mut open_errors, mut closed) = (OpenErrors::default(), Vec::new());
        for (key, outcome) in setup.new_segments {
            match outcome {
                Ok(segment) => closed.extend(self.segments.insert(key, segment)),
                Err(error) => open_errors.segments.extend([(key, error)]),
            }
        }
        let mut closed_advert_sockets = Vec::new();
        for (key, outcome) in setup.new_advert_sockets {
            match outcome {
                Ok(socket) => closed_advert_sockets.extend(self.advert_sockets.insert(key, socket)),
                Err(_) if self.advert_sockets.contains_key(&key) => {}
                Err(error) => open_errors.advert_sockets.extend([(key, error)]),
            }
        }
        self.kernel.egress_filter.clear_registration_errors();
        let mut changed = Vec::new();
        for (vip, found) in setup.groups {
            changed.extend(self.install_group(vip, found, &open_errors));
        }
        let used: BTreeSet<SegmentKey> =
            self.groups.values().filter_map(VipGroup::segment_key).collect();
        let unused = self.segments.extract_if(.., |key, _| !used.contains(key));
        closed.extend(unused.map(|(_, segment)| segment));
        let used: BTreeSet<AdvertKey> =
            self.groups.values().filter_map(VipGroup::advert_key).collect();
        let unused = self.advert_sockets.extract_if(.., |key, _| !used.contains(key));
        closed_advert_sockets.extend(unused.map(|(_, socket)| socket));
        if !closed.is_empty() || !closed_advert_sockets.is_empty() {
            close_in_background((closed, closed_advert_sockets));
        }
        self.dispatch = Dispatch::new(self.groups.values());
        // A VIP that is still on an interface belongs to a continuing group or to another program.
        self.update_local_conflicts();
        let hand_backs = std::mem::take(&mut self.fleet.hand_backs);
        self.step(Input::HandBackRequests(hand_backs));
        changed.into_iter().for_each(|id| self.pass_group_to_engine(id));
        self.step(Input::HandBackRequests(HandBacks::new()));
        self.update_responders();
        self.sync_filter_interfaces();
        self.outputs.is_status_outdated = true;
    }

    /// Adds or changes one group. Returns its ID unless it is unchanged.
    fn install_group(
        &mut self,
        vip: Vip,
        found: Result<Interface, ResolveError>,
        open_errors: &OpenErrors,
    ) -> Option<GroupId> {
        let existing = self.groups.values().find(|group| group.vip.name == vip.name);
        let unchanged = existing.filter(|group| group.vip == vip);
        let interface = match found {
            // The old sockets still work if the lookup has failed, or if the new ones cannot be opened.
            Err(ResolveError::LookupFailed(_)) if unchanged.is_some() => return None,
            Err(error) => Err(error.into_fault()),
            Ok(mut interface) => {
                let advert_error =
                    interface.advert_key().and_then(|key| open_errors.advert_sockets.get(&key));
                let advert_error = match (advert_error, vip.separate_advert_interface()) {
                    (Some(error), Some(name)) => {
                        interface.advert_link = Err(unusable_interface(&vip.name, name, error));
                        None
                    }
                    (error, _) => error,
                };
                let key = segment_key(&vip, &interface);
                let is_covered =
                    self.segments.get(&key).is_some_and(|segment| segment.spec.covers(&vip));
                let keeps_interface =
                    unchanged.is_some_and(|group| group.ifindex() == Some(interface.index));
                match open_errors.segments.get(&key).filter(|_| !is_covered).or(advert_error) {
                    None => Ok(interface),
                    Some(_) if keeps_interface => return None,
                    Some(error) => Err(unusable_interface(&vip.name, &vip.interface, error)),
                }
            }
        };
        if unchanged.is_some_and(|group| group.interface == interface) {
            return None;
        }
        if let Some(id) = existing.map(|group| group.id) {
            self.with_group(id, |group, context| group.reconfigure(vip, interface, context));
            return Some(id);
        }
        let id = GroupId(self.groups.last_key_value().map_or(0, |(last, _)| last.0 + 1));
        self.groups.insert(id, VipGroup::new(id, vip, interface));
        Some(id)
    }

    fn pass_group_to_engine(&mut self, id: GroupId) {
        let Some(group) = self.groups.get(&id) else { return };
        let (vip, link) =
            (Box::new(group.vip.clone()), group.interface.as_ref().ok().map(Interface::link));
        self.step(Input::SetGroup { id, vip, link });
        // The group may come from a named set, whose deadlines are longer than a lease.
        self.timers.filter_extended_for = None;
        let both = self.groups.get(&id).zip(self.engine.group(id));
        if let Some(fault) = both.and_then(|(group, state)| group.unclaimable_reason(state)) {
            tracing::warn!(%fault, "cannot claim a VIP group on this node");
        }
    }
}
