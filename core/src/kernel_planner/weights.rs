//! Weights as the kernel gets them: in tenths for a slow start, and small enough for a hash table.
//!
//! `sh` and `mh` deal out their slots in turns, as many to each real server as it weighs. Real servers whose turn comes when the table is full get no client.

use super::sorry_pools::Tier;
use crate::command::FULL_WEIGHT_TENTHS;
use crate::model::{Pool, RealServer, Scheduler, Service};
use crate::state::State;

/// One pool's weights in one service.
pub(super) struct Weights<'a> {
    state: &'a State,
    pool: &'a Pool,
    /// Tenths of a weight are multiplied by the first and divided by the second.
    scale: (u64, u64),
    heaviest: u32,
}

impl<'a> Weights<'a> {
    pub(super) fn of(state: &'a State, service: &Service, tier: &Tier<'a>) -> Self {
        let (pool, listed) = (tier.pool, || tier.assessments.iter().map(|it| it.grounds.listed));
        let starting = || {
            tier.assessments.iter().any(|it| {
                state.slow_start_tenths(&pool.name, it.real_server.socket_addr()).is_some()
            })
        };
        let tenths = || {
            listed().map(|weight| u64::from(weight) * u64::from(FULL_WEIGHT_TENTHS)).sum::<u64>()
        };
        // A quarter of the table, so that the last, unfinished round hardly counts.
        let fitting = |room: u64| (room, room.max(tenths()));
        let scale =
            if pool.slow_start.is_none() || (service.scheduler == Scheduler::Sh && !starting()) {
                (1, FULL_WEIGHT_TENTHS.into())
            } else if service.scheduler == Scheduler::Sh {
                fitting(64)
            } else if service.scheduler == Scheduler::Mh && starting() {
                fitting(1024)
            } else {
                (1, 1)
            };
        Self { state, pool, scale, heaviest: listed().max().unwrap_or(0) }
    }

    /// What it weighs in the table, if its pool serves.
    pub(super) fn weight(&self, real_server: &RealServer) -> u32 {
        let share = self.state.slow_start_tenths(&self.pool.name, real_server.socket_addr());
        if real_server.weight == 0 {
            0
        } else {
            self.scaled(real_server.weight, share.unwrap_or(FULL_WEIGHT_TENTHS))
        }
    }

    /// What one of weight 0 is hashed by: as before it was drained, so that no other client moves. If its listed weight is 0, as the heaviest.
    pub(super) fn resting(&self, listed: u32) -> u32 {
        self.scaled(if listed == 0 { self.heaviest } else { listed }, FULL_WEIGHT_TENTHS)
    }

    fn scaled(&self, weight: u32, tenths: u8) -> u32 {
        let scaled = u64::from(weight) * u64::from(tenths) * self.scale.0 / self.scale.1;
        u32::try_from(scaled).unwrap_or(u32::MAX).clamp(1, i32::MAX.unsigned_abs())
    }
}
