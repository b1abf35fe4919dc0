//! Manages the eBPF egress filter, which drops VIP announcements after the lease expires, even if the lease thread
//! hangs (ADR 0006).
//!
//! A group is *armed* while it is claimed: the filter then has its addresses and a deadline, which moves with each
//! renewal. Unclaimed addresses are filtered only on a fenced standby, so that another program on this machine may use
//! them otherwise.
//!
//! The program is attached to the groups' interfaces in advance, so that a claim costs only a few map updates. A
//! separate thread attaches it, because the kernel may have to load modules and the lease thread must not wait for
//! that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;

use lvsmesh_core::doctor::process_privileges::GATE;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::Errno;
use lvsmesh_kernel::egress_filter::{ClockReading, EgressFilter, Guarded, Program, Slot};
use lvsmesh_kernel::vip_netlink_socket::RouteSocket;

use super::commands::{LeaseCommand, LeaseInputs};
use super::realtime;
use super::status::FilterFault;
use crate::crash_guard::Guard;

/// A VIP group's registration in the egress filter: its deadline slot, and the addresses and VRID that use that slot.
#[derive(Debug)]
pub(super) struct FilterRegistration {
    deadline_slot: Slot,
    guarded_entries: BTreeSet<Guarded>,
}

/// Returns the filter's entry for an address. Only a link-local address has one for each interface.
pub(super) const fn address_entry(ifindex: u32, address: IpAddr) -> Guarded {
    let is_link_local = matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
    Guarded::Address { address, ifindex: if is_link_local { ifindex } else { 0 } }
}

/// A job for the thread that attaches the filter.
#[derive(Clone, Debug, PartialEq, Eq)]
enum FilterJob {
    Attach(u32),
    Detach(u32),
    /// Detach the filters of an earlier run from all interfaces except these.
    DetachStale(BTreeSet<u32>),
}

/// The egress filter, and the interfaces that it is attached to.
#[derive(Debug)]
pub(super) struct FilterManager {
    /// The loaded filter, or why there is none.
    filter: Result<EgressFilter, FilterFault>,
    worker: Option<(Sender<FilterJob>, JoinHandle<()>)>,
    /// Indexes of the interfaces that should have the filter.
    desired_ifindexes: BTreeSet<u32>,
    attached_ifindexes: BTreeSet<u32>,
    /// By interface index: why the filter could not be attached, or can be bypassed.
    attach_errors: BTreeMap<u32, String>,
    /// By interface index: why a claimed group could not be registered in the filter.
    registration_errors: BTreeMap<u32, String>,
    /// The deadline slot of each filter entry. An entry can move from one group's slot to another's.
    slots_by_entry: BTreeMap<Guarded, Slot>,
    /// The entries whose packets are dropped whatever their slot is.
    blocked: BTreeSet<Guarded>,
    stale_filters_detached: bool,
}

impl FilterManager {
    /// Loads the eBPF program if `enabled`. Without permission or kernel support, the agent runs without the filter.
    /// The result of attaching it to each interface arrives as [`LeaseCommand::Gate`].
    pub(super) fn load(enabled: bool, inputs: &LeaseInputs) -> Self {
        let mut filter = if enabled {
            EgressFilter::load().map_err(|error| FilterFault::Failed(chain(&error)))
        } else {
            Err(FilterFault::Disabled)
        };
        // The worker is needed even without a filter: an earlier run may have left one that drops all announcements.
        let program = filter.as_ref().ok().map(EgressFilter::program);
        let worker = match spawn_worker(program, inputs.clone()) {
            Ok(worker) => Some(worker),
            Err(error) => {
                filter = Err(FilterFault::Failed(format!("cannot start a thread: {error}")));
                None
            }
        };
        if let (true, Err(fault)) = (enabled, &filter) {
            tracing::warn!(%fault, "the eBPF egress filter is not active; {GATE}");
        }
        Self {
            filter,
            worker,
            slots_by_entry: BTreeMap::new(),
            registration_errors: BTreeMap::new(),
            blocked: BTreeSet::new(),
            stale_filters_detached: false,
            desired_ifindexes: BTreeSet::new(),
            attached_ifindexes: BTreeSet::new(),
            attach_errors: BTreeMap::new(),
        }
    }

