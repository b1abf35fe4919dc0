//! `lvsctl status`: one screen of what the fleet is and does.
//!
//! *In*: the replicated state, Raft's view, and what each member said of itself. *Out*: [`v1::StatusResponse`]. Pure: the asking is in
//! [`crate::fleet::node_status`].

pub mod diagnostics;
mod directors;
mod historical_status;
pub mod ipvs_table;
pub(crate) mod local_node;
pub(crate) mod routed_vips;
mod services;
mod sole_voter;
pub(crate) mod traffic;
mod warnings;
pub(crate) mod watch;

use std::collections::BTreeMap;

use lvsmesh_core::command::{Drain, Override, Place, SourceStatus, Verdict};
use lvsmesh_core::director_ranking::Fitness;
use lvsmesh_core::document::advice_on_voters;
use lvsmesh_core::failover::Loss;
use lvsmesh_core::kernel_planner::{self, ServiceView};
use lvsmesh_core::model::{Document, Member, NodeId, PoolSource};
use lvsmesh_core::service_health::{Facts, Level, Reason};
use lvsmesh_core::state::State;
use lvsmesh_core::version::Feature;
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1;

use crate::fleet::failure_impact::{Risks, indispensable};
use crate::fleet::fleet_service_health::facts;
use crate::fleet::fleet_view::sign_of_life;
use crate::fleet::node_status::NodeError;
use crate::fleet::node_status::{Answers, heard, holder, node_status};
use crate::fleet::removal_detection::NonMember;
use crate::node::identity::Identity;
use crate::raft::RaftStatus;
pub(crate) use historical_status::past_status;
use services::{of_services, pending_checks, service};
use sole_voter::{demotion_warning, stop_warning};
use warnings::{Warnings, Weight};

/// The status of the whole fleet.
#[must_use]
pub fn fleet_status(
    state: &State,
    raft: &RaftStatus,
    answers: &Answers,
    answered_by: &str,
) -> v1::StatusResponse {
    let quorum = quorum(raft, answers);
    let leader = quorum.or_else(|| believed_leader(answers));
    let name = |id: NodeId| state.member(id).map_or(String::new(), |member| member.name.clone());
    let services = kernel_planner::explain(state);
    let (facts, risks) =
        (facts(state, answers, quorum.is_some()), Risks::of(state, &raft.voters, answers));
    let mut needed = indispensable(state, &services);
    let service = |view| v1::ServiceStatus {
        pending_checks: pending_checks(view, state, raft, answers),
        ..service(view, &facts)
    };
    let node = |member: &Member| v1::NodeStatus {
        stop_outage: Some(
            risks.outage(member.id, Loss::Stop).or(needed.remove(&member.name)).unwrap_or_default(),
        ),
        stop_warning: stop_warning(state, raft, member).unwrap_or_default(),
        sign_of_life: sign_of_life(&risks.fleet, answers, member.id).unwrap_or_default().to_owned(),
        failure_outage: risks.outage(member.id, Loss::Crash).unwrap_or_default(),
        ..node(member, raft, answers.get(&member.id))
    };
    let mut response = v1::StatusResponse {
        fleet: state.fleet().to_owned(),
        leader: leader.map_or(String::new(), name),
        quorum: quorum.is_some(),
        revision: state.revision(),
        vips: vips(state, answers).into_iter().map(|vip| with_verdict(vip, &facts)).collect(),
        services: services.iter().map(service).collect(),
        nodes: state.members().map(node).collect(),
        warnings: Vec::new(),
        concerns: Vec::new(),
        answered_by: answered_by.to_owned(),
        pools: pools(state),
        overrides: state.overrides().map(overridden).collect(),
        trial: None,
        drains: state.drains().map(drained).collect(),
        revisions: Vec::new(),
    };
    if quorum.is_none() {
        sole_voter::report_restored(&mut response.nodes, answers);
    }
    (response.warnings, response.concerns) =
        all_warnings(state, raft, answers, &services, (&facts, &risks), &response).finish();
    response
}

