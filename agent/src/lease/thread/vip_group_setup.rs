//! Keeps the VIP groups in step with the applied state and with the interfaces.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::lease::Input;
use lvsmesh_core::model::{Attach, Vip};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::interface_poller::{all_vips, local_addresses};
use super::state::{LOOK, RENEW, Thread};
use crate::lease::interface::resolve;
use crate::lease::vip_group::Group;

impl Thread {
    /// Checks what causes no event: new or changed interfaces, foreign masters that have fallen silent.
    pub(super) fn look(&mut self) {
        let now = self.clock.now();
        if now < self.pace.look_at {
            return;
        }
        self.pace.look_at = now.after(LOOK);
        if !self.groups.is_empty() {
            self.poller.poll(self.vips(), self.fleet.terms.policy);
        }
        self.with_groups(Group::retire);
        if now >= self.pace.renew_at {
            self.pace.renew_at = now.after(RENEW);
            self.renew();
            // VIPs that an earlier run has left expire within 11 s, so their gates can go by now.
            self.kernel.gates.sweep();
        }
        self.shown.counters.stopped.set(self.kernel.gates.stopped());
        self.publish();
    }

    /// Follows changes of the groups' interfaces, if the poller has seen any.
    pub(super) fn take_polled(&mut self) {
        let Some(polled) = self.poller.take() else { return };
        let differs = |(group, resolved): (&Group, _)| {
            group.is_outdated(resolved) || group.has_new_conflict_state(&polled.addresses)
        };
        if !self.groups.iter().zip(&polled.resolved).any(differs) {
            return;
        }
        // Read again: groups may have been claimed, released or replaced since the poller's reading.
        let (vips, now) = (self.vips(), self.clock.now());
        let all = all_vips(&vips);
        for (index, vip) in vips.iter().enumerate() {
            let resolved = resolve(vip, &all, self.fleet.terms.policy);
            if !self.groups[index].is_outdated(&resolved) {
                continue;
            }
            let new = Group::new(vip.clone(), &all, &self.fleet.directors, &self.fleet.terms, now);
            if new.ifindex().is_none()
                && resolved.is_ok_and(|found| self.groups[index].ifindex() == Some(found.index))
            {
                // New sockets cannot be opened, and the old ones still work.
                continue;
            }
            let mut old = std::mem::replace(&mut self.groups[index], new);
            self.succeed(index, &mut old);
            dispose(old);
            if let Some(ifindex) = self.groups[index].ifindex() {
                // An interface that was removed and came back with its old index has no gate.
                self.kernel.gates.repeat(ifindex);
            }
        }
        self.with_groups(Group::retire);
        let home = local_addresses(&vips);
        for group in &mut self.groups {
            group.look_at_home(&home);
        }
        self.publish();
    }

    fn vips(&self) -> Vec<Vip> {
        self.groups.iter().map(|group| group.vip.clone()).collect()
    }

    /// Keeps the gate attached to the groups' interfaces, and to no others.
    fn renew(&mut self) {
        let used = self.groups.iter().filter_map(Group::ifindex).collect();
        self.kernel.gates.renew(&used, self.kernel.guard.as_ref());
    }

    /// Takes the VIP groups of the applied state: at once, or if this node holds, when the sockets of those that changed are open.
    pub(super) fn take_vips(&mut self, vips: Vec<Vip>) {
        self.opening.outdate();
        let changes = |vip: &&Vip| !self.groups.iter().any(|group| group.vip == **vip);
        let changed: Vec<Vip> = vips.iter().filter(changes).cloned().collect();
        if !self.hold.holding || changed.is_empty() {
            self.replace(vips, Vec::new());
            return;
        }
        let (all, now) = (all_vips(&vips), self.clock.now());
        let (directors, terms) = (self.fleet.directors.clone(), self.fleet.terms.clone());
        let open = move || {
            let group = |vip| Group::new(vip, &all, &directors, &terms, now);
            changed.into_iter().map(group).collect()
        };
        if let Err(error) = self.opening.begin(vips.clone(), open) {
            tracing::warn!(%error, "cannot start a thread to open the VIP sockets; lease heartbeats may be delayed briefly");
            self.replace(vips, Vec::new());
        }
    }

    /// Puts groups into place whose sockets are open, if they are still wanted.
    pub(super) fn take_opened(&mut self) {
        while let Some((opened, wanted)) = self.opening.next() {
            if wanted {
                self.replace(opened.vips, opened.groups);
            } else {
                opened.groups.into_iter().for_each(dispose);
            }
        }
    }

