//! Tests for hints, and the suspects that their probes find.

use super::*;
use crate::model::{NodeId, Protocol};
use crate::probes::{Hint, HintedProbe, Suspects, watched_ports};

const NODE: NodeId = NodeId(2);

/// A leader with one real server, which has an agent.
struct Leader {
    fleet: TestFleet,
    suspects: Suspects,
}

impl Leader {
    fn new(check: model::Check) -> Self {
        Self::with_ports(check, &[80])
    }

    fn with_ports(check: model::Check, ports: &[u16]) -> Self {
        let mut fleet = TestFleet::new(vec![pool_with_check("web", check, ports)]);
        let (grpc, roles) = (server_addr(7400), [Role::RealServer].into());
        fleet.commit(Command::Admit(Candidate {
            name: "rs".into(),
            roles,
            addresses: vec![grpc.ip()],
            grpc,
            lease: grpc,
        }));
        fleet.advance(SECOND, |_| None);
        let mut suspects = Suspects::default();
        suspects.update(&fleet.scheduler);
        Self { fleet, suspects }
    }

    fn step(&mut self) -> Vec<HintedProbe> {
        self.suspects.step(&self.fleet.scheduler, self.fleet.now, usize::MAX)
    }

    fn hint(&mut self, hint: Hint) -> Vec<HintedProbe> {
        self.fleet.now = self.fleet.now.after(Duration::from_millis(1));
        self.suspects.hint(NODE, hint);
        self.step()
    }

    fn probe(&mut self, hint: Hint, failure: Option<&str>) {
        self.hint(hint).into_iter().for_each(|probe| self.suspects.record_hinted(probe, failure));
    }

    /// Commits the changes, and returns why the real server is suspect.
    fn suspicion(&mut self) -> Option<&str> {
        let changes = self.suspects.take_changes(&self.fleet.scheduler);
        self.fleet.commit(Command::Suspect(changes));
        self.suspects.update(&self.fleet.scheduler);
        self.fleet.state.suspicion("web", server_addr(80))
    }
}

#[test]
fn hint_alone_changes_nothing_and_hinted_failures_are_no_retries() {
    let mut leader = Leader::new(tcp_check(1));
    leader.probe(Hint::ListenerClosed, None);
    assert_eq!(leader.suspicion(), None);
    (0..5).for_each(|_| leader.probe(Hint::ListenerClosed, Some("refused")));
    assert_eq!(leader.suspicion(), Some("a listener closed, and the tcp check failed: refused"));
    leader.fleet.advance(7 * SECOND, |_| Some("refused"));
    assert_eq!(leader.fleet.fault("web", 80), None);
    leader.fleet.advance(2 * SECOND, |_| Some("refused"));
    assert_eq!(leader.fleet.fault("web", 80), Some("refused (2 probes in a row)"));
    assert_eq!(leader.suspicion(), None);
    assert_eq!(leader.hint(Hint::Recovered), [], "only `rise` brings it back");
}

#[test]
fn unanswered_probe_makes_a_suspect_after_a_second_until_it_passes() {
    let mut leader = Leader::new(tcp_check(3));
    let probe = leader.hint(Hint::Silent).remove(0);
    assert_eq!(leader.suspects.deadline(), Some(leader.fleet.now.after(SECOND)));
    assert_eq!(leader.suspicion(), None);
    leader.fleet.now = leader.fleet.now.after(SECOND);
    leader.step();
    assert_eq!(
        leader.suspicion(),
        Some("its agent went silent, and the tcp check got no answer within 1s")
    );
    leader.probe(Hint::Recovered, None);
    leader.suspects.record_hinted(probe, Some("timed out"));
    assert_eq!(leader.suspicion(), None, "the later probe counts");
}

#[test]
fn silence_is_no_failure_where_the_check_tolerates_it_and_scripts_get_no_hints() {
    let deadlines = |check: model::Check| {
        let mut leader = Leader::new(check);
        for probe in leader
            .hint(Hint::Silent)
            .into_iter()
            .filter(|it| it.query.agent.is_none() && it.query.settings.kind == CheckKind::Tcp)
        {
            leader.suspects.record_hinted(probe, None);
        }
        leader.suspects.deadline().is_some()
    };
    assert!(deadlines(model::Check { by: By::Agent, ..tcp_check(3) }));
    assert!(!deadlines(model::Check { by: By::Both, ..tcp_check(3) }));
    assert!(!deadlines(model::Check::new(CheckKind::Udp)));
    assert_eq!(Leader::new(model::Check::new(CheckKind::Command)).hint(Hint::ListenerClosed), []);
}

