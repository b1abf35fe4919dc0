//! Converts configured weights to IPVS weights: in tenths for slow start, and scaled down to fit a hash table.
//!
//! `sh` and `mh` assign hash slots round-robin, giving each real server as many as its weight. A real server whose turn
//! comes after the table is full gets no clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::eligibility::Assessment;
use super::hash_weights::{factor_for_fallback, fit_to_table};
use super::sorry_pools::Tier;
use crate::command::FULL_WEIGHT_TENTHS;
use crate::model::{Pool, RealServer, Scheduler, Service};
use crate::state::State;
use crate::version::Feature;

/// Converts one pool's configured weights to IPVS weights, allowing for slow start and the scheduler's hash size.
pub(super) struct WeightScaler<'a> {
    state: &'a State,
    pool: &'a Pool,
    /// `(numerator, denominator)` that converts a weight times its slow start tenths to an IPVS weight.
    scale_ratio: (u64, u64),
    max_listed_weight: u32,
    /// The weights that replace the scaled ones, if `mh` could not honour those.
    fitted: BTreeMap<SocketAddr, u32>,
    /// Set if the real servers of weight 0 would crowd the others out of `mh`'s table: see [`factor_for_fallback`].
    fallback_factor: Option<u32>,
}

impl<'a> WeightScaler<'a> {
    /// Returns a scaler for each of the `tiers`, which share one IPVS service.
    pub(super) fn for_tiers(state: &'a State, service: &Service, tiers: &[Tier<'a>]) -> Vec<Self> {
        let mut scalers: Vec<Self> = tiers.iter().map(|it| Self::new(state, service, it)).collect();
        if service.scheduler != Scheduler::Mh || !state.allows(Feature::CROWDED_HASH_TABLES) {
            return scalers;
        }
        let (mut weighted, mut resting) = (Vec::new(), Vec::new());
        for (tier, scaler) in tiers.iter().zip(&scalers) {
            for assessment in tier.assessments.iter().filter(|it| it.serving) {
                match scaler.ipvs_weight(&assessment.real_server) {
                    0 => resting.push(scaler.resting_weight(assessment)),
                    weight => weighted.push(weight),
                }
            }
        }
        let factor = factor_for_fallback(&weighted, &resting);
        scalers.iter_mut().for_each(|scaler| scaler.fallback_factor = factor);
        scalers
    }

    fn new(state: &'a State, service: &Service, tier: &Tier<'a>) -> Self {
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
        let max_listed_weight = listed_weights().max().unwrap_or(0);
        let mut scaler = Self {
            state,
            pool,
            scale_ratio,
            max_listed_weight,
            fitted: BTreeMap::new(),
            fallback_factor: None,
        };
        if service.scheduler == Scheduler::Mh && state.rules().stabilizes_hash_tables {
            let in_table = || tier.assessments.iter().filter(|it| it.serving);
            let weights: Vec<u32> = in_table().map(|it| scaler.hashing_weight(it)).collect();
            let addresses = in_table().map(|it| it.real_server.socket_addr());
            scaler.fitted = addresses.zip(fit_to_table(&weights).unwrap_or_default()).collect();
        }
        scaler
    }

    /// Returns the real server's IPVS weight for when its pool is active.
    pub(super) fn ipvs_weight(&self, real_server: &RealServer) -> u32 {
        let address = real_server.socket_addr();
        if real_server.weight == 0 {
            return 0;
        }
        let weight = self.fitted.get(&address).copied().unwrap_or_else(|| {
            let share = self.state.slow_start_tenths(&self.pool.name, address);
            self.scale_weight(real_server.weight, share.unwrap_or(FULL_WEIGHT_TENTHS))
        });
        weight * self.fallback_factor.unwrap_or(1)
    }

    /// Returns the weight that `mh` hashes with for a real server of weight 0.
    pub(super) fn resting_weight(&self, assessment: &Assessment<'_>) -> u32 {
        if self.fallback_factor.is_some() { 1 } else { self.hashing_weight(assessment) }
    }

    /// Returns the weight that `mh` hashes with, which is never 0. For a real server of weight 0 this is its weight
    /// before the drain, so that no other client moves. If its listed weight is 0, uses the pool's highest weight.
    fn hashing_weight(&self, assessment: &Assessment<'_>) -> u32 {
        let Assessment { real_server, suspicion, inputs, .. } = assessment;
        let weight = self.ipvs_weight(suspicion.as_ref().map_or(real_server, |it| &it.unsuspected));
        if weight > 0 {
            return weight;
        }
        self.fitted.get(&real_server.socket_addr()).copied().unwrap_or_else(|| {
            let removal = self.state.removal(&self.pool.name, real_server.socket_addr());
            let listed = Some(removal.map_or(inputs.listed_weight, |it| it.server.weight))
                .filter(|it| *it > 0);
            self.scale_weight(listed.unwrap_or(self.max_listed_weight), FULL_WEIGHT_TENTHS)
        })
    }

    fn scale_weight(&self, weight: u32, tenths: u8) -> u32 {
        let (numerator, denominator) = self.scale_ratio;
        let scaled = u64::from(weight) * u64::from(tenths) * numerator / denominator;
        u32::try_from(scaled).unwrap_or(u32::MAX).clamp(1, i32::MAX.unsigned_abs())
    }
}
