//! A network between the agents: link cuts, and message loss, delay and duplication.

use crate::rng::Rng;
use crate::world::{MS, NODE_COUNT, Time};

/// A traffic class. Lease datagrams and Raft streams can fail independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plane {
    Lease,
    Raft,
}

/// Current faults of a network.
#[derive(Clone, Debug, Default)]
pub(crate) struct Network {
    /// Number of active cuts, indexed by plane, sender and receiver.
    cuts: [[[u8; NODE_COUNT]; NODE_COUNT]; 2],
    pub(crate) loss_permille: u64,
    /// Share of messages that are delayed by up to 250 ms.
    pub(crate) spike_permille: u64,
    pub(crate) delay: Time,
}

impl Network {
    /// Adds one cut to a link, or removes one.
    pub(crate) fn set_cut(&mut self, plane: Plane, from: usize, to: usize, active: bool) {
        let count = &mut self.cuts[plane as usize][from][to];
        *count = if active { *count + 1 } else { *count - 1 };
    }

    pub(crate) const fn is_link_up(&self, plane: Plane, from: usize, to: usize) -> bool {
        self.cuts[plane as usize][from][to] == 0
    }

    /// Returns the arrival times of a message sent now: none if it is lost, two if it is duplicated.
    pub(crate) fn send(
        &self,
        now: Time,
        plane: Plane,
        from: usize,
        to: usize,
        rng: &mut Rng,
    ) -> impl Iterator<Item = Time> + use<> {
        let is_lost =
            self.cuts[plane as usize][from][to] > 0 || rng.chance_permille(self.loss_permille);
        let mut arrival_time = || {
            let delay = rng.in_range(MS / 20..MS);
            let spike = if rng.chance_permille(self.spike_permille) {
                rng.in_range(0..250 * MS)
            } else {
                0
            };
            now + self.delay + delay + spike
        };
        let first = (!is_lost).then(&mut arrival_time);
        let second = first.map(|_| arrival_time());
        // Only datagrams can be duplicated.
        let is_duplicated = plane == Plane::Lease && rng.chance_permille(10);
        first.into_iter().chain(second.filter(|_| is_duplicated))
    }
}