#[test]
fn new_leader_keeps_a_suspect_until_a_probe_passes() {
    let mut leader = Leader::new(tcp_check(3));
    leader.probe(Hint::ListenerClosed, Some("refused"));
    assert!(leader.suspicion().is_some());
    leader.fleet.change_leader();
    leader.suspects = Suspects::default();
    leader.suspects.update(&leader.fleet.scheduler);
    assert!(leader.suspicion().is_some());
    leader
        .suspects
        .record_regular(&queries(&leader.fleet.state, "web", server_addr(80)).unwrap()[0], false);
    assert_eq!(leader.suspicion(), None);
}

#[test]
fn of_a_regular_and_a_hinted_probe_the_one_that_began_later_counts() {
    let mut leader = Leader::new(tcp_check(3));
    let query = leader.fleet.scheduler.start(leader.fleet.now.after(9 * SECOND), 1).remove(0);
    leader.probe(Hint::ListenerClosed, Some("refused"));
    leader.suspects.record_regular(&query, false);
    assert!(leader.suspicion().is_some());
    let _changes = leader.fleet.scheduler.record(&query, &Ok(()), leader.fleet.now);
    let hanging = leader.hint(Hint::Silent).remove(0);
    leader.suspects.record_regular(&query, false);
    leader.suspects.record_hinted(hanging, Some("timed out"));
    assert_eq!((leader.suspects.deadline(), leader.suspicion()), (None, None));
}

#[test]
fn new_leader_does_not_spread_a_suspicion_to_a_pool_that_shares_another_check() {
    let mut leader = Leader::new(tcp_check(3));
    let mut pools = ["web", "other"].map(|name| pool_with_check(name, tcp_check(3), &[80]));
    pools[0].checks.push(model::Check::new(CheckKind::Smtp));
    leader.fleet.apply_pools(pools.into());
    for probe in leader.hint(Hint::ListenerClosed) {
        let failure = (probe.query.settings.kind == CheckKind::Smtp).then_some("554");
        leader.suspects.record_hinted(probe, failure);
    }
    assert!(leader.suspicion().is_some());
    leader.suspects = Suspects::default();
    leader.suspects.update(&leader.fleet.scheduler);
    assert_eq!(leader.suspects.take_changes(&leader.fleet.scheduler), []);
}

#[test]
fn flapping_server_is_probed_once_in_ten_seconds_and_its_last_hint_is_kept() {
    let mut leader = Leader::new(tcp_check(3));
    let started = (0..100).map(|_| leader.hint(Hint::ListenerClosed).len()).sum::<usize>();
    assert_eq!(started, 10);
    leader.fleet.now = leader.fleet.now.after(10 * SECOND);
    assert_eq!((leader.step().len(), leader.hint(Hint::ListenerClosed).len()), (1, 0));
}

#[test]
fn ports_of_servers_and_checks_are_watched() {
    let leader = Leader::new(model::Check { port: Some(8080), ..tcp_check(3) });
    let ports = |state: &State| watched_ports(state, state.member(NODE).unwrap());
    assert_eq!(ports(&leader.fleet.state), [(Protocol::Tcp, 80), (Protocol::Tcp, 8080)].into());
}

#[test]
fn suspect_is_checked_every_second_until_it_passes_and_that_uses_no_retry() {
    let mut leader = Leader::new(tcp_check(1));
    leader.probe(Hint::ListenerClosed, Some("refused"));
    for failure in [Some("503"); 20].into_iter().chain([None]) {
        assert!(leader.suspicion().is_some());
        leader.fleet.now = leader.fleet.now.after(SECOND);
        assert_eq!(leader.suspects.deadline(), Some(leader.fleet.now));
        let probe = leader.step().remove(0);
        leader.suspects.record_hinted(probe, failure);
    }
    assert_eq!((leader.suspects.deadline(), leader.suspicion()), (None, None));
    assert!(!leader.fleet.scheduler.has_pending_changes());
}

#[test]
fn rechecks_keep_to_their_rate_and_to_half_of_the_slots() {
    for (slots, expected) in [(10_000, 200), (60, 30)] {
        let mut leader = Leader::with_ports(tcp_check(3), &Vec::from_iter(1..=300));
        leader.probe(Hint::ListenerClosed, Some("refused"));
        let (end, mut started) = (leader.fleet.now.after(2 * SECOND), 0);
        while let Some(now) = leader.suspects.deadline().filter(|at| *at < end) {
            started += leader.suspects.step(&leader.fleet.scheduler, now, slots - started).len();
        }
        assert_eq!(started, expected);
    }
}
