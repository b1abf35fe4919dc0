//! The gate: a program in the kernel that drops packets which claim a VIP after the lease's end, even if this thread hangs.
//!
//! A group is *armed* while it is claimed: then the gate has its addresses and the end of the lease, which moves with each renewal. Addresses that are not
//! claimed are not guarded, so that another program on this machine may have them.
//!
//! The program is attached to the groups' interfaces before any claim, so that a claim costs only a few updates of a map. A thread of its own attaches it,
//! because the kernel may have to load modules, and the lease thread must not wait for that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;

use lvsmesh_core::doctor::process_privileges::GATE;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::egress_filter::{Gate, Guarded, Program, Slot};
use lvsmesh_kernel::vip_netlink_socket::RouteSocket;
use lvsmesh_kernel::{Errno, chain};

use super::commands::{LeaseInputs, Order};
use super::realtime;
use super::status::Ungated;
use crate::crash_guard::Guard;

/// A claimed group behind the gate.
#[derive(Debug)]
pub(super) struct Armed {
    slot: Slot,
    things: BTreeSet<Guarded>,
}

/// A job for the thread that attaches the filter.
#[derive(Clone, Debug, PartialEq, Eq)]
enum FilterJob {
    Attach(u32),
    Detach(u32),
    /// Remove gates that an earlier run has left, except on these interfaces.
    Sweep(BTreeSet<u32>),
}

/// The gate, and the interfaces that it is attached to.
#[derive(Debug)]
pub(super) struct Gates {
    /// `Err`: why there is none.
    gate: Result<Gate, Ungated>,
    errands: Option<(Sender<FilterJob>, JoinHandle<()>)>,
    /// Interfaces that it is to be attached to.
    wanted: BTreeSet<u32>,
    attached: BTreeSet<u32>,
    /// Why it is not attached to an interface.
    faults: BTreeMap<u32, String>,
    /// Why a group that is claimed on an interface is not armed.
    unarmed: BTreeMap<u32, String>,
    /// The deadline that guards each thing. A group may have taken it over from another.
    owners: BTreeMap<Guarded, Slot>,
    swept: bool,
}

impl Gates {
    /// Loads the program, unless the configuration forbids it (`wanted`). Without the permission, or on a kernel that cannot run it, the agent goes on without a
    /// gate. The outcome for each interface comes back as [`Order::Gate`].
    pub(super) fn load(wanted: bool, inputs: &LeaseInputs) -> Self {
        let mut gate = if wanted {
            Gate::load().map_err(|error| Ungated::Failed(chain(&error)))
        } else {
            Err(Ungated::Disabled)
        };
        // Needed without a gate too: an earlier run may have left one, which lets nothing pass.
        let program = gate.as_ref().ok().map(Gate::program);
        let errands = match run_errands(program, inputs.clone()) {
            Ok(errands) => Some(errands),
            Err(error) => {
                gate = Err(Ungated::Failed(format!("cannot start a thread: {error}")));
                None
            }
        };
        if let (true, Err(fault)) = (wanted, &gate) {
            tracing::warn!(%fault, "the eBPF egress filter is not active; {GATE}");
        }
        Self {
            gate,
            errands,
            owners: BTreeMap::new(),
            unarmed: BTreeMap::new(),
            swept: false,
            wanted: BTreeSet::new(),
            attached: BTreeSet::new(),
            faults: BTreeMap::new(),
        }
    }

    fn send(&self, context: FilterJob) {
        if let Some((errands, _)) = &self.errands
            && errands.send(context).is_err()
        {
            tracing::error!("the thread that attaches the eBPF filter has stopped");
        }
    }

    /// Has the program attached to an interface, unless it is.
    pub(super) fn prepare(&mut self, ifindex: u32) {
        if self.wanted.insert(ifindex) {
            self.send(self.context(ifindex));
        }
    }

    /// Has the program attached to an interface again, in case that someone has removed it.
    pub(super) fn repeat(&self, ifindex: u32) {
        if self.wanted.contains(&ifindex) {
            self.send(self.context(ifindex));
        }
    }

    /// Asks the attaching thread.
    fn context(&self, ifindex: u32) -> FilterJob {
        if self.gate.is_ok() { FilterJob::Attach(ifindex) } else { FilterJob::Detach(ifindex) }
    }

