//! Which of the pools behind a service gets its new connections: its own, or one that stands in for it.

use std::net::IpAddr;

use super::eligibility::{self, Assessment};
use super::lookup_cache::Lookup;
use crate::command::FULL_WEIGHT_TENTHS;
use crate::model::{Pool, Scheduler, Service};
use crate::state::State;

/// One of the pools behind a service, for one VIP.
#[derive(Debug)]
pub(super) struct Tier<'a> {
    pub(super) pool: &'a Pool,
    /// It gets the new connections.
    pub(super) serves: bool,
    /// Its real servers as they are with that.
    pub(super) assessments: Vec<Assessment<'a>>,
    /// The weight that is up, of real servers that take new connections.
    up: u64,
    /// The weight that must be.
    needed: u64,
}

/// How healthy a pool is, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PoolRank {
    /// It has its quorum.
    Quorate,
    /// Something is up.
    Short,
    /// Nothing is, but `min_healthy` keeps what fails its check.
    Kept,
    Empty,
}

/// The service's own pool and those behind it, in their order; one serves.
///
/// That is the first that has its quorum. If none has, any that is up is better than none, and then what `min_healthy` keeps. Of pools before
/// the one that serves, real servers that are up stay in the table with weight 0, so that open connections go on; those of pools behind it are not there.
pub(super) fn assess<'a>(
    lookup: &mut Lookup<'a>,
    service: &Service,
    pool: &'a Pool,
    vip: IpAddr,
) -> Vec<Tier<'a>> {
    let pools: Vec<&Pool> = lookup.names.tiers(pool).collect();
    let mut tiers: Vec<Tier<'_>> =
        pools.into_iter().map(|pool| Tier::of(lookup, service, pool, vip)).collect();
    // Of equals the first.
    let best = tiers.iter().enumerate().min_by_key(|(_, tier)| tier.standing());
    let best = best.map_or(0, |(place, _)| place);
    for (place, tier) in tiers.iter_mut().enumerate() {
        if place == best {
            tier.serve(lookup.state);
        } else {
            // The table of this scheduler has weight 0 as well, and refuses the clients that fall on it.
            let drains = eligibility::drains(tier.pool, service);
            tier.rest(place < best && service.scheduler != Scheduler::Dh, drains);
        }
    }
    tiers
}

impl<'a> Tier<'a> {
    fn of(lookup: &mut Lookup<'a>, service: &Service, pool: &'a Pool, vip: IpAddr) -> Self {
        let assessments = eligibility::assess(lookup, service, pool, vip);
        let up = assessments.iter().filter(|it| it.serving && !it.kept);
        let up = up.map(|it| u64::from(it.real_server.weight)).sum();
        let needed = lookup.state.required_weight(pool);
        Self { pool, serves: false, assessments, up, needed }
    }

    fn standing(&self) -> PoolRank {
        if self.up >= self.needed {
            PoolRank::Quorate
        } else if self.up > 0 {
            PoolRank::Short
        } else if self.assessments.iter().any(|it| it.kept) {
            PoolRank::Kept
        } else {
            PoolRank::Empty
        }
    }

    pub(super) fn is_quorate(&self) -> bool {
        self.standing() == PoolRank::Quorate
    }

    /// Something is up, and too little.
    pub(super) fn is_short(&self) -> bool {
        self.standing() == PoolRank::Short
    }

    /// Why the pool does not serve while another can.
    pub(super) fn shortage(&self) -> String {
        let Self { pool, up, needed, .. } = self;
        let name = &pool.name;
        match up {
            0 => format!("no real server of pool {name} accepts new connections"),
            _ => {
                format!(
                    "pool {name} has an available weight of {up}, but its quorum needs {needed}"
                )
            }
        }
    }

    fn serve(&mut self, state: &State) {
        self.serves = true;
        for it in self.assessments.iter_mut().filter(|it| it.serving && it.real_server.weight > 0) {
            let share = state.slow_start_tenths(&self.pool.name, it.real_server.socket_addr());
            let told = |tenths| format!("slow start: {tenths}/{FULL_WEIGHT_TENTHS} of its weight");
            it.reason = share.map(told).or(it.reason.take());
        }
        let least = self.pool.min_healthy;
        for kept in self.assessments.iter_mut().filter(|it| it.kept) {
            let fault = kept.reason.take().unwrap_or_default();
            kept.reason = Some(format!("kept by min_healthy {least}: {fault}"));
            kept.meant = false;
        }
    }

    /// `lingers`: open connections may go on; `drains`: those of real servers that fail their check, too.
    fn rest(&mut self, lingers: bool, drains: bool) {
        let shortage = self.shortage();
        for it in &mut self.assessments {
            let well = it.serving && it.meant && it.real_server.weight > 0;
            it.serving &= lingers && (!it.kept || drains);
            if well && !it.serving {
                // It stands by, whatever an operator says of its weight.
                it.reason = None;
            }
            if it.serving && it.real_server.weight > 0 {
                it.real_server.weight = 0;
                if !it.kept {
                    it.reason = Some(format!("no new connections: {shortage}"));
                }
            }
        }
    }
}
