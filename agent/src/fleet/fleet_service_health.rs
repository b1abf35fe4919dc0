//! What a verdict needs beside the replicated state, as the nodes' answers tell it.

use std::collections::BTreeMap;

use lvsmesh_core::data_path::Fault;
use lvsmesh_core::director_ranking::Fitness;
use lvsmesh_core::membership;
use lvsmesh_core::model::Vip;
use lvsmesh_core::service_health::{Announced, Facts, Holder, Holding};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{PathFault, SelfResponse};

use super::fleet_view;
use super::local_service_health::silent;
use super::node_status::{Answers, heard, holder};
use super::route_announcement_status::{carriers, routes};

/// `quorum`: a majority follows a leader.
pub(crate) fn facts(state: &State, answers: &Answers, quorum: bool) -> Facts {
    let silent_director = || {
        state.members().any(|it| it.is_director() && !matches!(answers.get(&it.id), Some(Ok(_))))
    };
    let holding = match holder(answers) {
        Some((id, answer)) => {
            let view = fleet_view::of_answers(state, &membership::voters(state.members()), answers);
            let mut holder = Holder::of(&view, id, Fitness::from(answer));
            (holder.unleased, holder.silent) = (
                !answer.unleased.is_empty(),
                silent(state, &answer.vips_attached, &answer.claimed_groups),
            );
            holder.unconfirmed.extend(answer.unconfirmed_groups.clone());
            holder.failing = holder.failing.or_else(|| answer.failed_repeat.clone());
            holder.incomplete.extend(answer.unserved_addresses.clone());
            holder.refused = answer.refused.iter().cloned().collect();
            Holding::By(holder)
        }
        None if !quorum && silent_director() => Holding::Unknown,
        None => Holding::Nobody,
    };
    let unchecked = checker(answers)
        .into_iter()
        .flat_map(|answer| &answer.checks)
        .flat_map(|checks| &checks.unchecked);
    let unchecked = unchecked.map(|it| {
        (
            it.pool.clone(),
            (usize::try_from(it.real_servers).unwrap_or(usize::MAX), it.reason.clone()),
        )
    });
    let announced = |vip: &Vip| {
        let routes = routes(state, vip, answers);
        let carriers =
            carriers(&routes).into_iter().filter_map(|it| answers.get(&it.id)?.as_ref().ok());
        let refused = carriers.flat_map(|answer| answer.refused.clone()).collect();
        (
            vip.name.clone(),
            Announced {
                refused,
                ..Announced::by(routes.iter().map(|(_, it)| (it.route(), it.drained)))
            },
        )
    };
    Facts {
        holding,
        unchecked: unchecked.collect(),
        paths: paths(heard(answers).map(|(_, answer)| answer)),
        routed: state.document().routed().map(announced).collect(),
    }
}

pub(crate) fn paths<'a>(
    answers: impl Iterator<Item = &'a SelfResponse>,
) -> BTreeMap<String, Fault> {
    let read = |PathFault { service, clients_fail, message, fix }| {
        (service, Fault { clients_fail, message, fix })
    };
    Fault::by_service(answers.flat_map(|it| it.path_faults.clone()).map(read))
}

/// The node whose health checks count: the holder, or else the leader.
pub(crate) fn checker(answers: &Answers) -> Option<&SelfResponse> {
    let leaders = || heard(answers).filter(|(id, answer)| answer.raft_leader == id.0);
    holder(answers)
        .or_else(|| leaders().max_by_key(|(_, answer)| answer.raft_term))
        .map(|(_, answer)| answer)
}