    /// Takes the outcome for an interface. The guard hears of it once the groups that are claimed there are [armed](Self::vouch).
    pub(super) fn prepared(
        &mut self,
        ifindex: u32,
        outcome: Result<(), String>,
        guard: Option<&Guard>,
    ) {
        if !self.wanted.contains(&ifindex) {
            return;
        }
        match outcome {
            Ok(()) => {
                self.faults.remove(&ifindex);
                if self.attached.insert(ifindex) {
                    tracing::info!(
                        ifindex,
                        "attached the eBPF egress filter: it blocks VIP announcements on this interface once the lease expires"
                    );
                }
            }
            Err(fault) => {
                self.attached.remove(&ifindex);
                if let Some(guard) = guard {
                    guard.ungate(ifindex);
                }
                if self.faults.get(&ifindex) != Some(&fault) {
                    tracing::warn!(ifindex, fault, "the eBPF egress filter is not active");
                }
                self.faults.insert(ifindex, fault);
            }
        }
    }

    /// Tells the guard that the kernel will silence what is claimed on that interface, even without this process.
    pub(super) fn vouch(&self, ifindex: u32, guard: Option<&Guard>) {
        if let Some(guard) = guard
            && self.fault(ifindex).is_none()
        {
            guard.gate(ifindex);
        }
    }

    /// Notes that a group is claimed there and not armed.
    fn fail(&mut self, ifindex: u32, fault: String, guard: Option<&Guard>) {
        if let Some(guard) = guard {
            guard.ungate(ifindex);
        }
        if self.unarmed.get(&ifindex) != Some(&fault) {
            tracing::warn!(
                ifindex,
                fault,
                "a VIP group is not protected by the eBPF egress filter"
            );
        }
        self.unarmed.insert(ifindex, fault);
    }

    /// Detaches the program from interfaces without a group, and attaches it again to the others, in case that someone has removed it.
    pub(super) fn renew(&mut self, used: &BTreeSet<u32>, guard: Option<&Guard>) {
        for gone in self.wanted.difference(used).copied().collect::<Vec<_>>() {
            self.wanted.remove(&gone);
            self.attached.remove(&gone);
            self.faults.remove(&gone);
            if let Some(guard) = guard {
                guard.ungate(gone);
            }
            self.send(FilterJob::Detach(gone));
        }
        for &ifindex in used {
            self.wanted.insert(ifindex);
            self.send(self.context(ifindex));
        }
    }

    /// Removes, once, the gates that an earlier run has left on interfaces without a group.
    pub(super) fn sweep(&mut self) {
        if !std::mem::replace(&mut self.swept, true) {
            self.send(FilterJob::Sweep(self.wanted.clone()));
        }
    }

    /// Notes that there are other groups: there may be room in the map now.
    pub(super) fn regroup(&mut self) {
        self.unarmed.clear();
    }

    /// Detaches the program everywhere, and waits until that is done.
    pub(super) fn remove(&mut self, guard: Option<&Guard>) {
        self.renew(&BTreeSet::new(), guard);
        if let Some((errands, thread)) = self.errands.take() {
            drop(errands);
            if thread.join().is_err() {
                tracing::error!("the thread that attaches the eBPF filter panicked");
            }
        }
    }

    /// Why an interface has no gate; `None` if it has one.
    pub(super) fn fault(&self, ifindex: u32) -> Option<Ungated> {
        let Ok(_) = &self.gate else { return self.gate.as_ref().err().cloned() };
        let known = self.faults.get(&ifindex).or_else(|| self.unarmed.get(&ifindex));
        let known = known.cloned().map(Ungated::Failed);
        known.or_else(|| (!self.attached.contains(&ifindex)).then_some(Ungated::Attaching))
    }

    /// Arms a group, in place of what it had before. `until`: the deadline; `None`: it has passed. Returns `None` if there is no gate.
    pub(super) fn arm(
        &mut self,
        before: Option<Armed>,
        until: Option<Mono>,
        ifindex: u32,
        things: BTreeSet<Guarded>,
        guard: Option<&Guard>,
    ) -> Option<Armed> {
        if !self.attached.contains(&ifindex) {
            if let Some(before) = before {
                self.disarm(before);
            }
            return None;
        }
        let gate = self.gate.as_mut().ok()?;
        let mut armed = match before {
            Some(before) => before,
            None => match gate.take() {
                Some(slot) => Armed { slot, things: BTreeSet::new() },
                None => {
                    self.fail(
                        ifindex,
                        "all 256 slots of the eBPF filter are in use".to_owned(),
                        guard,
                    );
                    return None;
                }
            },
        };
        if let Some(until) = until {
            gate.open_until(&armed.slot, until);
        }
        let gone: Vec<_> = armed.things.difference(&things).copied().collect();
        armed.things = things;
        let mut fault = None;
        for thing in &armed.things {
            match gate.guard(&armed.slot, *thing) {
                Ok(()) => drop(self.owners.insert(*thing, armed.slot)),
                Err(errno) => fault = Some(errno),
            }
        }
        self.release(armed.slot, gone);
        let Some(errno) = fault else { return Some(armed) };
        self.disarm(armed);
        self.fail(ifindex, format!("cannot add an address to the eBPF filter: {errno}"), guard);
        None
    }

