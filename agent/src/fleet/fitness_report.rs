//! Converts between a [`NodeView`] and the datagram that carries it.

use lvsmesh_core::director_ranking::{Fitness, Programs};
use lvsmesh_core::failover::{Hold, NodeView};
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::model::NodeId;
use lvsmesh_proto::internal::v1::{FitnessReport, Links};

use super::fleet_view::{hold_state, node_ids};

/// Maximum number of VIP groups in a report. With [`MAX_REASON_LEN`], it keeps a report within the minimum IPv6 MTU.
const MAX_GROUPS: usize = 640;
const MAX_REASON_LEN: usize = 160;

const FLAG_GROUP_UNCLAIMABLE: u8 = 1;
const FLAG_ADDRESSES_REJECTED: u8 = 2;
const FLAG_UPLINK_UP: u8 = 4;
const FLAG_UPLINK_DOWN: u8 = 8;
const FLAG_ADVERTS_MISSING: u8 = 16;

fn truncate_reason(reason: &str) -> String {
    reason
        .char_indices()
        .take_while(|(offset, _)| *offset < MAX_REASON_LEN)
        .map(|(_, it)| it)
        .collect()
}

/// Encodes a node's view as a report. `groups` lists the VIP group names in the document's order.
pub(crate) fn encode(
    id: NodeId,
    sequence: u64,
    node: &NodeView,
    groups: &[String],
) -> FitnessReport {
    let Fitness { unclaimable, incomplete, connected, programs, score, real_servers, log, drained } =
        &node.fitness;
    let flags = |group: &String| {
        (FLAG_GROUP_UNCLAIMABLE * u8::from(unclaimable.contains_key(group)))
            | (FLAG_ADDRESSES_REJECTED * u8::from(incomplete.contains_key(group)))
            | (FLAG_ADVERTS_MISSING * u8::from(node.unadvertised.contains(group)))
            | connected
                .get(group)
                .map_or(0, |up| if *up { FLAG_UPLINK_UP } else { FLAG_UPLINK_DOWN })
    };
    let mut compact_fitness = Fitness {
        programs: programs.clone(),
        score: score.clone(),
        drained: *drained,
        ..Fitness::default()
    };
    compact_fitness.log = log.as_ref().map(|_| String::new());
    compact_fitness.score.lowered = score.lowered.as_deref().map(truncate_reason);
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
        fitness: Some(compact_fitness.into()),
        failure: if let Programs::Fail(reason) = programs {
            Some(truncate_reason(reason))
        } else {
            None
        },
        opinion: Some((&counts).into()),
        groups_hash: fleet_hash(&groups.join(" ")),
        groups: groups.iter().take(MAX_GROUPS).map(flags).collect(),
    }
}

/// Decodes a report. For a VIP group that the report does not cover, the sender is assigned this node's `own` faults,
/// so that the group does not affect the ranking.
pub(crate) fn decode(report: &FitnessReport, groups: &[String], own: &Fitness) -> NodeView {
    let links = report.links.clone().unwrap_or_default();
    let mut node = NodeView {
        ineligible: (!report.eligible).then(String::new),
        fitness: report.fitness.clone().unwrap_or_default().into(),
        hold: hold_state(report.holding, report.leased),
        lowered: report.lowered,
        yielding: report.yielding,
        commit: report.commit,
        unreachable: node_ids(&links.uncalled),
        unheard: node_ids(&links.unheard),
        ..NodeView::default()
    };
    let fitness = &mut node.fitness;
    fitness.real_servers = report.opinion.clone().map(HealthView::from).unwrap_or_default();
    if let Some(reason) = &report.failure {
        fitness.programs = Programs::Fail(reason.clone());
    }
    let group_flags: &[u8] =
        if report.groups_hash == fleet_hash(&groups.join(" ")) { &report.groups } else { &[] };
    for (index, group) in groups.iter().enumerate() {
        let has_flag = |flag: u8, default: bool| {
            group_flags.get(index).map_or(default, |flags| flags & flag != 0)
        };
        let fault = || (group.clone(), String::new());
        fitness.unclaimable.extend(
            has_flag(FLAG_GROUP_UNCLAIMABLE, own.unclaimable.contains_key(group)).then(fault),
        );
        fitness.incomplete.extend(
            has_flag(FLAG_ADDRESSES_REJECTED, own.incomplete.contains_key(group)).then(fault),
        );
        fitness.connected.extend(
            has_flag(FLAG_UPLINK_UP | FLAG_UPLINK_DOWN, false)
                .then(|| (group.clone(), has_flag(FLAG_UPLINK_UP, false))),
        );
        node.unadvertised.extend(has_flag(FLAG_ADVERTS_MISSING, false).then(|| group.clone()));
    }
    node
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn node_with_faults(reason: &str) -> NodeView {
        let mut node = NodeView {
            hold: Hold::Unleased,
            lowered: true,
            commit: u64::MAX,
            ..NodeView::default()
        };
        (node.unreachable, node.unheard, node.unadvertised) =
            (node_ids(&[2, 3]), node_ids(&[4]), ["1".into()].into());
        node.fitness.unclaimable.insert("0".into(), String::new());
        node.fitness.incomplete.insert("2".into(), String::new());
        node.fitness.connected = [("1".into(), false), ("2".into(), true)].into();
        (node.fitness.programs, node.fitness.drained) = (Programs::Fail(reason.into()), true);
        (node.fitness.score.lowered, node.fitness.score.adjustment) = (Some(reason.into()), -20);
        node
    }

    fn group_names(count: usize) -> Vec<String> {
        (0..count).map(|number| number.to_string()).collect()
    }

    #[test]
    fn report_round_trips_unless_vip_groups_differ() {
        let report = encode(NodeId(1), 1, &node_with_faults("proxy"), &group_names(4));
        assert_eq!(
            decode(&report, &group_names(4), &Fitness::default()),
            node_with_faults("proxy")
        );
        let own =
            Fitness { unclaimable: [("3".into(), String::new())].into(), ..Fitness::default() };
        let other = decode(&report, &group_names(5), &own).fitness;
        assert_eq!(
            (other.unclaimable, other.connected.len(), other.drained),
            (own.unclaimable, 0, true)
        );
    }

    #[test]
    fn largest_report_fits_minimum_ipv6_mtu() {
        let report = encode(
            NodeId(u64::MAX),
            u64::MAX,
            &node_with_faults(&"€".repeat(9000)),
            &group_names(9000),
        );
        assert!(report.encoded_len() < 1150, "{}", report.encoded_len());
    }
}
