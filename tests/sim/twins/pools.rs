//! Twin runs of one pool, with the production health checks, suspects and planner. The real servers, their agents'
//! hints and the clients are modelled.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::{Apply, Command, Readiness};
use lvsmesh_core::kernel_target::desired_service_table;
use lvsmesh_core::model::{
    Check, CheckKind, Document, Fleet, NodeId, Pool, RealServer, Role, Scheduler, Service, Vip,
};
use lvsmesh_core::probes::{Hint, HintedProbe, Suspects};
use lvsmesh_core::probes::{ProbeScheduler, Query};
use lvsmesh_core::state::State;
use lvsmesh_core::time::{Mono, nanos};

use super::schedulers::{Destination, SchedulerState};
use super::{TOLERANCE, compare_downtime};
use crate::fleet::{candidate, node_address};
use crate::rng::Rng;
use crate::world::{MS, Time, Violation};

/// Each client sends one request in each step.
const STEP: Time = 50 * MS;
const CLIENTS: usize = 12;
const SECOND: Time = 1_000 * MS;
const LISTENER_POLL_INTERVAL: Time = 400 * MS;
const SILENCE_TIMEOUT: Time = 2 * SECOND;
/// The director comes after the real servers' addresses, and before their IDs.
const DIRECTOR: (usize, NodeId) = (50, NodeId(1));

#[derive(Clone, Copy, Debug)]
pub(super) enum Plan {
    /// Each server stops, without a drain, soon after the one before has warmed up.
    RollingDeployment,
    /// The first server is back before its retries run out.
    Restart,
    /// Applications crash and machines die, at any time and for any duration.
    Overlapping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Healthy,
    /// The port is open, and the application answers 503.
    WarmingUp,
    Closed,
    Dead,
}

#[derive(Debug)]
struct Schedule {
    servers: usize,
    is_weighted: bool,
    check_interval: Duration,
    faults: Vec<(usize, Condition, Range<Time>)>,
}

impl Schedule {
    fn random(rng: &mut Rng, plan: Plan) -> Self {
        let mut schedule = Self {
            servers: [2, 2, 3, 5][rng.index(4)],
            is_weighted: rng.chance_permille(300),
            check_interval: Duration::from_secs([6, 15, 60][rng.index(3)]),
            faults: Vec::new(),
        };
        let mut at = rng.in_range(SECOND..7 * SECOND);
        match plan {
            Plan::Restart => _ = schedule.add_restart(rng, 0, at),
            Plan::RollingDeployment => {
                for server in 0..schedule.servers {
                    at = schedule.add_restart(rng, server, at) + rng.in_range(0..SECOND);
                }
            }
            Plan::Overlapping => {
                for _ in 0..4 {
                    let server = rng.index(schedule.servers);
                    let condition = [Condition::Closed, Condition::Dead][rng.index(2)];
                    let end = at + rng.in_range(0..20 * SECOND);
                    schedule.faults.push((server, condition, at..end));
                    schedule.add_restart(rng, server, end);
                    at += rng.in_range(0..10 * SECOND);
                }
            }
        }
        schedule
    }

    /// Returns when the server is healthy again.
    fn add_restart(&mut self, rng: &mut Rng, server: usize, at: Time) -> Time {
        let opens_at = at + rng.in_range(SECOND..4 * SECOND);
        let ready_at = opens_at + rng.in_range(0..3 * SECOND);
        self.faults.push((server, Condition::Closed, at..opens_at));
        self.faults.push((server, Condition::WarmingUp, opens_at..ready_at));
        ready_at
    }

    fn condition(&self, server: usize, at: Time) -> Condition {
        let active = self.faults.iter().filter(|(it, _, span)| *it == server && span.contains(&at));
        active.map(|(_, condition, _)| *condition).max().unwrap_or(Condition::Healthy)
    }

    fn hint(&self, server: usize, now: Time) -> Option<Hint> {
        let was = |ago: Time| self.condition(server, now.saturating_sub(ago));
        let is_silent = |ago: Time| {
            was(ago) == Condition::Dead && was(ago + SILENCE_TIMEOUT) == Condition::Dead
        };
        if is_silent(0) != is_silent(STEP) {
            return Some(if is_silent(0) { Hint::Silent } else { Hint::Recovered });
        }
        let is_open = |ago: Time| was(ago) < Condition::Closed;
        let polls = now.is_multiple_of(LISTENER_POLL_INTERVAL) && was(0) != Condition::Dead;
        (polls && is_open(0) != is_open(LISTENER_POLL_INTERVAL))
            .then(|| if is_open(0) { Hint::Recovered } else { Hint::ListenerClosed })
    }

