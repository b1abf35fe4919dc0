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
        let fitness = answer.fitness.clone().unwrap_or_default();
        Self {
            unclaimable: fitness.unclaimable.into_iter().collect(),
            connected: fitness.connected.into_iter().collect(),
            programs: match answer.doubt.as_str() {
                "" => Programs::Pass,
                _ if fitness.starting => Programs::Unknown,
                doubt => Programs::Fail(doubt.to_owned()),
            },
            real_servers: answer.opinion.clone().map(HealthView::from).unwrap_or_default(),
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
