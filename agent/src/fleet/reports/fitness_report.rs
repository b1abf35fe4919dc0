//! Converts between a [`NodeView`] and the datagrams that carry it.

mod inquiry;
mod named_sets;
mod parts;
#[cfg(test)]
mod tests;

use lvsmesh_core::failover::SenderId;
use lvsmesh_core::failover::director_ranking::{Fitness, GroupFitness, Programs};
use lvsmesh_core::failover::{Hold, NodeView};
use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::model::{Document, NodeId};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::probes::HealthView;
use lvsmesh_core::script_output::without_script_output;
use lvsmesh_proto::internal::v1::{FitnessReport, Links, Opinion, Senders};

pub(crate) use self::inquiry::decode_inquiry;
pub(crate) use self::parts::{Reassembler, split};
use super::fleet_view::{hold_state, node_ids};

/// Maximum number of VIP groups in a report. With [`MAX_REASON_LEN`], it keeps a report within the minimum IPv6 MTU.
const MAX_GROUPS: usize = 640;
const MAX_REASON_LEN: usize = 160;
/// Maximum number of MAC addresses and advert sources, which fit into one part.
pub(crate) const MAX_SENDERS: usize = 280;

const FLAG_GROUP_UNCLAIMABLE: u8 = 1;
const FLAG_ADDRESSES_REJECTED: u8 = 2;
const FLAG_UPLINK_UP: u8 = 4;
const FLAG_UPLINK_DOWN: u8 = 8;
const FLAG_ADVERTS_MISSING: u8 = 16;
const FLAG_MEMBERS_ANSWER: u8 = 32;
const FLAG_MEMBERS_SILENT: u8 = 64;
const FLAG_HAS_CLIENTS: u8 = 128;

/// Returns what a datagram, which is not encrypted, says of `fault`.
fn truncate_reason(fault: &NodeFault) -> String {
    without_script_output(&fault.sentence)
        .char_indices()
        .take_while(|(offset, _)| *offset < MAX_REASON_LEN)
        .map(|(_, it)| it)
        .collect()
}

fn without_reasons(view: &HealthView) -> Opinion {
    let mut counts = view.clone();
    counts.missed.first.clear();
    counts.reached.first.clear();
    (&counts).into()
}

/// Returns the names of the VIP groups that a report describes: those of all failover sets.
fn group_names(document: &Document) -> Vec<String> {
    document.held().map(|vip| vip.name.clone()).collect()
}

/// Encodes a node's view of all failover sets as a report, which must be [`split`] before it is sent.
pub(crate) fn encode(
    id: NodeId,
    sequence: u64,
    node: &NodeView,
    document: &Document,
) -> FitnessReport {
    let groups = group_names(document);
    let Fitness { groups: by_group, programs, score, real_servers, log, drained, reaches_voters } =
        &node.fitness;
    let flags = |name: &String| {
        let GroupFitness { unclaimable, incomplete, connected, reaches_members, has_clients } =
            &by_group[name];
        (FLAG_GROUP_UNCLAIMABLE * u8::from(unclaimable.is_some()))
            | (FLAG_ADDRESSES_REJECTED * u8::from(incomplete.is_some()))
            | (FLAG_ADVERTS_MISSING * u8::from(node.groups[name].is_unadvertised))
            | (FLAG_HAS_CLIENTS * u8::from(*has_clients))
            | connected.map_or(0, |up| if up { FLAG_UPLINK_UP } else { FLAG_UPLINK_DOWN })
            | reaches_members
                .map_or(0, |up| if up { FLAG_MEMBERS_ANSWER } else { FLAG_MEMBERS_SILENT })
    };
    let mut compact_fitness = Fitness {
        programs: programs.clone(),
        score: score.clone(),
        drained: *drained,
        reaches_voters: *reaches_voters,
        ..Fitness::default()
    };
    compact_fitness.log = log.as_ref().map(|_| String::new());
    compact_fitness.score.lowered =
        score.lowered.as_ref().map(truncate_reason).map(NodeFault::unclassified);
    let [uncalled, silent_voters] =
        [&node.unreachable, &node.silent_voters].map(|ids| ids.iter().map(|id| id.0).collect());
    let sets = node.sets.iter().map(|(set, report)| named_sets::encode(set, report, &node.fitness));
    let senders = node.senders.as_ref().filter(|it| it.len() <= MAX_SENDERS);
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
        links: Some(Links { uncalled, silent_voters }),
        fitness: Some(compact_fitness.into()),
        failure: programs.failure().map(truncate_reason),
        opinion: Some(without_reasons(real_servers)),
        groups_hash: fleet_hash(&groups.join(" ")),
        groups: groups.iter().take(MAX_GROUPS).map(flags).collect(),
        revision: node.revision,
        sets: sets.collect(),
        part: 0,
        is_continued: false,
        is_urgent: false,
        inquiry: inquiry::encode(&node.inquiry),
        senders: senders.map(|senders| Senders { hashes: senders.iter().map(|it| it.0).collect() }),
    }
}

/// Decodes a report. For a VIP group that the report does not cover, the sender is assigned this node's `own` faults,
/// so that the group does not affect the ranking.
pub(crate) fn decode(report: &FitnessReport, document: &Document, own: &Fitness) -> NodeView {
    let groups = group_names(document);
    let links = report.links.clone().unwrap_or_default();
    let mut node = NodeView {
        ineligible: (!report.eligible).then(NodeFault::default),
        fitness: report.fitness.clone().unwrap_or_default().into(),
        hold: hold_state(report.holding, report.leased),
        lowered: report.lowered,
        yielding: report.yielding,
        commit: report.commit,
        revision: report.revision,
        unreachable: node_ids(&links.uncalled),
        silent_voters: node_ids(&links.silent_voters),
        senders: report
            .senders
            .as_ref()
            .map(|it| it.hashes.iter().copied().map(SenderId).collect()),
        inquiry: decode_inquiry(report),
        ..NodeView::default()
    };
    let fitness = &mut node.fitness;
    fitness.real_servers = report.opinion.clone().map_or_default(HealthView::from);
    if let Some(reason) = &report.failure {
        fitness.programs = Programs::Fail(NodeFault::unclassified(reason));
    }
    let group_flags: &[u8] =
        if report.groups_hash == fleet_hash(&groups.join(" ")) { &report.groups } else { &[] };
    for (index, group) in groups.iter().enumerate() {
        let has_flag = |flag: u8, default: bool| {
            group_flags.get(index).map_or(default, |flags| flags & flag != 0)
        };
        let result = |answers: u8, is_silent: u8| {
            has_flag(answers | is_silent, false).then(|| has_flag(answers, false))
        };
        let own = &own.groups[group];
        let record = GroupFitness {
            unclaimable: has_flag(FLAG_GROUP_UNCLAIMABLE, !own.can_claim())
                .then(NodeFault::default),
            incomplete: has_flag(FLAG_ADDRESSES_REJECTED, own.incomplete.is_some())
                .then(NodeFault::default),
            connected: result(FLAG_UPLINK_UP, FLAG_UPLINK_DOWN),
            reaches_members: result(FLAG_MEMBERS_ANSWER, FLAG_MEMBERS_SILENT),
            has_clients: has_flag(FLAG_HAS_CLIENTS, false),
        };
        if record != GroupFitness::default() {
            fitness.groups[group] = record;
        }
        if has_flag(FLAG_ADVERTS_MISSING, false) {
            node.groups[group].is_unadvertised = true;
        }
    }
    node.sets = named_sets::decode(&report.sets, document, &node.fitness);
    node
}
