//! What a director makes of the real servers, and of its own fitness.

use lvsmesh_core::director_ranking::{Fitness, Programs, Score};
use lvsmesh_core::health_probes::{Differing, HealthView};

use crate::internal::v1 as internal;

impl From<&HealthView> for internal::Opinion {
    fn from(opinion: &HealthView) -> Self {
        let differing = |it: &Differing| internal::Differing {
            count: narrow(it.count),
            first: it.first.clone(),
        };
        Self {
            probed: narrow(opinion.probed),
            missed: Some(differing(&opinion.missed)),
            reached: Some(differing(&opinion.reached)),
        }
    }
}

impl From<internal::Opinion> for HealthView {
    fn from(wire: internal::Opinion) -> Self {
        let differing = |it: Option<internal::Differing>| {
            let internal::Differing { count, first } = it.unwrap_or_default();
            Differing { count: wide(count), first }
        };
        Self {
            probed: wide(wire.probed),
            missed: differing(wire.missed),
            reached: differing(wire.reached),
        }
    }
}

impl From<&internal::SelfResponse> for Fitness {
    fn from(answer: &internal::SelfResponse) -> Self {
        let mut fitness = Self::from(answer.fitness.clone().unwrap_or_default());
        if fitness.programs == Programs::Pass && !answer.doubt.is_empty() {
            fitness.programs = Programs::Fail(answer.doubt.clone());
        }
        Self {
            real_servers: answer.opinion.clone().map(HealthView::from).unwrap_or_default(),
            ..fitness
        }
    }
}

impl From<Fitness> for internal::Fitness {
    fn from(fitness: Fitness) -> Self {
        Self {
            unclaimable: fitness.unclaimable.into_iter().collect(),
            incomplete: fitness.incomplete.into_iter().collect(),
            connected: fitness.connected.into_iter().collect(),
            starting: fitness.programs == Programs::Unknown,
            log: fitness.log,
            failing: fitness.score.failing,
            priority: fitness.score.priority.map_or(0, u32::from),
            adjustment: fitness.score.adjustment,
            lowered: fitness.score.lowered,
            drained: fitness.drained,
        }
    }
}

/// Failing items and real servers are in the enclosing message.
impl From<internal::Fitness> for Fitness {
    fn from(fitness: internal::Fitness) -> Self {
        Self {
            drained: fitness.drained,
            incomplete: fitness.incomplete.into_iter().collect(),
            unclaimable: fitness.unclaimable.into_iter().collect(),
            connected: fitness.connected.into_iter().collect(),
            programs: if fitness.starting { Programs::Unknown } else { Programs::Pass },
            real_servers: HealthView::default(),
            log: fitness.log,
            score: Score {
                failing: fitness.failing,
                priority: u8::try_from(fitness.priority).ok().filter(|priority| *priority > 0),
                adjustment: fitness.adjustment.clamp(-1 << 20, 1 << 20),
                lowered: fitness.lowered,
            },
        }
    }
}

fn narrow(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn wide(count: u32) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opinion_arrives_as_it_was_sent() {
        let differing = |count, first: &str| Differing { count, first: first.into() };
        let missed = differing(2, "192.0.2.3:80: refused");
        let opinion = HealthView { probed: 9, missed, reached: differing(1, "x") };
        assert_eq!(HealthView::from(internal::Opinion::from(&opinion)), opinion);
        assert_eq!(HealthView::from(internal::Opinion::default()), HealthView::default());
    }
}
