//! Simulates a fleet with failed machines to predict the holders and which real servers get traffic.
//!
//! The inputs are a live fleet or a document with its machines, and the names of the dead machines. The result is the
//! steady state after all failures are detected.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{Apply, Candidate, Command, HealthChange, Readiness};
use crate::failover::director_ranking::drained;
use crate::failover::{FleetView, Hold, Loss, NodeView, Outage};
use crate::failover::{SetOutage, SetReport};
use crate::kernel_target::{ServiceView, explain, plan_node};
use crate::membership::voters;
use crate::model::{Document, Member, NodeId, SetName, Unserved, Vip};
use crate::state::State;

/// The health check failure reported for a dead machine.
const DEAD_MACHINE_FAULT: &str = "its machine is dead";

/// The predicted state of a simulated fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Simulation {
    /// Name of the director that would hold the default failover set, or `None` if no director could.
    pub holder: Option<String>,
    pub voters: usize,
    /// Number of voters that are alive.
    pub living: usize,
    /// Every service, with its real servers.
    pub services: Vec<ServiceView>,
    /// Dead real servers that go undetected because their pool has no health check, formatted as
    /// `192.0.2.3:80 of pool web`.
    pub unnoticed: Vec<String>,
    /// For each routed VIP group, the directors that would announce it. Without a quorum, they announce it only as a
    /// spare route.
    pub routed: BTreeMap<String, Vec<String>>,
    /// Whether the document has VIP groups and all are routed, so that no holder is needed.
    pub all_routed: bool,
    /// Why the failures would take down VIPs that need a holder, if they would. The worst set counts.
    pub outage: Option<SetOutage>,
    /// Each failover set that has a VIP group, the default set first. Empty in a fleet without named sets.
    pub sets: Vec<SimulatedSet>,
}

/// The predicted state of one failover set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimulatedSet {
    pub name: SetName,
    /// Name of the director that would hold the set, or `None` if no director could.
    pub holder: Option<String>,
    pub outage: Option<Outage>,
    /// By name, the set's directors that have a fault before the failures, each with the reason.
    pub unready: BTreeMap<String, String>,
}

/// Simulates a healthy fleet in which the machines named in `dead` fail. `first` creates the fleet, and `others` join
/// in order.
#[must_use]
pub fn simulate(
    document: Document,
    first: Candidate,
    others: Vec<Candidate>,
    dead: &BTreeSet<String>,
) -> Simulation {
    let mut state = State::init(document.fleet.name.clone(), first);
    let run = |state: &mut State, command| state.apply(state.applied() + 1, command);
    for other in others {
        run(&mut state, Command::Admit(other));
    }
    let (author, message) = (String::new(), String::new());
    let expected_revision = None;
    let apply = Apply { document, expected_revision, author, message, unix_ms: 0 };
    run(&mut state, Command::Apply(apply));
    let report = |member: &Member| {
        let digest = plan_node(&state, member.id, false).real_server.digest();
        Readiness { node: member.id, digest, fault: None, items: None }
    };
    let reports = state.members().filter(|member| member.is_real_server()).map(report).collect();
    run(&mut state, Command::Reports(reports));

    let sets = state.document().named_sets().map(|set| (set.clone(), SetReport::default()));
    let healthy = NodeView { sets: sets.collect(), ..NodeView::default() };
    let nodes = state.members().map(|member| (member.id, healthy.clone())).collect();
    let mut views = FleetView::of_all_sets(&state, &voters(state.members()), &nodes);
    for view in &mut views {
        let hold = if view.set.is_default() { Hold::Leased } else { Hold::Unleased };
        if let Some(preferred) = view.directors.first().and_then(|id| view.nodes.get_mut(id)) {
            preferred.hold = hold;
        }
    }
    simulate_failures(state, views, dead)
}

