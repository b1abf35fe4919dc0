//! Converts configured weights to IPVS weights: in tenths for slow start, and scaled down to fit a hash table.
//!
//! `sh` and `mh` assign hash slots round-robin, giving each real server as many as its weight. A real server whose turn
//! comes after the table is full gets no clients.

use super::sorry_pools::Tier;
use crate::command::FULL_WEIGHT_TENTHS;
use crate::model::{Pool, RealServer, Scheduler, Service};
use crate::state::State;

/// Converts one pool's configured weights to IPVS weights, allowing for slow start and the scheduler's hash size.
pub(super) struct WeightScaler<'a> {
    state: &'a State,
    pool: &'a Pool,
    /// `(numerator, denominator)` that converts a weight times its slow start tenths to an IPVS weight.
    scale_ratio: (u64, u64),
    max_listed_weight: u32,
}

impl<'a> WeightScaler<'a> {
    pub(super) fn new(state: &'a State, service: &Service, tier: &Tier<'a>) -> Self {
        let (pool, listed_weights) =
            (tier.pool, || tier.assessments.iter().map(|it| it.inputs.listed_weight));
        let has_slow_start_in_progress = || {
            tier.assessments.iter().any(|it| {
                state.slow_start_tenths(&pool.name, it.real_server.socket_addr()).is_some()
            })
        };
        let total_tenths = || {
            listed_weights()
                .map(|weight| u64::from(weight) * u64::from(FULL_WEIGHT_TENTHS))
                .sum::<u64>()
        };
        // Use a quarter of the hash table, so that the last, incomplete round has little effect.
        let scale_to_fit = |slots: u64| (slots, slots.max(total_tenths()));
        let scale_ratio = if pool.slow_start.is_none()
            || (service.scheduler == Scheduler::Sh && !has_slow_start_in_progress())
        {
            (1, FULL_WEIGHT_TENTHS.into())
        } else if service.scheduler == Scheduler::Sh {
            scale_to_fit(64)
        } else if service.scheduler == Scheduler::Mh && has_slow_start_in_progress() {
            scale_to_fit(1024)
        } else {
            (1, 1)
        };
        Self { state, pool, scale_ratio, max_listed_weight: listed_weights().max().unwrap_or(0) }
    }

    /// Returns the real server's IPVS weight for when its pool is active.
    pub(super) fn ipvs_weight(&self, real_server: &RealServer) -> u32 {
        let share = self.state.slow_start_tenths(&self.pool.name, real_server.socket_addr());
        if real_server.weight == 0 {
            0
        } else {
            self.scale_weight(real_server.weight, share.unwrap_or(FULL_WEIGHT_TENTHS))
        }
    }

    /// Returns the weight that `mh` hashes with for a real server of weight 0. This is its weight before the drain, so
    /// that no other client moves. If `listed_weight` is 0, uses the pool's highest weight.
    pub(super) fn resting_weight(&self, listed_weight: u32) -> u32 {
        self.scale_weight(
            if listed_weight == 0 { self.max_listed_weight } else { listed_weight },
            FULL_WEIGHT_TENTHS,
        )
    }

    fn scale_weight(&self, weight: u32, tenths: u8) -> u32 {
        let (numerator, denominator) = self.scale_ratio;
        let scaled = u64::from(weight) * u64::from(tenths) * numerator / denominator;
        u32::try_from(scaled).unwrap_or(u32::MAX).clamp(1, i32::MAX.unsigned_abs())
    }
}