/// Shows no node as converged if a real server's readiness changed while the nodes were being asked: the services in `status` reflect the
/// change, and the nodes' answers may not.
pub(crate) fn discount_outdated(status: &mut v1::StatusResponse, asked_in: &State, now: &State) {
    if asked_in.all_readiness() != now.all_readiness() {
        status.nodes.iter_mut().for_each(|node| node.converged = false);
    }
}

/// Puts a warning first if the node that answers is not a member any more: the rest of its status is then not the fleet's view.
pub fn cast_out(status: &mut v1::StatusResponse, identity: &Identity, non_member: &NonMember) {
    let (name, word) = (&identity.name, non_member.word());
    let line =
        format!("{name} is not a fleet member ({word}): {non_member}; {}", non_member.hint());
    let concern = v1::Concern {
        weight: Weight::Outage.name().to_owned(),
        what: line.clone(),
        command: format!("lvsctl doctor {name}"),
    };
    status.concerns.insert(0, concern);
    status.warnings.insert(0, line);
    let id = identity.id.0;
    let listed = status.nodes.iter_mut().find(|node| node.id == id);
    match listed {
        Some(node) => word.clone_into(&mut node.raft),
        None => status.nodes.push(v1::NodeStatus {
            id,
            name: name.clone(),
            raft: word.to_owned(),
            reachable: true,
            revision: status.revision,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..v1::NodeStatus::default()
        }),
    }
}

/// The leader that a majority of the voters, itself included, names for the same term. A leader that has lost its majority does not count, nor one that
/// the voters only remember.
pub(crate) fn quorum(raft: &RaftStatus, answers: &Answers) -> Option<NodeId> {
    let mut behind = BTreeMap::<(u64, u64), usize>::new();
    for id in &raft.voters {
        if let Some(Ok(answer)) = answers.get(id) {
            *behind.entry((answer.raft_term, answer.raft_leader)).or_default() += 1;
        }
    }
    let ((_, leader), _) = behind
        .into_iter()
        .find(|((_, leader), count)| *leader != 0 && *count > raft.voters.len() / 2)?;
    let leader = NodeId(leader);
    let itself = answers.get(&leader)?.as_ref().ok()?;
    (itself.raft_leader == leader.0).then_some(leader)
}

/// The leader of the newest term that anybody names.
fn believed_leader(answers: &Answers) -> Option<NodeId> {
    heard(answers)
        .filter(|(_, answer)| answer.raft_leader != 0)
        .max_by_key(|(_, answer)| answer.raft_term)
        .map(|(_, answer)| NodeId(answer.raft_leader))
}

fn vips(state: &State, answers: &Answers) -> Vec<v1::VipStatus> {
    let holder = holder(answers);
    let name = |id: NodeId| state.member(id).map(|member| member.name.clone());
    let status = |vip: &lvsmesh_core::model::Vip| {
        if vip.is_routed() {
            return routed_vips::status(state, vip, answers);
        }
        let addresses = vip.addresses.iter().map(ToString::to_string).collect::<Vec<_>>();
        let has = |answer: &SelfResponse| {
            answer.vips_attached.iter().any(|on| addresses.contains(on))
                || (addresses.is_empty() && answer.claimed_groups.contains(&vip.name))
        };
        // keepalived may advertise on another interface than that of its VIP.
        let external = heard(answers)
            .any(|(_, it)| it.vrrp_daemon.is_some() && it.local_conflicts.contains(&vip.name));
        let blocked =
            holder.filter(|_| !external).and_then(|(_, it)| it.blocked_groups.get(&vip.name));
        let priorities =
            heard(answers).filter_map(|(_, it)| it.external_priorities.get(&vip.name).copied());
        let down = |answer| Fitness::from(answer).unclaimable.contains_key(&vip.name);
        let silent = holder.is_some_and(|(_, answer)| !has(answer) || down(answer));
        let cut_off = |answer| Fitness::from(answer).connected.get(&vip.name) == Some(&false);
        let also_on = heard(answers)
            .filter(|(id, _)| holder.is_none_or(|(holder, _)| holder != *id))
            .filter(|(_, answer)| has(answer))
            .filter_map(|(id, _)| name(id))
            .collect();
        v1::VipStatus {
            name: vip.name.clone(),
            addresses,
            holder: holder.and_then(|(id, _)| name(id)).unwrap_or_default(),
            epoch: holder.map_or(0, |(_, answer)| answer.epoch),
            lease_remaining_ms: holder.map_or(0, |(_, answer)| answer.lease_remaining_ms),
            promise_ms: holder
                .filter(|(_, answer)| answer.unleased.is_empty())
                .map_or(0, |(_, answer)| answer.promise_ms),
            also_on,
            unclaimed_reason: blocked.cloned().unwrap_or_default(),
            external_priority: priorities.max().unwrap_or(0),
            silent,
            disconnected: holder.is_some_and(|(_, answer)| cut_off(answer)),
            routed: None,
            verdict: String::new(),
            reasons: Vec::new(),
            authority: holder.map(|(_, answer)| authority(answer)).unwrap_or_default(),
            failback: holder.and_then(|(_, answer)| answer.failback.clone()),
            gated: holder.is_some_and(|(_, answer)| answer.gated.contains(&vip.name)),
            ungated_reason: holder
                .filter(|(_, answer)| !answer.gated.contains(&vip.name))
                .map(|(_, answer)| answer.ungated_reason.clone())
                .unwrap_or_default(),
        }
    };
    state.document().vips.iter().map(status).collect()
}