/// Simulates the failure of the machines named in `dead`, in the fleet that `state` and `views` describe. `views` are
/// ordered as by [`FleetView::of_all_sets`].
#[must_use]
pub fn simulate_failures(
    mut state: State,
    mut views: Vec<FleetView>,
    dead: &BTreeSet<String>,
) -> Simulation {
    let lost = |member: &&Member| dead.contains(&member.name);
    let dead_addresses: BTreeSet<_> =
        state.members().filter(lost).flat_map(|member| state.machine_addresses(member)).collect();
    let (mut down, mut unnoticed) = (Vec::new(), Vec::new());
    for pool in &state.document().pools {
        let lost =
            state.real_servers(pool).iter().filter(|real| dead_addresses.contains(&real.address));
        for real in lost {
            let real_server = real.socket_addr();
            if !pool.checks.is_empty() {
                let (pool, fault) = (pool.name.clone(), Some(DEAD_MACHINE_FAULT.into()));
                down.push(HealthChange { pool, real_server, fault });
            } else if state.drained(&pool.name, real, None).is_none() {
                unnoticed.push(format!("{real_server} of pool {}", pool.name));
            }
        }
    }
    state.apply_locally(0, Command::Health(down));

    let crashed: Vec<NodeId> = state.members().filter(lost).map(|member| member.id).collect();
    let mut sets: Vec<SimulatedSet> =
        views.iter_mut().map(|view| simulate_set(&state, view, &crashed)).collect();
    let holder = sets.first().and_then(|set| set.holder.clone());
    let outages = sets.iter().filter_map(|set| Some((set.outage.clone()?, &set.name)));
    let outage = SetOutage::worst(state.document(), outages);
    let (has_named_sets, used_sets) = (sets.len() > 1, state.document().failover_sets());
    sets.retain(|set| has_named_sets && used_sets.contains(&set.name));
    let (voters, living) = views.first().map_or((0, 0), |view| {
        (view.voters.len(), view.voters.iter().filter(|id| view.nodes.contains_key(id)).count())
    });
    let is_alive = |member: &&Member| !dead.contains(&member.name);
    let services = explain(&state);
    let announcing_directors = |vip: &Vip| {
        let serves = |view: &ServiceView| {
            view.vip == vip.name && (view.ready() > 0 || view.active_sorry_pool().is_some())
        };
        let announced = vip.routed.unserved == Unserved::Announce || services.iter().any(serves);
        let directors =
            state.members().filter(is_alive).filter(|it| announced && vip.routed.includes(it));
        (vip.name.clone(), directors.map(|it| it.name.clone()).collect())
    };
    let routed = state.document().routed().map(announcing_directors).collect();
    let all_routed = state.document().is_all_routed();
    Simulation { holder, voters, living, services, unnoticed, routed, all_routed, outage, sets }
}

/// Removes crashed nodes from `view`, and returns the effect on its set.
fn simulate_set(state: &State, view: &mut FleetView, crashed: &[NodeId]) -> SimulatedSet {
    let name_of = |id: NodeId| state.member(id).map(|member| member.name.clone());
    let unready = view
        .directors
        .iter()
        .filter_map(|id| Some((name_of(*id)?, unready_reason(view.nodes.get(id)?)?)))
        .collect();
    let outage = remove_nodes(view, crashed.to_vec());
    let holder = view.next_holder().and_then(name_of);
    SimulatedSet { name: view.set.clone(), holder, outage, unready }
}

fn unready_reason(node: &NodeView) -> Option<String> {
    let fitness = &node.fitness;
    let unclaimable = fitness.unclaimable().next().map(|(_, fault)| fault);
    let fault = node.ineligible.as_ref().or(fitness.programs.failure()).or(unclaimable);
    fault.cloned().or_else(|| fitness.drained.then(drained)).map(|fault| fault.sentence)
}