    fn send_job(&self, job: FilterJob) {
        if let Some((jobs, _)) = &self.worker
            && jobs.send(job).is_err()
        {
            tracing::error!("the thread that attaches the eBPF filter has stopped");
        }
    }

    /// Returns the job for an interface: attach the filter, or detach a stale one if no filter is loaded.
    fn job_for_interface(&self, ifindex: u32) -> FilterJob {
        if self.filter.is_ok() { FilterJob::Attach(ifindex) } else { FilterJob::Detach(ifindex) }
    }

    /// Records the result of attaching the filter. After a success, register the interface's claimed groups in the
    /// filter and then call [`Self::report_protection_to_guard`].
    pub(super) fn handle_attach_result(
        &mut self,
        ifindex: u32,
        outcome: Result<(), String>,
        guard: Option<&Guard>,
    ) {
        if !self.desired_ifindexes.contains(&ifindex) {
            return;
        }
        match outcome {
            Ok(()) => {
                self.attach_errors.remove(&ifindex);
                if self.attached_ifindexes.insert(ifindex) {
                    tracing::info!(
                        ifindex,
                        "attached the eBPF egress filter: it blocks VIP announcements on this interface once the lease expires"
                    );
                }
            }
            Err(fault) => {
                self.attached_ifindexes.remove(&ifindex);
                if let Some(guard) = guard {
                    guard.unregister_filtered_interface(ifindex);
                }
                if self.attach_errors.get(&ifindex) != Some(&fault) {
                    tracing::warn!(ifindex, fault, "the eBPF egress filter is not active");
                }
                self.attach_errors.insert(ifindex, fault);
            }
        }
    }

    /// Reports to the guard that the egress filter protects this interface, unless the filter has a fault there.
    pub(super) fn report_protection_to_guard(&self, ifindex: u32, guard: Option<&Guard>) {
        if let Some(guard) = guard
            && self.interface_fault(ifindex).is_none()
        {
            guard.register_filtered_interface(ifindex);
        }
    }

    /// Records that a claimed group on this interface could not be registered in the filter.
    fn record_registration_error(&mut self, ifindex: u32, fault: String, guard: Option<&Guard>) {
        if let Some(guard) = guard {
            guard.unregister_filtered_interface(ifindex);
        }
        if self.registration_errors.get(&ifindex) != Some(&fault) {
            tracing::warn!(
                ifindex,
                fault,
                "a VIP group is not protected by the eBPF egress filter"
            );
        }
        self.registration_errors.insert(ifindex, fault);
    }

    /// Detaches the filter from interfaces not in `used`, and reattaches it to the others in case it was removed.
    pub(super) fn sync_interfaces(&mut self, used: &BTreeSet<u32>, guard: Option<&Guard>) {
        for unused in self.desired_ifindexes.difference(used).copied().collect::<Vec<_>>() {
            self.desired_ifindexes.remove(&unused);
            self.attached_ifindexes.remove(&unused);
            self.attach_errors.remove(&unused);
            if let Some(guard) = guard {
                guard.unregister_filtered_interface(unused);
            }
            self.send_job(FilterJob::Detach(unused));
        }
        for &ifindex in used {
            self.desired_ifindexes.insert(ifindex);
            self.send_job(self.job_for_interface(ifindex));
        }
    }

    pub(super) fn is_desired_on(&self, ifindex: u32) -> bool {
        self.desired_ifindexes.contains(&ifindex)
    }

    /// Detaches an earlier run's filter from an interface that does not get this run's yet.
    pub(super) fn detach_stale_filter(&self, ifindex: u32) {
        self.send_job(FilterJob::Detach(ifindex));
    }

    /// Detaches an earlier run's filters from interfaces without a group. Only the first call has an effect.
    pub(super) fn detach_stale_filters_once(&mut self) {
        if !std::mem::replace(&mut self.stale_filters_detached, true) {
            self.send_job(FilterJob::DetachStale(self.desired_ifindexes.clone()));
        }
    }

    /// Clears the errors from registering groups. Call it when the groups change, because the map may have room again.
    pub(super) fn clear_registration_errors(&mut self) {
        self.registration_errors.clear();
    }

    /// Detaches the filter from all interfaces, and waits for the worker thread to finish.
    pub(super) fn detach_all(&mut self, guard: Option<&Guard>) {
        self.sync_interfaces(&BTreeSet::new(), guard);
        if let Some((jobs, thread)) = self.worker.take() {
            drop(jobs);
            if thread.join().is_err() {
                tracing::error!("the thread that attaches the eBPF filter panicked");
            }
        }
    }

