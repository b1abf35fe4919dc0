//! Combines the directors' results of trying a change.
//!
//! A probe has passed if it passed on any director, as with a second opinion. It has failed only if it failed on every
//! director that was to send it. Anything else is unknown, and never counts as a failure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::new_addresses::{self, Conflict};
use super::{Assignment, PathPlan, PoolPlan, Syn, TryPlan};
use crate::change::preview::client_effects::{ClientEffect, LiveDirectors};
use crate::change::preview::direct_routing::NewServer;
use crate::command::{Command, HealthChange};
use crate::health::Unhealthy;
use crate::model::text::summarize;
use crate::state::State;
use crate::vip_engine::address_prober::AddressUse;

/// One director's results. A probe that was not sent, or that the time limit cut short, has no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TryResults {
    /// By pool and real server: whether all its probes passed, or why one failed.
    pub checks: BTreeMap<(String, SocketAddr), Result<(), String>>,
    /// Whether the server accepted the SYN.
    pub syns: BTreeMap<Syn, bool>,
    /// Who uses each new VIP.
    pub addresses: BTreeMap<IpAddr, AddressUse>,
    /// For how long the director has received adverts, while it checked the new VIPs.
    pub listened_for: Duration,
}

/// What trying a change has shown. The default is that of a change that was not tried.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The real servers whose health after the change is known.
    decided: Vec<HealthChange>,
    /// The other real servers that get a new probe, as if they passed it.
    undecided: Vec<HealthChange>,
    /// By the VIP with the port, and the server's address.
    paths: BTreeMap<(SocketAddr, SocketAddr), PathFinding>,
    conflicts: Vec<Conflict>,
    /// The pools in which every new probe has a result, and whether all passed.
    pub(in crate::change::preview) complete_pools: BTreeMap<String, bool>,
    /// What was tried, and with which result, for the operator.
    pub lines: Vec<String>,
}

/// How a new direct-routing server has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::change::preview) enum PathFinding {
    Accepts,
    /// It accepts at its own address but not at the VIP, where a serving server does.
    LacksVip,
    /// Like `LacksVip`, but its health check fails too, and takes it out of the pool.
    LacksVipAndFailsCheck,
    /// It does not accept at the VIP. It may not have started yet, or a firewall may drop the probe.
    Silent,
}

type Reports<'a> = &'a [(Assignment, TryResults)];

impl TryPlan {
    /// Combines the results. A director that has not answered is listed with empty results.
    #[must_use]
    pub fn findings(&self, reports: Reports<'_>) -> Findings {
        let results = reports.iter().map(|(_, results)| results);
        let (conflicts, lines) = new_addresses::judge(&self.addresses, results);
        let mut findings = Findings { conflicts, lines, ..Findings::default() };
        let mut failing = BTreeSet::new();
        for pool in &self.pools {
            findings.add_pool(pool, reports);
            let failed = pool.servers.iter().filter(|server| {
                matches!(check_result(reports, &pool.name, server.address), Some(Err(_)))
            });
            failing.extend(failed.map(|it| (&pool.name, it.address)));
        }
        for path in &self.paths {
            findings.add_path(path, reports, |it| failing.contains(&(&it.pool, it.address)));
        }
        findings
    }
}

fn check_result<'a>(
    reports: Reports<'a>,
    pool: &str,
    server: SocketAddr,
) -> Option<&'a Result<(), String>> {
    let key = (pool.to_owned(), server);
    let assigned = reports.iter().filter(|(assignment, _)| assignment.pools.contains(pool));
    let results = assigned.map(|(_, results)| results.checks.get(&key));
    results.min_by_key(|it| (!matches!(it, Some(Ok(()))), it.is_some())).flatten()
}

fn path_finding(path: &PathPlan, server: &NewServer, reports: Reports<'_>) -> Option<PathFinding> {
    let server = server.address.ip();
    let on_director = |results: &TryResults| {
        let accepts = |syn: Syn| results.syns.get(&syn) == Some(&true);
        Some(if *results.syns.get(&path.to_vip(server))? {
            PathFinding::Accepts
        } else if accepts(path.to_own_address(server))
            && path.controls.iter().any(|it| accepts(path.to_vip(*it)))
        {
            PathFinding::LacksVip
        } else {
            PathFinding::Silent
        })
    };
    let assigned =
        reports.iter().filter(|(assignment, _)| assignment.services.contains(&path.new.service));
    // One director's proof is enough: another may not be on the servers' network, and then reaches no control.
    assigned.filter_map(|(_, results)| on_director(results)).min()
}

