//! Conversions for a director's health check results and fitness.

use lvsmesh_core::failover::director_ranking::{Fitness, GroupFitness, Programs, Score};
use lvsmesh_core::model::ByGroup;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::probes::{Differing, HealthView};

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

/// Has only the sentences of the faults.
impl From<Fitness> for internal::Fitness {
    fn from(fitness: Fitness) -> Self {
        let groups = &fitness.groups;
        let sentence = |(group, fault): (&String, &NodeFault)| (group.clone(), fault.to_string());
        let result = |(group, answers): (&String, bool)| (group.clone(), answers);
        Self {
            unclaimable: fitness.unclaimable().map(sentence).collect(),
            incomplete: groups.with(|it| it.incomplete.as_ref()).map(sentence).collect(),
            connected: groups.with(|it| it.connected).map(result).collect(),
            reaches_members: groups.with(|it| it.reaches_members).map(result).collect(),
            has_clients: groups.names_where(|it| it.has_clients).cloned().collect(),
            starting: fitness.programs == Programs::Unknown,
            log: fitness.log,
            reaches_voters: fitness.reaches_voters,
            failing: fitness.score.failing,
            priority: fitness.score.priority.map_or(0, u32::from),
            adjustment: fitness.score.adjustment,
            lowered: fitness.score.lowered.map(|fault| fault.sentence),
            drained: fitness.drained,
        }
    }
}

/// Leaves the faults of the groups and of the tracked items unset, and also the health check results, because the
/// enclosing message has them.
impl From<internal::Fitness> for Fitness {
    fn from(fitness: internal::Fitness) -> Self {
        let mut groups = ByGroup::<GroupFitness>::default();
        for (group, answers) in fitness.connected {
            groups[group].connected = Some(answers);
        }
        for (group, answers) in fitness.reaches_members {
            groups[group].reaches_members = Some(answers);
        }
        for group in fitness.has_clients {
            groups[group].has_clients = true;
        }
        Self {
            groups,
            drained: fitness.drained,
            programs: if fitness.starting { Programs::Unknown } else { Programs::Pass },
            real_servers: HealthView::default(),
            log: fitness.log,
            reaches_voters: fitness.reaches_voters,
            score: Score {
                failing: fitness.failing,
                priority: u8::try_from(fitness.priority).ok().filter(|priority| *priority > 0),
                adjustment: fitness.adjustment.clamp(-1 << 20, 1 << 20),
                lowered: fitness.lowered.map(NodeFault::unclassified),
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
