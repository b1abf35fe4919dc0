//! A model of how each IPVS scheduler chooses the real server of a new connection.

use std::cmp::Reverse;

use lvsmesh_core::model::{Scheduler, SchedulerFlag};

use crate::rng::Rng;

/// A real server in the table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Destination {
    pub(super) server: usize,
    pub(super) weight: usize,
    pub(super) connections: usize,
}

#[derive(Debug, Default)]
pub(super) struct SchedulerState {
    turn: usize,
    /// The server that `lblc` and `lblcr` have assigned to the VIP.
    assigned: Option<usize>,
}

impl SchedulerState {
    /// Returns `None` if the client is refused. `flags` are those of the IPVS service.
    pub(super) fn choose(
        &mut self,
        (scheduler, flags): (Scheduler, u32),
        table: &[Destination],
        client: usize,
    ) -> Option<usize> {
        self.turn += 1;
        let available = || table.iter().filter(|it| it.weight > 0);
        let least_loaded =
            |extra: usize| available().min_by_key(|it| (it.connections + extra) * 1000 / it.weight);
        let has_fallback = flags & SchedulerFlag::ShFallback.bit() != 0;
        let chosen = match scheduler {
            Scheduler::Rr => slot(table, self.turn, |weight| weight.min(1)),
            Scheduler::Wrr => slot(table, self.turn, |weight| weight),
            Scheduler::Lc => available().min_by_key(|it| it.connections),
            Scheduler::Wlc => least_loaded(0),
            Scheduler::Sed => least_loaded(1),
            Scheduler::Nq => available().find(|it| it.connections == 0).or_else(|| least_loaded(1)),
            Scheduler::Lblc | Scheduler::Lblcr => {
                let kept = available().find(|it| Some(it.server) == self.assigned);
                kept.or_else(|| least_loaded(0)).inspect(|it| self.assigned = Some(it.server))
            }
            Scheduler::Dh => table.first(),
            Scheduler::Sh => (client..=client + table.len() * usize::from(has_fallback))
                .filter_map(|hash| slot(table, hash, |weight| weight.max(1)))
                .find(|it| it.weight > 0),
            Scheduler::Mh => table
                .iter()
                .filter(|it| it.weight > 0 || !has_fallback)
                .max_by_key(|it| Rng::new((client * 100 + it.server) as u64).index(1 << 30)),
            Scheduler::Fo => available().min_by_key(|it| Reverse(it.weight)),
            Scheduler::Ovf => available()
                .filter(|it| it.connections <= it.weight)
                .min_by_key(|it| Reverse(it.weight)),
        };
        chosen.filter(|it| it.weight > 0).map(|it| it.server)
    }
}

/// Returns the owner of a slot in a ring, in which `count` gives the number of slots for a weight.
fn slot(table: &[Destination], index: usize, count: fn(usize) -> usize) -> Option<&Destination> {
    let mut slots = table.iter().flat_map(|it| std::iter::repeat_n(it, count(it.weight)));
    slots.nth(index.checked_rem(slots.clone().count())?)
}