    /// Returns why the filter does not protect an interface, or `None` if it does. A group that was registered before
    /// the fault stays registered, so a registration alone does not show that the group is protected.
    pub(super) fn interface_fault(&self, ifindex: u32) -> Option<FilterFault> {
        let Ok(_) = &self.filter else { return self.filter.as_ref().err().cloned() };
        let error =
            self.attach_errors.get(&ifindex).or_else(|| self.registration_errors.get(&ifindex));
        let error = error.cloned().map(FilterFault::Failed);
        error.or_else(|| {
            (!self.attached_ifindexes.contains(&ifindex)).then_some(FilterFault::Attaching)
        })
    }

    /// Registers a group's `entries` in the filter, replacing its `previous` ones. Their packets pass until `until`,
    /// which is `None` if it has passed. Returns `None` if the filter is not attached or has no room.
    pub(super) fn register_group(
        &mut self,
        previous: Option<FilterRegistration>,
        until: Option<Mono>,
        ifindex: u32,
        entries: BTreeSet<Guarded>,
        guard: Option<&Guard>,
    ) -> Option<FilterRegistration> {
        if !self.attached_ifindexes.contains(&ifindex) {
            if let Some(previous) = previous {
                self.unregister_group(previous);
            }
            return None;
        }
        let filter = self.filter.as_mut().ok()?;
        let mut armed = match previous {
            Some(previous) => previous,
            None => match filter.allocate_slot() {
                Some(deadline_slot) => {
                    FilterRegistration { deadline_slot, guarded_entries: BTreeSet::new() }
                }
                None => {
                    self.record_registration_error(
                        ifindex,
                        "all 256 slots of the eBPF filter are in use".to_owned(),
                        guard,
                    );
                    return None;
                }
            },
        };
        if let Some(until) = until {
            filter.open_until(&armed.deadline_slot, until);
        }
        let removed: Vec<_> = armed.guarded_entries.difference(&entries).copied().collect();
        armed.guarded_entries = entries;
        let mut fault = None;
        for entry in &armed.guarded_entries {
            let slot =
                if self.blocked.contains(entry) { Slot::CLOSED } else { armed.deadline_slot };
            match filter.guard(&slot, *entry) {
                Ok(()) => drop(self.slots_by_entry.insert(*entry, armed.deadline_slot)),
                Err(errno) => fault = Some(errno),
            }
        }
        self.remove_entries(armed.deadline_slot, removed);
        let Some(errno) = fault else { return Some(armed) };
        self.unregister_group(armed);
        self.record_registration_error(
            ifindex,
            format!("cannot add an address to the eBPF filter: {errno}"),
            guard,
        );
        None
    }

    /// Removes `entries` from the filter, except any that have moved from `slot` to another group's slot.
    fn remove_entries(&mut self, slot: Slot, entries: impl IntoIterator<Item = Guarded>) {
        let Ok(filter) = &self.filter else { return };
        for entry in entries {
            if self.slots_by_entry.get(&entry) != Some(&slot) {
                continue;
            }
            self.slots_by_entry.remove(&entry);
            if !self.blocked.contains(&entry)
                && let Err(error) = filter.release(entry)
            {
                tracing::warn!(thing = %entry, %error, "cannot remove an address from the eBPF filter");
            }
        }
    }

    /// Drops all answers for an address until [`Self::unblock_address`], whichever group registers or unregisters it
    /// meanwhile. Returns `false` if the filter cannot do that.
    pub(super) fn block_address(&mut self, ifindex: u32, address: IpAddr) -> bool {
        let entry = address_entry(ifindex, address);
        let is_blocked = self.interface_fault(ifindex).is_none()
            && self.filter.as_ref().is_ok_and(|filter| filter.guard(&Slot::CLOSED, entry).is_ok());
        if is_blocked {
            self.blocked.insert(entry);
        }
        is_blocked
    }

    /// Returns a blocked address to the group that has registered it, or removes it from the filter.
    pub(super) fn unblock_address(&mut self, ifindex: u32, address: IpAddr) {
        let entry = address_entry(ifindex, address);
        let Ok(filter) = &self.filter else { return };
        self.blocked.remove(&entry);
        let outcome = match self.slots_by_entry.get(&entry) {
            Some(slot) => filter.guard(slot, entry),
            None => filter.release(entry),
        };
        if let Err(error) = outcome {
            tracing::warn!(%address, %error, "cannot unblock an address in the eBPF filter");
        }
    }