impl Findings {
    fn add_pool(&mut self, pool: &PoolPlan, reports: Reports<'_>) {
        let mut passed = 0;
        let mut failures = Vec::new();
        let mut is_complete = true;
        for server in &pool.servers {
            let change = |fault| HealthChange {
                pool: pool.name.clone(),
                real_server: server.address,
                fault,
            };
            let result = match server.queries.is_empty() {
                true => None,
                false => check_result(reports, &pool.name, server.address),
            };
            match result {
                Some(Err(fault)) => {
                    failures.push((server.address, fault));
                    self.decided.push(change(Some(Unhealthy::Failed(fault.clone()))));
                }
                Some(Ok(())) if server.is_decisive => {
                    passed += 1;
                    self.decided.push(change(None));
                }
                Some(Ok(())) | None => {
                    is_complete = false;
                    self.undecided.push(change(None));
                }
            }
        }
        if is_complete {
            self.complete_pools.insert(pool.name.clone(), failures.is_empty());
        }

        let unknown = pool.servers.len() - passed - failures.len();
        let counts =
            [(passed, "passed"), (failures.len(), "failed"), (unknown, "without a result")];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, what)| format!("{count} {what}")).collect();
        let example = failures.first().map(|(server, fault)| format!("; {server}: {fault}"));
        self.lines.push(format!(
            "health checks of the real servers in pool {}: {}{}",
            pool.name,
            counts.join(", "),
            example.unwrap_or_default()
        ));
    }

    fn add_path(
        &mut self,
        path: &PathPlan,
        reports: Reports<'_>,
        fails_check: impl Fn(&NewServer) -> bool,
    ) {
        for server in &path.sample {
            let finding = match path_finding(path, server, reports) {
                Some(PathFinding::LacksVip) if fails_check(server) => {
                    PathFinding::LacksVipAndFailsCheck
                }
                Some(finding) => finding,
                None => continue,
            };
            self.paths.insert((path.new.address, server.address), finding);
        }
        let mut by_result: BTreeMap<&str, Vec<SocketAddr>> = BTreeMap::new();
        for server in &path.new.servers {
            let result = match self.path(path.new.address, server.address) {
                Some(PathFinding::Accepts) => "accepted by",
                Some(_) => "not accepted by",
                None => "no result for",
            };
            by_result.entry(result).or_default().push(server.address);
        }
        for (result, servers) in by_result {
            self.lines.push(format!(
                "a connection to {} of service {}: {result} {}",
                path.new.address,
                path.new.service,
                summarize(servers.iter())
            ));
        }
    }

    /// Returns the effects of new VIPs that other hosts use. `state` is the state before the change.
    pub(in crate::change::preview) fn conflict_effects(
        &self,
        state: &State,
        directors: &LiveDirectors,
    ) -> impl Iterator<Item = ClientEffect> {
        self.conflicts.iter().map(|it| it.effect(state, directors))
    }

    pub(in crate::change::preview) fn path(
        &self,
        address: SocketAddr,
        server: SocketAddr,
    ) -> Option<PathFinding> {
        self.paths.get(&(address, server)).copied()
    }

    /// Returns `settled` with the known results, and also with the unknown ones as passes. `None` without any result.
    pub(in crate::change::preview) fn apply_to(&self, settled: &State) -> Option<[State; 2]> {
        let with = |state: &State, changes: &[HealthChange]| {
            let mut state = state.clone();
            state.apply(state.applied() + 1, Command::Health(changes.to_vec()));
            state
        };
        // One command for all, because a pool that has once fallen below its quorum needs more to regain it.
        let all = || [&self.decided[..], &self.undecided].concat();
        (!self.decided.is_empty()).then(|| [with(settled, &self.decided), with(settled, &all())])
    }

    /// Returns a real server of one of `pools` that failed its probe, and why.
    pub(in crate::change::preview) fn failure_in(
        &self,
        pools: &[&String],
    ) -> Option<(SocketAddr, &Unhealthy)> {
        let mut in_pools = self.decided.iter().filter(|it| pools.contains(&&it.pool));
        in_pools.find_map(|it| Some((it.real_server, it.fault.as_ref()?)))
    }
}