    /// Stops guarding what that deadline still guards.
    fn release(&mut self, slot: Slot, things: impl IntoIterator<Item = Guarded>) {
        let Ok(gate) = &self.gate else { return };
        for thing in things {
            if self.owners.get(&thing) != Some(&slot) {
                continue;
            }
            self.owners.remove(&thing);
            if let Err(error) = gate.release(thing) {
                tracing::warn!(%thing, %error, "cannot remove an address from the eBPF filter");
            }
        }
    }

    /// What a group is armed with that takes the place of another: its own if it has that already, else the other one's.
    pub(super) fn succeed(&mut self, own: Option<Armed>, other: Option<Armed>) -> Option<Armed> {
        let Some(kept) = own else { return other };
        if let Some(gone) = other {
            self.disarm(gone);
        }
        Some(kept)
    }

    /// Moves a group's deadline.
    pub(super) fn open(&self, armed: &Armed, until: Mono) {
        if let Ok(gate) = &self.gate {
            gate.open_until(&armed.slot, until);
        }
    }

    /// A group's deadline has passed.
    pub(super) fn close(&self, armed: &Armed) {
        if let Ok(gate) = &self.gate {
            gate.close(&armed.slot);
        }
    }

    /// Disarms a group that claims nothing any more and has left nothing in the kernel.
    pub(super) fn disarm(&mut self, armed: Armed) {
        self.release(armed.slot, armed.things);
        if let Ok(gate) = &mut self.gate {
            gate.put_back(armed.slot);
        }
    }

    /// How many packets it has stopped.
    pub(super) fn stopped(&self) -> u64 {
        self.gate.as_ref().map_or(0, Gate::stopped)
    }
}

/// Removes gates from all interfaces of this machine, whoever has left them.
///
/// # Errors
///
/// If an interface keeps one: the last one's reason.
pub fn remove_gates() -> std::io::Result<()> {
    let mut routes = RouteSocket::open()?;
    sweep(&mut routes, &BTreeSet::new()).map_err(Into::into)
}

fn sweep(routes: &mut RouteSocket, used: &BTreeSet<u32>) -> Result<(), Errno> {
    let links = nix::net::if_::if_nameindex()?;
    let mut outcome = Ok(());
    // An error with one interface does not spare the others.
    for ifindex in links.iter().map(|link| link.index()).filter(|index| !used.contains(index)) {
        outcome = Program::detach(routes, ifindex).and(outcome);
    }
    outcome
}

/// Starts the attaching thread. It ends when the sender of its errands is dropped.
fn run_errands(
    program: Option<Arc<Program>>,
    inputs: LeaseInputs,
) -> std::io::Result<(Sender<FilterJob>, JoinHandle<()>)> {
    let (sender, errands) = mpsc::channel();
    let mut routes = RouteSocket::open()?;
    let run = move || {
        // While this thread works it holds the kernel's lock on network settings (RTNL), for which the lease thread may have to wait. So this thread needs the
        // same priority.
        realtime::come_first();
        let detach = |routes: &mut RouteSocket, ifindex| {
            if let Err(error) = Program::detach(routes, ifindex) {
                tracing::warn!(ifindex, %error, "cannot detach the eBPF filter");
            }
        };
        for context in errands {
            match context {
                FilterJob::Attach(ifindex) => {
                    let Some(program) = &program else { continue };
                    let outcome = program.attach(&mut routes, ifindex);
                    let outcome = outcome.map_err(|error| chain(&error).to_string());
                    inputs.order(Order::Gate { ifindex, outcome });
                }
                FilterJob::Detach(ifindex) => detach(&mut routes, ifindex),
                FilterJob::Sweep(used) => {
                    if let Err(error) = sweep(&mut routes, &used) {
                        tracing::warn!(%error, "cannot detach the eBPF filter of a previous run");
                    }
                }
            }
        }
    };
    let thread = std::thread::Builder::new().name("gate".to_owned()).spawn(run)?;
    Ok((sender, thread))
}