    /// Puts these VIP groups into place. Groups that stay the same are not touched, and those in `opened` have their sockets already.
    fn replace(&mut self, vips: Vec<Vip>, opened: Vec<Group>) {
        let mut opened: BTreeMap<String, Group> =
            opened.into_iter().map(|group| (group.vip.name.clone(), group)).collect();
        if self.groups.iter().map(|group| &group.vip).eq(&vips) {
            return;
        }
        // Before their VIPs are put on an interface.
        self.leave_time_to_release(&vips);
        let (all, now) = (all_vips(&vips), self.clock.now());
        let mut old: BTreeMap<String, Group> =
            self.groups.drain(..).map(|group| (group.vip.name.clone(), group)).collect();
        let mut new = Vec::new();
        for vip in vips {
            match old.remove(&vip.name) {
                Some(group) if group.vip == vip => self.groups.push(group),
                before => {
                    new.push((self.groups.len(), before));
                    let (directors, terms) = (&self.fleet.directors, &self.fleet.terms);
                    let group = match opened.remove(&vip.name) {
                        Some(mut group) => {
                            group.catch_up(directors, terms, now);
                            group
                        }
                        None => Group::new(vip, &all, directors, terms, now),
                    };
                    self.groups.push(group);
                }
            }
        }
        // Old groups release first: one of their addresses may belong to another group now.
        let mut gone: Vec<Group> = old.into_values().collect();
        std::mem::swap(&mut self.groups, &mut gone);
        self.with_groups(|group, tools| group.lost(true, tools));
        std::mem::swap(&mut self.groups, &mut gone);
        gone.into_iter().for_each(dispose);
        self.kernel.gates.regroup();
        for (index, before) in &mut new {
            match before {
                Some(before) => {
                    self.with_group(*index, |group, tools| group.succeed(before, tools));
                }
                // Before a gate that an earlier run has left is replaced: until then it keeps these addresses silent.
                None if self.hold.leftovers && !self.hold.leased => {
                    self.with_group(*index, Group::clear);
                }
                None => {}
            }
        }
        // VIPs that are still on an interface now belong to a group that goes on, or to another program. Checked before anything is claimed below.
        let home = local_addresses(&self.vips());
        for (index, before) in &new {
            if before.is_none() {
                self.groups[*index].look_at_home(&home);
            }
        }
        for (index, before) in new {
            self.welcome(index);
            before.into_iter().for_each(dispose);
        }
        self.renew();
        self.hold.leftovers = false;
        self.keep_bound(Mono(0), self.hold.holding);
        for fault in self.groups.iter().filter_map(Group::fault) {
            tracing::warn!(%fault, "cannot claim a VIP group on this node");
        }
        self.publish();
    }

    /// Tells the lease machine how long before the lease's end the release must begin. Removing addresses takes time, and so does going on without a lease.
    /// Otherwise there is nothing to do by then, and the machine can wait for a late renewal to the very end.
    pub(super) fn leave_time_to_release(&mut self, vips: &[Vip]) {
        let groups = self.groups.iter().map(|group| &group.vip);
        let attached = groups.chain(vips).any(|vip| vip.attach == Attach::Address);
        let needed = attached || self.fleet.terms.policy != Policy::Strict;
        let margin = if needed { self.timing.release_margin } else { Duration::ZERO };
        if std::mem::replace(&mut self.hold.release_margin, margin) != margin {
            self.step(Input::ReleaseMargin(margin));
        }
    }

    fn succeed(&mut self, index: usize, old: &mut Group) {
        self.with_group(index, |group, tools| group.succeed(old, tools));
        self.welcome(index);
    }

    /// Prepares a new group, and claims it if there is a lease.
    fn welcome(&mut self, index: usize) {
        let (leased, alone) = (self.hold.leased, self.is_alone());
        self.with_group(index, |group, tools| {
            group.prepare(tools);
            if leased {
                group.acquired(alone, tools);
            }
        });
    }
}

/// Closes a group's sockets on another thread: each packet socket takes some 15 ms (an RCU grace period).
fn dispose(group: Group) {
    let closer = std::thread::Builder::new().name("closer".to_owned()).stack_size(64 * 1024);
    if let Err(error) = closer.spawn(move || drop(group)) {
        // The group went with the closure.
        tracing::debug!(%error, "cannot start a thread to close the VIP sockets; lease heartbeats may be delayed briefly");
    }
}