fn with_verdict(vip: v1::VipStatus, facts: &Facts) -> v1::VipStatus {
    let reason = facts.of_group(&vip.name);
    let verdict = reason.as_ref().map_or(Level::Serving, Reason::level).name().to_owned();
    v1::VipStatus { verdict, reasons: reason.iter().map(Into::into).collect(), ..vip }
}

/// Whether a holder has a lease, or by which policy it holds without one.
fn authority(holder: &SelfResponse) -> String {
    let word = if holder.unleased.is_empty() { "lease" } else { &holder.unleased };
    word.to_owned()
}

fn drained((place, drain): (&Place, &Drain)) -> v1::DrainStatus {
    let Drain { author, unix_ms, message, for_reboot } = drain.clone();
    let service = place.service.clone().unwrap_or_default();
    v1::DrainStatus { what: place.real_server(), service, author, unix_ms, message, for_reboot }
}

fn overridden((place, said): (&Place, &Override)) -> v1::OverrideStatus {
    v1::OverrideStatus {
        what: place.to_string(),
        verdict: match said.verdict {
            Verdict::Weight(weight) => format!("weight {weight}"),
            Verdict::Up => "up".to_owned(),
            Verdict::Down => "down".to_owned(),
        },
        author: said.author.clone(),
        unix_ms: said.unix_ms,
        message: said.message.clone(),
        end_unix_ms: said.end_ms.unwrap_or_default(),
    }
}

fn node(
    member: &Member,
    raft: &RaftStatus,
    answer: Option<&Result<SelfResponse, NodeError>>,
) -> v1::NodeStatus {
    let known = node_status(member.id, &member.name, Some(member), raft);
    match answer {
        Some(Ok(SelfResponse { status: Some(said), .. })) => v1::NodeStatus {
            // Name, roles, addresses and part in Raft are as this node knows them; the rest is the node's own answer.
            id: known.id,
            name: known.name,
            roles: known.roles,
            raft: known.raft,
            addresses: known.addresses,
            reachable: true,
            ..said.clone()
        },
        Some(Ok(_) | Err(_)) | None => known,
    }
}

fn pools(state: &State) -> Vec<v1::PoolStatus> {
    let status = |pool: &lvsmesh_core::model::Pool| {
        let (source, listed) = match &pool.source {
            PoolSource::Listed(listed) => ("listed", listed.len()),
            PoolSource::Discovery(source) => (source.name(), 0),
        };
        let found = state.discovered(&pool.name);
        let (said, reason) = match found.map(|found| &found.status) {
            Some(SourceStatus::Synced) => ("synced", ""),
            Some(SourceStatus::Stale(reason)) => ("stale", reason.as_str()),
            Some(SourceStatus::Lost(reason)) => ("lost", reason.as_str()),
            None if source == "listed" => ("", ""),
            None => ("lost", "no response from the discovery source yet"),
        };
        let count = found.map_or(listed, |found| found.real_servers.len());
        v1::PoolStatus {
            name: pool.name.clone(),
            source: source.to_owned(),
            state: said.to_owned(),
            reason: reason.to_owned(),
            real_servers: u32::try_from(count).unwrap_or(u32::MAX),
        }
    };
    state.document().pools.iter().map(status).collect()
}

