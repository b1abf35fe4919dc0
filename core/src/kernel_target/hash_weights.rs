//! Scales weights so that `mh` gives each real server its share of the hash table.
//!
//! The kernel fills the table in rounds, in which each real server takes as many slots as it has turns
//! (`ip_vs_mh_populate`). The last round ends when the table is full. If a round is long, the real servers at its end
//! get too few slots or none.

use std::cmp::Reverse;

use crate::model::{Connections, PoolIndex, Scheduler, Service};
use crate::node_fault;
use crate::node_fault::NodeFault;
use crate::state::State;

/// The most real servers that the kernel accepts, which is one for each slot. With more, it silently keeps its last
/// table (`ip_vs_mh_reassign`).
pub(super) const MAX_SERVERS: usize = 4093;

const SLOTS: u64 = MAX_SERVERS as u64;

/// For a client whose server has weight 0, the kernel tries one further hash for each slot (`ip_vs_mh_get_fallback`).
/// These miss all of N slots with a probability of e^-N.
const MIN_REACHABLE_SLOTS: u64 = 30;

/// The kernel keeps six bits of a weight.
const MAX_TURNS: u64 = 63;

/// With this many rounds, an incomplete one changes a share by at most an eighth.
const ENOUGH_ROUNDS: u64 = 8;

/// The lengths of a round whose repetitions leave at most one slot over.
const EXACT_ROUNDS: [u64; 6] = [341, 682, 1023, 1364, 2046, SLOTS];

/// Returns other weights, whose rounds fill the table exactly, or `None` if these need no change. None may be 0.
///
/// Short rounds are preferred, because a change of the pool then moves fewer slots.
pub(super) fn fit_to_table(weights: &[u32]) -> Option<Vec<u32>> {
    let count = weights.len() as u64;
    let round = kernel_turns(weights).sum::<u64>();
    if round <= count.max(SLOTS.div_ceil(ENOUGH_ROUNDS)) {
        return None;
    }
    let total: u64 = weights.iter().copied().map(u64::from).sum();
    let mut fitted = None;
    for round in EXACT_ROUNDS.into_iter().filter(|it| *it >= count) {
        let turns = apportion(weights, total, round);
        if turns.iter().any(|it| u64::from(*it) > MAX_TURNS) {
            break;
        }
        let is_close = |(turns, weight): (&u32, &u32)| {
            let wanted = u64::from(*weight) * round;
            (u64::from(*turns) * total).abs_diff(wanted) <= wanted / 16
        };
        if turns.iter().zip(weights).all(is_close) {
            return Some(turns);
        }
        fitted = Some(turns);
    }
    fitted
}

/// Returns `None` if the kernel's fallback finds the `weighted` real servers among those of weight 0, which hash with
/// the `resting` weights. Otherwise those must hash with 1, and the `weighted` be multiplied by the returned factor.
pub(super) fn factor_for_fallback(weighted: &[u32], resting: &[u32]) -> Option<u32> {
    let highest = *weighted.iter().max()?;
    if resting.is_empty() || reachable_slots(weighted, resting) >= MIN_REACHABLE_SLOTS {
        return None;
    }
    let resting = vec![1; resting.len()];
    let slots_with = |factor: u32| {
        let weighted: Vec<u32> = weighted.iter().map(|weight| weight * factor).collect();
        reachable_slots(&weighted, &resting).min(MIN_REACHABLE_SLOTS)
    };
    let useful = (2..).take_while(|it| u64::from(*it) * u64::from(highest) <= MAX_TURNS);
    std::iter::once(1).chain(useful).min_by_key(|factor| Reverse(slots_with(*factor)))
}

/// Returns how many slots the `weighted` real servers get at least, in whichever order the kernel has the servers.
fn reachable_slots(weighted: &[u32], resting: &[u32]) -> u64 {
    let turns: Vec<u64> = kernel_turns(&[weighted, resting].concat()).collect();
    let weighted_turns: u64 = turns[..weighted.len()].iter().sum();
    let round: u64 = turns.iter().sum();
    SLOTS / round * weighted_turns + (SLOTS % round).saturating_sub(round - weighted_turns)
}

/// Returns the turns that the kernel derives from weights (`ip_vs_mh_permutate`).
fn kernel_turns(weights: &[u32]) -> impl Iterator<Item = u64> {
    let unit = weights.iter().copied().fold(0, gcd).max(1);
    let highest = weights.iter().max().map_or(1, |it| it / unit);
    let shift = highest.max(1).ilog2().saturating_sub(MAX_TURNS.ilog2());
    weights.iter().map(move |weight| u64::from((weight / unit) >> shift).max(1))
}

const fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// Divides the turns of a round by weight. The smallest weights come first, because each gets at least one.
fn apportion(weights: &[u32], mut total: u64, mut round: u64) -> Vec<u32> {
    let mut indexes: Vec<usize> = (0..weights.len()).collect();
    indexes.sort_by_key(|index| weights[*index]);
    let mut turns = vec![0; weights.len()];
    for index in indexes {
        let weight = u64::from(weights[index]);
        let share = ((weight * round + total / 2) / total).max(1);
        turns[index] = u32::try_from(share).unwrap_or(u32::MAX);
        (total, round) = (total - weight, round.saturating_sub(share));
    }
    turns
}

