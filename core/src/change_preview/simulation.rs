//! Simulates a fleet with failed machines to predict the holder and which real servers get traffic.
//!
//! The inputs are a document, the machines and the names of the dead ones. The result is the steady state after all
//! failures are detected. All other machines are assumed healthy.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{Apply, Candidate, Command, HealthChange, Readiness};
use crate::failover::{FleetView, Hold, NodeView};
use crate::kernel_planner::{ServiceView, explain, plan_node};
use crate::membership::voters;
use crate::model::{Document, Member, Unserved, Vip};
use crate::state::State;

/// The health check failure reported for a dead machine.
const DEAD_MACHINE_FAULT: &str = "its machine is dead";

/// The predicted state of a simulated fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Simulation {
    /// Name of the director that would hold the VIPs, or `None` if no director could.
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
}

/// Simulates a fleet in which the machines named in `dead` have failed. `first` creates the fleet, and `others` join in
/// order.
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

    let lost = |member: &&Member| dead.contains(&member.name);
    let dead_addresses: BTreeSet<_> =
        state.members().filter(lost).flat_map(|member| member.addresses.clone()).collect();
    let (mut down, mut unnoticed) = (Vec::new(), Vec::new());
    for pool in &state.document().pools {
        let lost =
            state.real_servers(pool).iter().filter(|real| dead_addresses.contains(&real.address));
        for real_server in lost.map(|real| real.socket_addr()) {
            if pool.checks.is_empty() {
                unnoticed.push(format!("{real_server} of pool {}", pool.name));
            } else {
                let (pool, fault) = (pool.name.clone(), Some(DEAD_MACHINE_FAULT.into()));
                down.push(HealthChange { pool, real_server, fault });
            }
        }
    }
    run(&mut state, Command::Health(down));

    let voters = voters(state.members());
    let is_alive = |member: &&Member| !dead.contains(&member.name);
    let living =
        state.members().filter(is_alive).filter(|member| voters.contains(&member.id)).count();
    let nodes = state.members().filter(is_alive).map(|member| (member.id, NodeView::default()));
    let mut view = FleetView::new(&state, &voters, nodes.collect());
    if let Some(preferred) = view.directors.first().and_then(|id| view.nodes.get_mut(id)) {
        preferred.hold = Hold::Leased;
    }
    let holder =
        view.next_holder().and_then(|id| state.member(id)).map(|member| member.name.clone());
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
    let (routed, all_routed) = (
        state.document().routed().map(announcing_directors).collect(),
        state.document().is_all_routed(),
    );
    Simulation { holder, voters: voters.len(), living, services, unnoticed, routed, all_routed }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Check, CheckKind, Fleet, Pool, RealServer, Role, Service, Vip};

    #[test]
    fn dead_machine_loses_vips_and_is_removed_from_health_checked_pools() {
        let candidate = |name: &str, last: u8, role| Candidate {
            name: name.into(),
            roles: [role].into(),
            addresses: vec![[192, 0, 2, last].into()],
            grpc: ([192, 0, 2, last], 7400).into(),
            lease: ([192, 0, 2, last], 7401).into(),
        };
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
}
