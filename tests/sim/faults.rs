//! Transient faults and their schedule, which is generated at the start of a run.

use crate::rng::Rng;
use crate::world::{HEALED_AT, MS, NODE_COUNT, Time};

/// A transient fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Drops all messages from one set of nodes to another, on the selected planes. The sets are bitmasks.
    Cut { from: u8, to: u8, lease: bool, raft: bool },
    /// The network loses `permille` of every 1000 messages.
    Loss { permille: u64 },
    /// Latency spikes delay messages, which also reorders them.
    Spikes { permille: u64 },
    /// The network delays every message.
    Delay { delay: Time },
    /// Threads wake up late.
    Sluggish { permille: u64 },
    /// The agent is killed and later restarted. A container loses its guard and its run directory too.
    Kill { node: usize, kills_guard: bool, loses_run_directory: bool },
    /// An operator changes the addresses and the `attach` of a VIP group.
    GroupChange,
    /// The machine loses power and all unsynced writes. It later restarts with `offset` as its clock offset.
    PowerCut { node: usize, offset: u64 },
    /// The next disk write fails: before anything is written if `synced` is set, otherwise at the sync.
    Disk { node: usize, synced: bool },
    /// The agent is suspended while its clock keeps running.
    Pause { node: usize },
    /// The VIP's interface has no carrier.
    Carrier { node: usize },
    /// An operator moves the VIPs.
    Move { node: usize, successor: usize },
}

impl Fault {
    pub(crate) const fn is_of_network(&self) -> bool {
        matches!(
            self,
            Self::Cut { .. } | Self::Loss { .. } | Self::Spikes { .. } | Self::Delay { .. }
        )
    }

    /// Returns the node under which the fault is traced, or 0 if the fault affects several nodes.
    pub(crate) fn node(&self) -> usize {
        match self {
            Self::Kill { node, .. }
            | Self::PowerCut { node, .. }
            | Self::Disk { node, .. }
            | Self::Pause { node }
            | Self::Carrier { node }
            | Self::Move { node, .. } => *node,
            Self::Cut { .. }
            | Self::GroupChange
            | Self::Loss { .. }
            | Self::Spikes { .. }
            | Self::Delay { .. }
            | Self::Sluggish { .. } => 0,
        }
    }
}

/// Generates random faults as (start, fault, end). All of them end before `HEALED_AT`.
pub(crate) fn random_schedule(rng: &mut Rng) -> Vec<(Time, Fault, Time)> {
    let count = rng.in_range(4..20);
    (0..count)
        .map(|_| {
            let (fault, max_duration_ms) = random_fault(rng);
            let at = rng.in_range(200 * MS..HEALED_AT - 200 * MS);
            let until = (at + rng.in_range(10 * MS..max_duration_ms * MS)).min(HEALED_AT - 1);
            (at, fault, until)
        })
        .collect()
}

/// Returns a random fault and its maximum duration in milliseconds.
pub(crate) fn random_fault(rng: &mut Rng) -> (Fault, Time) {
    const ALL_NODES: u8 = (1 << NODE_COUNT) - 1;
    let node = rng.index(NODE_COUNT);
    let node_bit = 1 << node;
    let planes = [(true, true), (true, true), (true, false), (false, true)][rng.index(4)];
    let (lease, raft) = planes;
    let cut = |from, to| Fault::Cut { from, to, lease, raft };
    let group = u8::try_from(rng.in_range(1..ALL_NODES.into())).unwrap();
    let pair = node_bit | 1 << ((node + 1 + rng.index(NODE_COUNT - 1)) % NODE_COUNT);
    match rng.in_range(0..20) {
        0 => (cut(node_bit, ALL_NODES), 1500),
        1 => (cut(ALL_NODES, node_bit), 1500),
        2 => (cut(node_bit, group), 1500),
        3 => (cut(group, ALL_NODES & !group), 1500),
        4 => (cut(group | node_bit, group | node_bit), 800),
        5 => (Fault::Loss { permille: rng.in_range(50..400) }, 2000),
        6 => (Fault::Spikes { permille: rng.in_range(50..400) }, 2000),
        7 => (Fault::Sluggish { permille: rng.in_range(50..500) }, 1500),
        8 | 9 => (random_kill(node, rng), 1000),
        10 => (Fault::PowerCut { node, offset: rng.in_range(1_000_000_000..50_000_000_000) }, 1500),
        11 => (Fault::Disk { node, synced: rng.chance_permille(500) }, 20),
        12 | 13 => (Fault::Pause { node }, 700),
        14 => (Fault::Carrier { node }, 1500),
        // Two nodes cannot reach each other, but all others reach both. A promise to either node must stop its voters
        // from electing the other.
        15 | 16 => (cut(pair, pair), 1500),
        17 | 18 => (Fault::GroupChange, 20),
        _ => (Fault::Move { node, successor: rng.index(NODE_COUNT) }, 20),
    }
}

pub(crate) fn random_kill(node: usize, rng: &mut Rng) -> Fault {
    Fault::Kill {
        node,
        kills_guard: rng.chance_permille(600),
        loses_run_directory: rng.chance_permille(500),
    }
}