    /// Returns when a probe that starts `now` ends, and its failure.
    fn probe(&self, query: &Query, now: Time) -> (Time, Option<&'static str>) {
        match self.condition(server_at(query.target), now) {
            Condition::Healthy => (now, None),
            Condition::WarmingUp => (now, Some("503")),
            Condition::Closed => (now, Some("refused")),
            Condition::Dead => (now + nanos(query.settings.timeout), Some("timed out")),
        }
    }

    fn initial_state(&self, scheduler: Scheduler, suspect: bool) -> State {
        let real_server = |server: usize| {
            let rank = u32::try_from(self.servers - server).unwrap();
            let weight = match has_primary(scheduler) {
                true => 100 * rank,
                false if self.is_weighted => rank,
                false => 1,
            };
            RealServer::new(node_address(server), 80, weight)
        };
        let checks = vec![Check { interval: self.check_interval, ..Check::new(CheckKind::Http) }];
        let servers = (0..self.servers).map(real_server).collect();
        let document = Document {
            fleet: Fleet { name: "sim".into(), ..Fleet::default() },
            vips: vec![Vip::new("web", "eth0", 51, vec![node_address(200)])],
            pools: vec![Pool { checks, suspect, ..Pool::new("web", servers) }],
            services: vec![Service { scheduler, ..Service::new("web", "web", 80, "web") }],
        };
        let (author, message) = Default::default();
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        let joins = (0..self.servers).flat_map(|server| {
            let ready = Command::Ready(Readiness::adopted(node_of(server)));
            [Command::Admit(candidate(server, &[Role::RealServer])), ready]
        });
        let mut state = State::init("sim", candidate(DIRECTOR.0, &[Role::Director]));
        for command in [Command::Apply(apply)].into_iter().chain(joins) {
            state.apply(state.applied() + 1, command);
        }
        state
    }
}

fn node_of(server: usize) -> NodeId {
    NodeId(server as u64 + 2)
}

fn server_at(address: SocketAddr) -> usize {
    (0..DIRECTOR.0).find(|server| node_address(*server) == address.ip()).unwrap()
}

/// Clients of a primary with backups, such as a database, keep their connections.
fn has_primary(scheduler: Scheduler) -> bool {
    matches!(scheduler, Scheduler::Fo | Scheduler::Ovf)
}

/// Whether it matters to a client which server it gets.
fn has_affinity(scheduler: Scheduler) -> bool {
    use Scheduler::{Dh, Lblc, Lblcr, Mh, Sh};
    has_primary(scheduler) || matches!(scheduler, Lblc | Lblcr | Dh | Sh | Mh)
}

