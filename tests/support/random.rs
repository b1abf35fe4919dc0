//! Seeded random numbers (Steele, Lea and Flood's SplitMix64).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::timing;

#[derive(Debug)]
pub struct Random(u64);

impl Random {
    /// Seeds the generator from `LVSMESH_SEED`, or from `seed` by default, and prints the seed. Panics if the variable
    /// is not a number.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let seed = std::env::var("LVSMESH_SEED").map_or(seed, |it| it.parse().expect("a number"));
        timing::log_line(&format!("LVSMESH_SEED={seed}"));
        Self(seed)
    }

    /// A seed that differs from run to run.
    #[must_use]
    pub fn seed_from_clock() -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().subsec_nanos().into()
    }

    /// A number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound.max(1)
    }

    /// Returns a random duration shorter than `max`.
    pub fn duration_below(&mut self, max: Duration) -> Duration {
        Duration::from_micros(self.below(u64::try_from(max.as_micros()).unwrap_or(u64::MAX)))
    }

    /// Returns a random item. Panics if `items` is empty.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[usize::try_from(self.below(items.len() as u64)).unwrap_or(0)]
    }
}