/// Returns a warning for each pool that has grown too large for `mh`.
#[must_use]
pub fn outgrown_hash_warnings(state: &State) -> Vec<NodeFault> {
    let document = state.document();
    let pools = PoolIndex::new(document);
    let hashed = document.services.iter().filter(|it| it.scheduler == Scheduler::Mh);
    let warning = |service: &Service| {
        let count = state.real_servers(pools.get(&service.pool)?).len();
        let is_default = document.fleet.ipvs.connections == Connections::Auto
            && document.routed_group(service).is_none();
        let limit = if count > MAX_SERVERS {
            format!("the {MAX_SERVERS} that `mh` can use")
        } else if count > Service::MAX_HASHED_SERVERS && is_default {
            "`mh` balances evenly".to_owned()
        } else {
            return None;
        };
        Some(node_fault!(
            PoolOutgrowsHash(service.pool, service.name, count),
            "pools/{}: {count} real servers are more than {limit}; set `fleet.ipvs.sync`, and run \
             `lvsctl service set {} scheduler=wlc`",
            service.pool,
            service.name
        ))
    };
    hashed.filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Fills the table as the kernel does, and returns how many slots each real server has.
    fn count_slots(written: &[u32]) -> Vec<u64> {
        let turns: Vec<u64> = kernel_turns(written).collect();
        let (mut slots, mut free) = (vec![0; turns.len()], SLOTS);
        for index in (0..turns.len()).cycle() {
            let taken = turns[index].min(free);
            (slots[index], free) = (slots[index] + taken, free - taken);
            if free == 0 {
                break;
            }
        }
        slots
    }

    /// Returns the largest difference between a real server's slots and its share by weight, in per cent.
    fn worst_error(weights: &[u32], written: &[u32]) -> u64 {
        let slots = count_slots(written);
        let total: u64 = weights.iter().copied().map(u64::from).sum();
        let error = |(slots, weight): (&u64, &u32)| {
            let wanted = u64::from(*weight) * SLOTS;
            (slots * total).abs_diff(wanted) * 100 / wanted
        };
        slots.iter().zip(weights).map(error).max().unwrap()
    }

    #[test]
    fn small_or_equally_weighted_pool_keeps_its_weights() {
        for weights in [&[1, 2, 3][..], &[100, 99], &[100; 400], &[7; 3000], &[]] {
            assert_eq!(fit_to_table(weights), None);
        }
    }

    #[test]
    fn real_servers_that_the_kernel_would_starve_get_their_share() {
        let weights = [&[100; 99][..], &[99]].concat();
        assert_eq!(worst_error(&weights, &weights), 100);
        assert!(worst_error(&weights, &fit_to_table(&weights).unwrap()) <= 15);

        let starting = [&[50; 99][..], &[1]].concat();
        assert!(worst_error(&starting, &fit_to_table(&starting).unwrap()) <= 25);
    }

    #[test]
    fn few_drained_servers_keep_their_hashing_weights() {
        assert_eq!(factor_for_fallback(&[1], &[100, 100]), None);
        assert_eq!(factor_for_fallback(&[1], &[1; 90]), None);
        assert_eq!(factor_for_fallback(&[], &[100; 90]), None);
        assert_eq!(factor_for_fallback(&[1], &[100; 50]), Some(1));
    }

    proptest! {
        #[test]
        fn fallback_finds_a_weighted_server_behind_any_resting_ones(
            weighted in prop::collection::vec(1..=300_u32, 1..6),
            resting in prop::collection::vec(1..=1000_u32, 1..4000),
        ) {
            let written: Vec<u32> = match factor_for_fallback(&weighted, &resting) {
                Some(factor) => {
                    resting.iter().map(|_| 1).chain(weighted.iter().map(|it| it * factor)).collect()
                }
                None => [&resting[..], &weighted].concat(),
            };
            let reachable: u64 = count_slots(&written)[resting.len()..].iter().sum();
            prop_assert!(reachable >= MIN_REACHABLE_SLOTS, "{reachable} slots");
        }

        #[test]
        fn shares_are_within_15_per_cent(weights in prop::collection::vec(10..=40_u32, 1..200)) {
            let written = fit_to_table(&weights).unwrap_or_else(|| weights.clone());
            prop_assert!(worst_error(&weights, &written) <= 15, "{written:?}");
        }

        #[test]
        fn one_round_fits_the_table(weights in prop::collection::vec(1..=65_535_u32, 1..1000)) {
            let written = fit_to_table(&weights).unwrap_or(weights);
            prop_assert!(kernel_turns(&written).sum::<u64>() <= SLOTS && !written.contains(&0));
        }
    }
}
