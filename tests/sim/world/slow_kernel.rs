//! Kernels in which a lease thread has time for only a few addresses in each iteration.

use lvsmesh_core::vip_engine::{GroupEffect, GroupId, Input};

use super::{Event, MS, Time, World};

const ADDRESSES_PER_ITERATION: usize = 4;
/// The duration of an iteration that has used up its time.
const BUSY_ITERATION: Time = 3 * MS;

/// The state of the iteration that is running.
#[derive(Debug, Default)]
pub(super) struct SlowKernel {
    added_count: usize,
    withheld: Vec<(GroupId, GroupEffect)>,
}

impl World {
    /// Performs an effect, or withholds it if the iteration has no time for it.
    pub(super) fn perform_or_withhold(&mut self, node: usize, id: GroupId, effect: GroupEffect) {
        if let Some(slow) = &mut self.segments.slow_kernel {
            let mut must_wait = false;
            if let GroupEffect::AddAddress(address) | GroupEffect::RenewAddress(address) = effect {
                let is_new = !self.machines[node].kernel.addresses.contains_key(&address);
                slow.added_count += usize::from(is_new);
                must_wait = is_new && slow.added_count > ADDRESSES_PER_ITERATION;
            } else if let GroupEffect::Announce(address) = effect {
                must_wait = slow.withheld.contains(&(id, GroupEffect::AddAddress(address)));
            }
            if must_wait {
                return slow.withheld.push((id, effect));
            }
        }
        self.handle_group_effect(node, id.0, effect);
    }

    /// Returns the input that gives the withheld effects back to the engine, if there are any.
    pub(super) fn take_withheld(&mut self) -> Option<Input> {
        let withheld = std::mem::take(&mut self.segments.slow_kernel.as_mut()?.withheld);
        (!withheld.is_empty()).then_some(Input::Withheld(withheld))
    }

    /// Continues the pending removals. Returns whether the thread is busy, and has been scheduled to run again.
    pub(super) fn end_slow_iteration(&mut self, node: usize) -> bool {
        let Some(slow) = self.segments.slow_kernel.as_mut().map(std::mem::take) else {
            return false;
        };
        let machine = &mut self.machines[node];
        let has_removals = machine.kernel.remove_blocked(ADDRESSES_PER_ITERATION);
        let is_busy = has_removals || slow.added_count > ADDRESSES_PER_ITERATION;
        if is_busy {
            machine.agent.as_mut().expect("it runs").lease_wakeup_scheduled = true;
            let incarnation = machine.incarnation;
            self.schedule(self.now + BUSY_ITERATION, Event::LeaseWakeup { node, incarnation });
        }
        is_busy
    }
}