    /// Returns why no filter is loaded, if none is.
    pub(super) fn load_fault(&self) -> Option<FilterFault> {
        self.filter.as_ref().err().cloned()
    }

    /// Lets a group's announcements pass until `until`.
    pub(super) fn set_deadline(
        &self,
        armed: &FilterRegistration,
        until: Mono,
        clocks: ClockReading,
    ) {
        if let Ok(filter) = &self.filter {
            filter.open_from(&armed.deadline_slot, until, clocks);
        }
    }

    /// Drops a group's announcements from now on.
    pub(super) fn expire_deadline(&self, armed: &FilterRegistration) {
        if let Ok(filter) = &self.filter {
            filter.close(&armed.deadline_slot);
        }
    }

    /// Removes a group from the filter. Call it only when the group is released and has nothing left in the kernel.
    pub(super) fn unregister_group(&mut self, armed: FilterRegistration) {
        self.remove_entries(armed.deadline_slot, armed.guarded_entries);
        if let Ok(filter) = &mut self.filter {
            filter.free_slot(armed.deadline_slot);
        }
    }

    pub(super) fn dropped_packets(&self) -> u64 {
        self.filter.as_ref().map_or(0, EgressFilter::dropped_packets)
    }
}

/// Removes the egress filter from all interfaces of this machine, whichever run attached it.
///
/// # Errors
///
/// The last error, if a filter cannot be removed.
pub(crate) fn remove_egress_filters() -> std::io::Result<()> {
    let mut routes = RouteSocket::open()?;
    detach_filters_except(&mut routes, &BTreeSet::new()).map_err(Into::into)
}

fn detach_filters_except(routes: &mut RouteSocket, keep: &BTreeSet<u32>) -> Result<(), Errno> {
    let links = nix::net::if_::if_nameindex()?;
    let mut outcome = Ok(());
    // An error on one interface does not skip the others.
    for ifindex in links.iter().map(|link| link.index()).filter(|index| !keep.contains(index)) {
        outcome = Program::detach(routes, ifindex).and(outcome);
    }
    outcome
}

/// Attaches the filter to an interface. Also returns an error if a TCX program can bypass it there.
fn attach_and_check(
    program: &Program,
    routes: &mut RouteSocket,
    ifindex: u32,
) -> Result<(), String> {
    program.attach(routes, ifindex).map_err(|error| chain(&error).to_string())?;
    if Program::can_be_bypassed(ifindex) {
        return Err(format!(
            "a TCX program on the interface with index {ifindex} runs before the filter and can bypass it"
        ));
    }
    Ok(())
}

/// Starts the thread that attaches and detaches the filter. It exits when the returned sender is dropped.
fn spawn_worker(
    program: Option<Arc<Program>>,
    inputs: LeaseInputs,
) -> std::io::Result<(Sender<FilterJob>, JoinHandle<()>)> {
    let (sender, jobs) = mpsc::channel();
    let mut routes = RouteSocket::open()?;
    let run = move || {
        // The lease thread may wait for the RTNL lock that this thread holds, so both need the same priority.
        realtime::raise_thread_priority();
        let detach = |routes: &mut RouteSocket, ifindex| {
            if let Err(error) = Program::detach(routes, ifindex) {
                tracing::warn!(ifindex, %error, "cannot detach the eBPF filter");
            }
        };
        for job in jobs {
            match job {
                FilterJob::Attach(ifindex) => {
                    let Some(program) = &program else { continue };
                    let outcome = attach_and_check(program, &mut routes, ifindex);
                    inputs.send_command(LeaseCommand::Gate { ifindex, outcome });
                }
                FilterJob::Detach(ifindex) => detach(&mut routes, ifindex),
                FilterJob::DetachStale(used) => {
                    if let Err(error) = detach_filters_except(&mut routes, &used) {
                        tracing::warn!(%error, "cannot detach the eBPF filter of a previous run");
                    }
                }
            }
        }
    };
    let thread = std::thread::Builder::new().name("gate".to_owned()).spawn(run)?;
    Ok((sender, thread))
}
