//! Converts between a [`NodeView`] and the datagram that carries it.

use lvsmesh_core::director_ranking::{Fitness, Programs};
use lvsmesh_core::failover::{Hold, NodeView};
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::model::NodeId;
use lvsmesh_proto::internal::v1::{FitnessReport, Links};

use super::fleet_view::{hold, ids};

/// With these limits a report fits into the smallest IPv6 MTU.
const MAX_GROUPS: usize = 640;
const MAX_REASON: usize = 160;

const UNCLAIMABLE: u8 = 1;
const INCOMPLETE: u8 = 2;
const CONNECTED: u8 = 4;
const DISCONNECTED: u8 = 8;
const UNADVERTISED: u8 = 16;

fn shortened(reason: &str) -> String {
    reason.char_indices().take_while(|(at, _)| *at < MAX_REASON).map(|(_, it)| it).collect()
}

/// `groups`: the names of the VIP groups, in the document's order.
pub(crate) fn encode(
    id: NodeId,
    sequence: u64,
    node: &NodeView,
    groups: &[String],
) -> FitnessReport {
    let Fitness { unclaimable, incomplete, connected, programs, score, real_servers, log, drained } =
        &node.fitness;
    let flags = |group: &String| {
        (UNCLAIMABLE * u8::from(unclaimable.contains_key(group)))
            | (INCOMPLETE * u8::from(incomplete.contains_key(group)))
            | (UNADVERTISED * u8::from(node.unadvertised.contains(group)))
            | connected.get(group).map_or(0, |up| if *up { CONNECTED } else { DISCONNECTED })
    };
    let mut brief = Fitness {
        programs: programs.clone(),
        score: score.clone(),
        drained: *drained,
        ..Fitness::default()
    };
    brief.log = log.as_ref().map(|_| String::new());
    brief.score.lowered = score.lowered.as_deref().map(shortened);
    let mut counts = real_servers.clone();
    counts.missed.first.clear();
    counts.reached.first.clear();
    let [uncalled, unheard] =
        [&node.unreachable, &node.unheard].map(|ids| ids.iter().map(|id| id.0).collect());
    FitnessReport {
        node: id.0,
        sequence,
        relayed: false,
        takeovers: 0,
        eligible: node.ineligible.is_none(),
        holding: node.hold != Hold::No,
        leased: node.hold == Hold::Leased,
        lowered: node.lowered,
        yielding: node.yielding,
        commit: node.commit,
        links: Some(Links { uncalled, unheard }),
        fitness: Some(brief.into()),
        failure: if let Programs::Fail(why) = programs { Some(shortened(why)) } else { None },
        opinion: Some((&counts).into()),
        groups_hash: fleet_hash(&groups.join(" ")),
        groups: groups.iter().take(MAX_GROUPS).map(flags).collect(),
    }
}

/// For a group that the report does not cover, the sender gets this node's `own` faults, so that it decides nothing.
pub(crate) fn decode(report: &FitnessReport, groups: &[String], own: &Fitness) -> NodeView {
    let links = report.links.clone().unwrap_or_default();
    let mut node = NodeView {
        ineligible: (!report.eligible).then(String::new),
        fitness: report.fitness.clone().unwrap_or_default().into(),
        hold: hold(report.holding, report.leased),
        lowered: report.lowered,
        yielding: report.yielding,
        commit: report.commit,
        unreachable: ids(&links.uncalled),
        unheard: ids(&links.unheard),
        ..NodeView::default()
    };
    let fitness = &mut node.fitness;
    fitness.real_servers = report.opinion.clone().map(HealthView::from).unwrap_or_default();
    if let Some(why) = &report.failure {
        fitness.programs = Programs::Fail(why.clone());
    }
    let known: &[u8] =
        if report.groups_hash == fleet_hash(&groups.join(" ")) { &report.groups } else { &[] };
    for (index, group) in groups.iter().enumerate() {
        let has =
            |flag: u8, default: bool| known.get(index).map_or(default, |flags| flags & flag != 0);
        let fault = || (group.clone(), String::new());
        fitness
            .unclaimable
            .extend(has(UNCLAIMABLE, own.unclaimable.contains_key(group)).then(fault));
        fitness.incomplete.extend(has(INCOMPLETE, own.incomplete.contains_key(group)).then(fault));
        fitness.connected.extend(
            has(CONNECTED | DISCONNECTED, false).then(|| (group.clone(), has(CONNECTED, false))),
        );
        node.unadvertised.extend(has(UNADVERTISED, false).then(|| group.clone()));
    }
    node
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn faulty(reason: &str) -> NodeView {
        let mut node = NodeView {
            hold: Hold::Unleased,
            lowered: true,
            commit: u64::MAX,
            ..NodeView::default()
        };
        (node.unreachable, node.unheard, node.unadvertised) =
            (ids(&[2, 3]), ids(&[4]), ["1".into()].into());
        node.fitness.unclaimable.insert("0".into(), String::new());
        node.fitness.incomplete.insert("2".into(), String::new());
        node.fitness.connected = [("1".into(), false), ("2".into(), true)].into();
        (node.fitness.programs, node.fitness.drained) = (Programs::Fail(reason.into()), true);
        (node.fitness.score.lowered, node.fitness.score.adjustment) = (Some(reason.into()), -20);
        node
    }

    fn groups(count: usize) -> Vec<String> {
        (0..count).map(|number| number.to_string()).collect()
    }

    #[test]
    fn a_report_arrives_whole_unless_the_documents_differ() {
        let report = encode(NodeId(1), 1, &faulty("proxy"), &groups(4));
        assert_eq!(decode(&report, &groups(4), &Fitness::default()), faulty("proxy"));
        let own =
            Fitness { unclaimable: [("3".into(), String::new())].into(), ..Fitness::default() };
        let other = decode(&report, &groups(5), &own).fitness;
        assert_eq!(
            (other.unclaimable, other.connected.len(), other.drained),
            (own.unclaimable, 0, true)
        );
    }

    #[test]
    fn the_longest_report_is_not_fragmented() {
        let report = encode(NodeId(u64::MAX), u64::MAX, &faulty(&"€".repeat(9000)), &groups(9000));
        assert!(report.encoded_len() < 1150, "{}", report.encoded_len());
    }
}
