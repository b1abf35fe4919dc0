//! Selects the pool that gets a service's new connections: the primary pool or a sorry pool.

use std::net::IpAddr;

use super::eligibility::{self, Assessment};
use super::hash_weights::MAX_SERVERS;
use super::lookup_cache::LookupCache;
use super::suspects::withhold_suspects;
use crate::command::FULL_WEIGHT_TENTHS;
use crate::model::{Pool, Scheduler, Service};
use crate::state::State;
use crate::version::Feature;

/// The state of a service's primary pool or one of its sorry pools, for one VIP.
#[derive(Debug)]
pub(super) struct Tier<'a> {
    pub(super) pool: &'a Pool,
    /// Whether this pool gets the new connections.
    pub(super) is_active: bool,
    /// The eligibility and weight of each real server, adjusted for whether the pool is active.
    pub(super) assessments: Vec<Assessment<'a>>,
    /// Total weight of the real servers that are up and accept new connections.
    available_weight: u64,
    /// Weight required for the pool's quorum.
    quorum_weight: u64,
}

/// How healthy a pool is, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PoolRank {
    Quorate,
    /// Some real servers are up, but too few.
    BelowQuorum,
    /// No real server is up, but `min_healthy` keeps unhealthy ones in service.
    KeptByMinHealthy,
    Empty,
}

/// Assesses the primary pool and its sorry pools, in fallback order, and activates exactly one.
///
/// The active pool is the first with its quorum, otherwise the first with a real server up, otherwise the first with
/// real servers kept by `min_healthy`. In earlier pools, real servers that are up stay in the table with weight 0, so
/// that open connections continue. Real servers of later pools are not in the table, unless no pool accepts new
/// connections: draining the last sorry server must not end its connections.
pub(super) fn assess_tiers<'a>(
    lookup: &mut LookupCache<'a>,
    service: &Service,
    pool: &'a Pool,
    vip: IpAddr,
) -> Vec<Tier<'a>> {
    let pools: Vec<&Pool> = lookup.document_index.pool_and_sorry_pools(pool).collect();
    let mut tiers: Vec<Tier<'_>> =
        pools.into_iter().map(|pool| Tier::new(lookup, service, pool, vip)).collect();
    // `min_by_key` returns the first of equally ranked pools.
    let best = tiers.iter().enumerate().min_by_key(|(_, tier)| tier.health_rank());
    let all_empty = best.is_some_and(|(_, tier)| tier.health_rank() == PoolRank::Empty);
    let best = best.map_or(0, |(index, _)| index);
    for (index, tier) in tiers.iter_mut().enumerate() {
        if index == best {
            tier.activate(lookup.state);
            withhold_suspects(lookup.state, service, tier.pool, &mut tier.assessments);
        } else {
            // The `dh` hash table includes weight 0 entries and refuses the clients that map to them.
            let drains = eligibility::drains_on_failure(tier.pool, service);
            let keep_connections =
                (index < best || all_empty) && service.scheduler != Scheduler::Dh;
            tier.deactivate(keep_connections, drains);
        }
    }
    if service.scheduler == Scheduler::Mh && lookup.state.allows(Feature::CROWDED_HASH_TABLES) {
        exclude_beyond_hash_table(&mut tiers);
    }
    tiers
}

/// Leaves out the real servers for which `mh` has no room, those of weight 0 first.
fn exclude_beyond_hash_table(tiers: &mut [Tier<'_>]) {
    let in_table = tiers.iter_mut().flat_map(|tier| &mut tier.assessments).filter(|it| it.serving);
    let mut in_table: Vec<&mut Assessment<'_>> = in_table.collect();
    if in_table.len() > MAX_SERVERS {
        in_table.sort_by_key(|assessment| assessment.real_server.weight == 0);
        let reason = format!("the scheduler `mh` has room for only {MAX_SERVERS} real servers");
        in_table[MAX_SERVERS..].iter_mut().for_each(|it| it.exclude(reason.clone()));
    }
}

impl<'a> Tier<'a> {
    fn new(lookup: &mut LookupCache<'a>, service: &Service, pool: &'a Pool, vip: IpAddr) -> Self {
        let assessments = eligibility::assess_real_servers(lookup, service, pool, vip);
        let available_weight =
            assessments.iter().filter(|it| it.serving && !it.kept_by_min_healthy);
        let available_weight = available_weight.map(|it| u64::from(it.real_server.weight)).sum();
        let quorum_weight = lookup.state.required_weight(pool);
        Self { pool, is_active: false, assessments, available_weight, quorum_weight }
    }

    fn health_rank(&self) -> PoolRank {
        if self.available_weight >= self.quorum_weight {
            PoolRank::Quorate
        } else if self.available_weight > 0 {
            PoolRank::BelowQuorum
        } else if self.assessments.iter().any(|it| it.kept_by_min_healthy) {
            PoolRank::KeptByMinHealthy
        } else {
            PoolRank::Empty
        }
    }

    pub(super) fn is_quorate(&self) -> bool {
        self.health_rank() == PoolRank::Quorate
    }

    /// Whether some real servers are up, but too few for the quorum.
    pub(super) fn is_below_quorum(&self) -> bool {
        self.health_rank() == PoolRank::BelowQuorum
    }

    pub(super) fn quorum_shortage_message(&self) -> String {
        let Self { pool, available_weight, quorum_weight, .. } = self;
        let name = &pool.name;
        match available_weight {
            0 => format!("no real server of pool {name} accepts new connections"),
            _ => {
                format!(
                    "pool {name} has an available weight of {available_weight}, but its quorum needs {quorum_weight}"
                )
            }
        }
    }

    fn activate(&mut self, state: &State) {
        self.is_active = true;
        let serving = self.assessments.iter_mut().filter(|it| it.serving);
        for assessment in serving.filter(|it| it.real_server.weight > 0) {
            let share =
                state.slow_start_tenths(&self.pool.name, assessment.real_server.socket_addr());
            let slow_start_reason =
                |tenths| format!("slow start: {tenths}/{FULL_WEIGHT_TENTHS} of its weight");
            assessment.reason = share.map(slow_start_reason).or(assessment.reason.take());
        }
        let min_healthy = self.pool.min_healthy;
        for kept in self.assessments.iter_mut().filter(|assessment| assessment.kept_by_min_healthy)
        {
            let fault = kept.reason.take().unwrap_or_default();
            kept.reason = Some(format!("kept by min_healthy {min_healthy}: {fault}"));
            kept.is_intentional = false;
        }
    }

    /// Stops new connections to the pool. With `keep_connections`, real servers stay in the table with weight 0.
    /// `drains_on_failure` extends that to unhealthy ones.
    fn deactivate(&mut self, keep_connections: bool, drains_on_failure: bool) {
        let shortage = self.quorum_shortage_message();
        for assessment in &mut self.assessments {
            let was_ready = assessment.serving
                && assessment.is_intentional
                && assessment.real_server.weight > 0;
            assessment.serving &=
                keep_connections && (!assessment.kept_by_min_healthy || drains_on_failure);
            if was_ready && !assessment.serving {
                // The real server is idle in reserve, so a weight override is not reported.
                assessment.reason = None;
            }
            if assessment.serving && assessment.real_server.weight > 0 {
                assessment.real_server.weight = 0;
                if !assessment.kept_by_min_healthy {
                    assessment.reason = Some(format!("no new connections: {shortage}"));
                }
            }
        }
    }
}
