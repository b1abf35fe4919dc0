//! Conversions for a director's health check results and fitness.

use lvsmesh_core::failover::director_ranking::{Fitness, Programs, Score};
use lvsmesh_core::health::probes::{Differing, HealthView};

use super::saturating_u32;
use crate::internal::v1 as internal;

impl From<&HealthView> for internal::Opinion {
    fn from(view: &HealthView) -> Self {
        let encode_differing = |it: &Differing| internal::Differing {
            count: saturating_u32(it.count),
            first: it.first.clone(),
        };
        Self {
            probed: saturating_u32(view.probed),
            missed: Some(encode_differing(&view.missed)),
            reached: Some(encode_differing(&view.reached)),
        }
    }
}

impl From<internal::Opinion> for HealthView {
    fn from(wire: internal::Opinion) -> Self {
        let decode_differing = |it: Option<internal::Differing>| {
            let internal::Differing { count, first } = it.unwrap_or_default();
            Differing { count: saturating_usize(count), first }
        };
        Self {
            probed: saturating_usize(wire.probed),
            missed: decode_differing(wire.missed),
            reached: decode_differing(wire.reached),
        }
    }
}

impl From<&internal::SelfResponse> for Fitness {
    fn from(response: &internal::SelfResponse) -> Self {
        let mut fitness = Self::from(response.fitness.clone().unwrap_or_default());
        if fitness.programs == Programs::Pass && !response.doubt.is_empty() {
            fitness.programs = Programs::Fail(response.doubt.clone());
        }
        let opinion = response.set_opinions.get("").or(response.opinion.as_ref());
        Self { real_servers: opinion.cloned().map(HealthView::from).unwrap_or_default(), ..fitness }
    }
}

impl From<Fitness> for internal::Fitness {
    fn from(fitness: Fitness) -> Self {
        Self {
            unclaimable: fitness.unclaimable.into_iter().collect(),
            incomplete: fitness.incomplete.into_iter().collect(),
            connected: fitness.connected.into_iter().collect(),
            reaches_members: fitness.reaches_members.into_iter().collect(),
            has_clients: fitness.has_clients.into_iter().collect(),
            starting: fitness.programs == Programs::Unknown,
            log: fitness.log,
            reaches_voters: fitness.reaches_voters,
            failing: fitness.score.failing,
            priority: fitness.score.priority.map_or(0, u32::from),
            adjustment: fitness.score.adjustment,
            lowered: fitness.score.lowered,
            drained: fitness.drained,
        }
    }
}

/// Leaves the failing tracked items and the health check results unset, because the enclosing message has them.
impl From<internal::Fitness> for Fitness {
    fn from(fitness: internal::Fitness) -> Self {
        Self {
            drained: fitness.drained,
            incomplete: fitness.incomplete.into_iter().collect(),
            unclaimable: fitness.unclaimable.into_iter().collect(),
            connected: fitness.connected.into_iter().collect(),
            reaches_members: fitness.reaches_members.into_iter().collect(),
            has_clients: fitness.has_clients.into_iter().collect(),
            programs: if fitness.starting { Programs::Unknown } else { Programs::Pass },
            real_servers: HealthView::default(),
            log: fitness.log,
            reaches_voters: fitness.reaches_voters,
            score: Score {
                failing: fitness.failing,
                priority: u8::try_from(fitness.priority).ok().filter(|priority| *priority > 0),
                adjustment: fitness.adjustment.clamp(-1 << 20, 1 << 20),
                lowered: fitness.lowered,
            },
        }
    }
}

fn saturating_usize(count: u32) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_view_round_trips() {
        let differing = |count, first: &str| Differing { count, first: first.into() };
        let missed = differing(2, "192.0.2.3:80: refused");
        let view = HealthView { probed: 9, missed, reached: differing(1, "x") };
        assert_eq!(HealthView::from(internal::Opinion::from(&view)), view);
        assert_eq!(HealthView::from(internal::Opinion::default()), HealthView::default());
    }
}