/// One line each, most urgent first: clients get no answer, clients may soon get none, something is odd.
fn all_warnings(
    state: &State,
    raft: &RaftStatus,
    answers: &Answers,
    services: &[ServiceView],
    (facts, risks): (&Facts, &Risks<'_>),
    status: &v1::StatusResponse,
) -> Warnings {
    let mut lines = Warnings::default();
    if !status.quorum {
        let answering =
            raft.voters.iter().filter(|id| matches!(answers.get(id), Some(Ok(_)))).count();
        let voters = raft.voters.len();
        let what = if answering > voters / 2 { "electing a leader" } else { "no quorum" };
        lines.follow(Weight::Trouble, "lvsctl vip status");
        lines.push(format!(
            "{what}: {answering} of {voters} voters are reachable; the document cannot be changed until a leader is elected"
        ));
    }
    for vip in status.vips.iter().filter(|vip| vip.routed.is_none()) {
        let dark = vip.holder.is_empty();
        let weight = if dark { Weight::Outage } else { Weight::Trouble };
        lines.follow(weight, "lvsctl vip status");
        if dark
            && heard(answers).any(|(_, answer)| answer.hears_member)
            && facts.of_group(&vip.name) == Some(Reason::HolderUnknown)
        {
            lines.push(format!(
                "VIP group {} has no holder among the reachable nodes, but another one advertises",
                vip.name
            ));
        } else if dark {
            lines.push(format!("VIP group {} has no holder", vip.name));
        } else if vip.authority != "lease" {
            lines.push(format!(
                "DEGRADED: {} holds VIP group {} without a lease, as allowed by `no_quorum: {}`",
                vip.holder, vip.name, vip.authority
            ));
        }
        for node in &vip.also_on {
            lines.push(format!(
                "VIP group {}: one of its addresses is also configured on {node}, which is not the holder",
                vip.name
            ));
        }
    }
    directors::of_groups(&mut lines, state, answers, facts, &status.vips);
    routed_vips::warn(&mut lines, state, facts, &status.vips);
    for member in state.members() {
        let (name, address) = (&member.name, member.grpc);
        // A silent one is asked on the spot.
        lines.follow(Weight::Trouble, format!("lvsctl doctor --local  # on {name}"));
        match answers.get(&member.id) {
            Some(Ok(_)) => {}
            Some(Err(reason)) => {
                lines.push(format!("node {name} ({address}) is unreachable: {reason}"));
                lines.extend(sign_of_life(&risks.fleet, answers, member.id).map(|sign| {
                    format!(
                        "{name} {sign}, but TCP {} is unreachable: check the firewall",
                        address.port()
                    )
                }));
                lines.extend(demotion_warning(state, raft, member));
            }
            None => lines.push(format!("node {name} ({address}) was not queried")),
        }
    }
    of_services(&mut lines, services, facts);
    lines.follow(Weight::Trouble, "lvsctl doctor --all");
    lines.extend(risks.broken_links());
    // A strict pair has its own line, with the remedy.
    if raft.voters.len() != 2 || on_voters(state.document(), state, raft).is_none() {
        lines.extend(risks.warnings());
    }
    lines.follow(Weight::Trouble, format!("journalctl -u lvs-agent  # on {}", status.leader));
    lines.extend(
        status.pools.iter().filter(|pool| !matches!(pool.state.as_str(), "" | "synced")).map(
            |pool| {
                format!(
                    "pool {}: its {} discovery source is {}: {}",
                    pool.name, pool.source, pool.state, pool.reason
                )
            },
        ),
    );
    directors::of_directors(&mut lines, state, answers, &risks.fleet);
    lines.follow(Weight::Trouble, "lvsctl ipvs list --all");
    lines.extend(differing(state, answers));
    lines.follow(Weight::Note, "lvsctl ca status");
    lines.extend(replacing(state, answers));
    for node in &status.nodes {
        lines.follow(Weight::Trouble, format!("lvsctl doctor {}", node.name));
        lines.extend(node.warnings.iter().map(|warning| format!("{}: {warning}", node.name)));
        lines.follow(Weight::Note, format!("lvsctl ipvs list --node {}", node.name));
        lines.extend(node.foreign.iter().map(|key| {
            format!(
                "{}: IPVS service {key} is not managed by lvsmesh and is left unchanged",
                node.name
            )
        }));
        if node.drift_repaired > 0 {
            let (name, count, last) = (&node.name, node.drift_repaired, &node.last_drift);
            lines.follow(Weight::Note, "lvsctl events");
            lines.push(format!(
                "{name}: {count} external kernel changes reverted since the agent started, last: {last}"
            ));
        }
    }
    lines.follow(Weight::Note, "lvsctl get");
    for vip in &state.document().vips {
        for name in &vip.preference {
            let known = state.member_by_name(name);
            if !known.is_some_and(Member::is_director) {
                let what = if known.is_some() {
                    "a node that is not a director"
                } else {
                    "an unknown node"
                };
                lines.push(format!("VIP group {}: `preference` lists {what}: {name}", vip.name));
            }
        }
    }
    lines.extend(on_voters(state.document(), state, raft));
    lines
}

/// Whether a document's `no_quorum` fits the voters.
fn on_voters(document: &Document, state: &State, raft: &RaftStatus) -> Option<String> {
    let votes = |member: &&Member| member.is_director() && raft.voters.contains(&member.id);
    advice_on_voters(document, raft.voters.len(), state.members().filter(votes).count())
}

/// Keys that are to be replaced, and members that this waits for, because they do not answer or are of a version that cannot do it.
fn replacing(state: &State, answers: &Answers) -> Vec<String> {
    let mut lines = Vec::new();
    let rotation = crate::pki::ca_replacement::progress(state, answers);
    let awaited = rotation.iter().flat_map(|rotation| &rotation.waits_for);
    let silent = awaited.filter(|awaited| {
        let member = state.member_by_name(&awaited.node);
        member.is_some_and(|member| !matches!(answers.get(&member.id), Some(Ok(_))))
    });
    let silent: Vec<_> = silent.map(|awaited| awaited.node.as_str()).collect();
    if !silent.is_empty() {
        lines.push(format!(
            "CA rotation is blocked until {} is back or removed: see `lvsctl ca status`",
            silent.join(", ")
        ));
    }
    if let Some(left) = state.departed().last().filter(|_| !state.allows(Feature::LeaseKeyRotation))
    {
        lines.push(format!(
            "removed node {} still knows the lease key: upgrade every node and run `lvsctl upgrade finalize` to rotate it",
            left.name
        ));
    }
    lines
}

/// Services with a hash scheduler whose tables differ between directors: a failover would send their connections elsewhere.
fn differing(state: &State, answers: &Answers) -> Vec<String> {
    let mut said = BTreeMap::<&str, Vec<(&str, u64)>>::new();
    for (id, answer) in heard(answers) {
        let Some(member) = state.member(id) else { continue };
        for hashed in &answer.hashed {
            said.entry(&hashed.service).or_default().push((&member.name, hashed.digest));
        }
    }
    let differs = |nodes: &Vec<(&str, u64)>| nodes.iter().any(|(_, digest)| *digest != nodes[0].1);
    said.into_iter()
        .filter(|(_, nodes)| differs(nodes))
        .map(|(service, nodes)| {
            let names: Vec<_> = nodes.into_iter().map(|(name, _)| name).collect();
            format!("service {service}: the hash tables of {} differ, so a failover would remap its connections", names.join(", "))
        })
        .collect()
}

#[cfg(test)]
mod tests;