/// Removes crashed nodes from `view`, and returns the first outage that this causes.
fn remove_nodes(view: &mut FleetView, mut crashed: Vec<NodeId>) -> Option<Outage> {
    // The holder goes last, so that no other crashed node counts as its successor.
    crashed.sort_by_key(|id| view.nodes.get(id).map(|node| node.hold));
    let mut outage = None;
    for id in crashed {
        outage = outage.or_else(|| view.outage(id, Loss::Crash));
        view.nodes.remove(&id);
    }
    outage
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failover::director_ranking::Programs;
    use crate::model::{Check, CheckKind, Fleet, NoQuorum, Pool, RealServer, Role, Service, Vip};
    use crate::node_fault::NodeFault;

    fn candidate(name: &str, last: u8, role: Role) -> Candidate {
        Candidate {
            name: name.into(),
            roles: [role].into(),
            addresses: vec![[192, 0, 2, last].into()],
            grpc: ([192, 0, 2, last], 7400).into(),
            lease: ([192, 0, 2, last], 7401).into(),
        }
    }

    #[test]
    fn live_simulation_starts_from_the_current_holder_and_faults() {
        let mut state = State::init("blue", candidate("lvs-1", 1, Role::Director));
        state.apply(1, Command::Admit(candidate("lvs-2", 2, Role::Director)));
        let document = Document {
            fleet: Fleet { name: "blue".into(), no_quorum: NoQuorum::Auto, ..Fleet::default() },
            vips: vec![Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()])],
            pools: Vec::new(),
            services: Vec::new(),
        };
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        state.apply(2, Command::Apply(apply));
        // lvs-2 holds, although lvs-1 is preferred. `standby` is the report of lvs-1.
        let run = |standby: Option<NodeView>, dead: &[&str]| {
            let mut nodes = BTreeMap::new();
            nodes.insert(NodeId(2), NodeView { hold: Hold::Leased, ..NodeView::default() });
            nodes.extend(standby.map(|node| (NodeId(1), node)));
            let view = FleetView::new(&state, &voters(state.members()), nodes);
            let dead = dead.iter().map(|&name| name.to_owned()).collect();
            let simulation = simulate_failures(state.clone(), vec![view], &dead);
            assert!(simulation.sets.is_empty());
            (simulation.holder, simulation.living, simulation.outage.map(|it| it.outage))
        };
        let held_by = |name: &str| Some(name.to_owned());
        let healthy = || Some(NodeView::default());
        assert_eq!(run(healthy(), &[]), (held_by("lvs-2"), 2, None));
        assert_eq!(run(healthy(), &["lvs-2"]), (held_by("lvs-1"), 1, None));
        assert_eq!(run(healthy(), &["lvs-1", "lvs-2"]), (None, 0, Some(Outage::NoSuccessor)));
        assert_eq!(run(None, &["lvs-2"]), (None, 0, Some(Outage::NoSuccessor)));
        assert_eq!(run(None, &["lvs-1"]), (held_by("lvs-2"), 1, None));
        let mut failing = NodeView::default();
        failing.fitness.programs =
            Programs::Fail(NodeFault::unclassified("haproxy is not running"));
        let unfit = Outage::Unfit(NodeFault::unclassified("haproxy is not running"));
        assert_eq!(run(Some(failing), &["lvs-2"]), (held_by("lvs-1"), 1, Some(unfit)));
    }

    #[test]
    fn dead_machine_loses_vips_and_is_removed_from_health_checked_pools() {
        let real_server = |last: u8| RealServer::new([192, 0, 2, last].into(), 80, 1);
        let checked = Pool {
            checks: vec![Check::new(CheckKind::Tcp)],
            ..Pool::new("web", vec![real_server(11), real_server(12)])
        };
        let vip = Vip {
            preference: vec!["lvs-2".into()],
            ..Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()])
        };
        let document = Document {
            fleet: Fleet { name: "blue".into(), ..Fleet::default() },
            vips: vec![vip],
            pools: vec![checked, Pool::new("bare", vec![real_server(11)])],
            services: vec![Service::new("web", "web", 80, "web")],
        };
        let run = |dead: &[&str]| {
            let others = vec![
                candidate("lvs-2", 2, Role::Director),
                candidate("rs-1", 11, Role::RealServer),
                candidate("rs-2", 12, Role::RealServer),
            ];
            let dead = dead.iter().map(|&name| name.to_owned()).collect();
            let first = candidate("lvs-1", 1, Role::Director);
            let simulation = simulate(document.clone(), first, others, &dead);
            let unnoticed = simulation.unnoticed.len();
            (
                simulation.holder,
                simulation.living,
                simulation.voters,
                simulation.services[0].ready(),
                unnoticed,
            )
        };
        let held_by = |name: &str| Some(name.to_owned());
        assert_eq!(run(&[]), (held_by("lvs-2"), 3, 3, 2, 0));
        assert_eq!(run(&["lvs-2"]), (held_by("lvs-1"), 2, 3, 2, 0));
        assert_eq!(run(&["rs-1"]), (held_by("lvs-2"), 2, 3, 1, 1));
        assert_eq!(run(&["lvs-2", "rs-1"]), (None, 1, 3, 1, 1));
        assert_eq!(run(&["rs-2"]), (held_by("lvs-2"), 3, 3, 1, 0), "it has no vote");
    }

    #[test]
    fn each_failover_set_has_its_own_holder_and_outage() {
        let web = Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()]);
        let db = Vip {
            failover_set: SetName::new("db"),
            directors: vec!["lvs-2".into(), "lvs-3".into()],
            preference: vec!["lvs-2".into()],
            ..Vip::new("db", "eth0", 52, vec![[192, 0, 2, 101].into()])
        };
        let run = |vips: &[&Vip], dead: &[&str]| {
            let document = Document {
                fleet: Fleet { name: "blue".into(), no_quorum: NoQuorum::Auto, ..Fleet::default() },
                vips: vips.iter().map(|&vip| vip.clone()).collect(),
                pools: Vec::new(),
                services: Vec::new(),
            };
            let director = |last: u8| candidate(&format!("lvs-{last}"), last, Role::Director);
            let dead = dead.iter().map(|&name| name.to_owned()).collect();
            simulate(document, director(1), vec![director(2), director(3)], &dead)
        };
        let holders = |simulation: &Simulation| -> Vec<String> {
            let line = |set: &SimulatedSet| {
                format!("{} {}", set.name, set.holder.as_deref().unwrap_or("none"))
            };
            simulation.sets.iter().map(line).collect()
        };
        assert_eq!(holders(&run(&[&web, &db], &[])), ["default lvs-1", "db lvs-2"]);
        let moved = run(&[&web, &db], &["lvs-2"]);
        assert_eq!(holders(&moved), ["default lvs-1", "db lvs-3"]);
        assert_eq!(moved.outage, None);

        let without_quorum = run(&[&web, &db], &["lvs-1", "lvs-2"]);
        assert_eq!(holders(&without_quorum), ["default none", "db lvs-3"]);
        assert_eq!(without_quorum.outage.unwrap().set, Some(SetName::DEFAULT));

        let only_named = run(&[&db], &["lvs-2", "lvs-3"]);
        assert_eq!(holders(&only_named), ["db none"]);
        assert_eq!(
            only_named.outage.unwrap().to_string(),
            "in failover set db, no other director can hold the VIPs"
        );
    }
}