struct Director {
    state: Arc<State>,
    checks: ProbeScheduler,
    suspects: Suspects,
    /// The probes in flight, each with its end and its failure.
    regular: Vec<((Time, Option<&'static str>), Query)>,
    hinted: Vec<((Time, Option<&'static str>), HintedProbe)>,
    /// The IPVS service.
    flags: u32,
    table: Vec<Destination>,
}

impl Director {
    fn follow_state(&mut self, now: Time) {
        self.checks.update(&self.state, Mono(now));
        self.suspects.update(&self.checks);
        let table = desired_service_table(&self.state, "web", DIRECTOR.1, true);
        let service = table.into_values().next().unwrap();
        let destinations = service.destinations.into_iter().map(|(address, it)| Destination {
            server: server_at(address),
            weight: it.weight as usize,
            connections: 0,
        });
        (self.flags, self.table) = (service.spec.flags, destinations.collect());
    }

    fn run_probes(&mut self, schedule: &Schedule, now: Time) {
        for server in 0..schedule.servers {
            if let Some(hint) = schedule.hint(server, now) {
                self.suspects.hint(node_of(server), hint);
            }
        }
        let started = self.checks.start(Mono(now), usize::MAX);
        self.regular.extend(started.into_iter().map(|it| (schedule.probe(&it, now), it)));
        if self.suspects.deadline().is_some_and(|due| due <= Mono(now)) {
            let started = self.suspects.step(&self.checks, Mono(now), usize::MAX);
            self.hinted.extend(started.into_iter().map(|it| (schedule.probe(&it.query, now), it)));
        }
        for ((_, failure), query) in self.regular.extract_if(.., |((end, _), _)| *end <= now) {
            self.suspects.record_regular(&query, failure.is_some());
            self.checks.record(&query, &failure.map_or(Ok(()), |it| Err(it.into())), Mono(now));
        }
        for ((_, failure), probe) in self.hinted.extract_if(.., |((end, _), _)| *end <= now) {
            self.suspects.record_hinted(probe, failure);
        }
    }
}

#[derive(Default)]
struct Record {
    /// For each step and client: the server that answered.
    answers: Vec<[Option<usize>; CLIENTS]>,
    /// When a server went up or down, which runs the scripts.
    script_calls: Vec<(Time, SocketAddr)>,
}

impl Record {
    fn downtime(&self) -> Vec<Time> {
        let failed = self.answers.iter().map(|step| step.iter().filter(|it| it.is_none()).count());
        failed.map(|count| STEP * count as u64 / CLIENTS as u64).collect()
    }
}

fn run(schedule: &Schedule, scheduler: Scheduler, suspect: bool) -> Record {
    let mut director = Director {
        state: Arc::new(schedule.initial_state(scheduler, suspect)),
        checks: ProbeScheduler::default(),
        suspects: Suspects::default(),
        regular: Vec::new(),
        hinted: Vec::new(),
        flags: 0,
        table: Vec::new(),
    };
    director.follow_state(0);
    let (mut record, mut ipvs) = (Record::default(), SchedulerState::default());
    let mut connections: [Option<usize>; CLIENTS] = [None; CLIENTS];
    let end = schedule.faults.iter().map(|(.., span)| span.end).max().unwrap() + 5 * SECOND;
    for now in (0..end / STEP).map(|step| step * STEP) {
        director.run_probes(schedule, now);
        let suspects = director.suspects.take_changes(&director.checks);
        let health = director.checks.take_pending_changes();
        record.script_calls.extend(health.iter().map(|it| (now, it.real_server)));
        if !suspects.is_empty() || !health.is_empty() {
            let state = Arc::make_mut(&mut director.state);
            state.apply(state.applied() + 1, Command::Health(health));
            state.apply(state.applied() + 1, Command::Suspect(suspects));
            director.follow_state(now);
        }
        for client in 0..CLIENTS {
            let kept = connections[client].take().filter(|_| has_primary(scheduler));
            for it in &mut director.table {
                it.connections = connections.iter().filter(|to| **to == Some(it.server)).count();
            }
            connections[client] = kept
                .or_else(|| ipvs.choose((scheduler, director.flags), &director.table, client))
                .filter(|server| schedule.condition(*server, now) == Condition::Healthy);
        }
        record.answers.push(connections);
    }
    record
}

/// Returns the longest time for which both runs serve a client, but from different servers.
fn longest_displacement(with: &Record, without: &Record) -> Time {
    let (mut current, mut longest) = ([0; CLIENTS], 0);
    for (with, without) in with.answers.iter().zip(&without.answers) {
        for (client, time) in current.iter_mut().enumerate() {
            let differs =
                with[client].zip(without[client]).is_some_and(|(one, other)| one != other);
            *time = if differs { *time + STEP } else { 0 };
            longest = longest.max(*time);
        }
    }
    longest
}

/// Runs both twins, and returns the downtime that suspects saved.
pub(super) fn compare(seed: u64, plan: Plan, scheduler: Scheduler) -> Result<Time, Violation> {
    let schedule = Schedule::random(&mut Rng::new(seed), plan);
    let [with, without] = [true, false].map(|suspect| run(&schedule, scheduler, suspect));
    let violation = |text: String| Violation::new(format!("{scheduler:?}: {text}: {schedule:?}"));
    compare_downtime(&with.downtime(), &without.downtime())
        .map_err(|it| violation(it.to_string()))?;
    let displacement = longest_displacement(&with, &without);
    if has_affinity(scheduler) && displacement > TOLERANCE {
        return Err(violation(format!("a client has another server for {} ms", displacement / MS)));
    }
    if with.script_calls != without.script_calls {
        return Err(violation("the script calls differ".to_owned()));
    }
    let total = |record: &Record| record.downtime().into_iter().sum::<Time>();
    Ok(total(&without).saturating_sub(total(&with)))
}
