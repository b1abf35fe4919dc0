use super::*;
use crate::command::{Drain, Override, Verdict};
use crate::events::{Fact, MonitoredComponent};
use crate::model::SetName;
use crate::stored_text::{NodeFault, OVERRIDE_EXPIRY};

use ServerCondition::{Down, Drained, ForcedDown};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const START_MS: u64 = 1_700_000_000_000;

/// A fleet that applies one command per second.
struct Timeline {
    state: State,
    now: u64,
}

impl Timeline {
    fn new(first: Document) -> Self {
        let state = State::init("blue", candidate("a", 1));
        let mut timeline = Self { state, now: START_MS - 2000 };
        timeline.run(Command::Admit(candidate("b", 2)));
        timeline.apply(first);
        timeline
    }

    /// Returns the command's time.
    fn run(&mut self, command: Command) -> u64 {
        self.now += 1000;
        let outcome = self.state.apply_at(self.state.applied() + 1, self.now, command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
        self.now
    }

    fn apply(&mut self, document: Document) -> u64 {
        let (author, message, unix_ms) = (String::new(), String::new(), self.now + 1000);
        let apply = Apply { document, expected_revision: None, author, message, unix_ms };
        self.run(Command::Apply(apply))
    }

    fn audit(&mut self, what: &str, command: Command) -> u64 {
        let record = AuditRecord {
            author: "operator/ann".into(),
            from: String::new(),
            unix_ms: self.now + 1000,
            what: what.into(),
            request: String::new(),
        };
        self.run(Command::Audited { record, command: Some(Box::new(command)) })
    }

    fn observe(&mut self, fact: Fact) -> u64 {
        self.run(Command::Observed(vec![fact]))
    }

    fn check(&mut self, last_octet: u8, fault: Option<&str>) -> u64 {
        let (real_server, fault) = (server(last_octet).socket_addr(), fault.map(Into::into));
        self.run(Command::Health(vec![HealthChange { pool: "web".into(), real_server, fault }]))
    }

    fn servers(&self, unix_ms: u64) -> Vec<Option<(ServerCondition, String)>> {
        let past = self.state.as_of(unix_ms).unwrap();
        let servers = past.real_servers(&past.revision.document.pools[0], "web");
        servers.into_iter().map(|it| it.condition).collect()
    }

    fn nodes(&self, unix_ms: u64) -> Vec<(&str, Option<NodeFault>)> {
        let nodes = self.state.as_of(unix_ms).unwrap().nodes.into_iter();
        nodes.map(|(name, node)| (name, node.fault.map(|(fault, _)| fault))).collect()
    }
}

fn holds(node: NodeId, why: &str) -> Fact {
    Fact::Holds { node, why: why.into() }
}

fn because(condition: ServerCondition, reason: &str) -> Option<(ServerCondition, String)> {
    Some((condition, reason.to_owned()))
}

fn drain() -> Drain {
    let (author, message) = ("operator/ann".into(), String::new());
    Drain { author, unix_ms: 0, message, for_reboot: false, closed: false }
}

#[test]
fn history_starts_with_the_first_revision() {
    let fleet = Timeline::new(document(&[3]));
    assert_eq!(fleet.state.history_start_ms(), Some(START_MS));
    assert_eq!(fleet.servers(START_MS), [None]);
    assert_eq!(fleet.state.as_of(START_MS - 1), None);
    assert_eq!(State::default().as_of(START_MS), None);
}

#[test]
fn fault_has_its_reason_of_that_time_and_outlasts_revisions() {
    let mut fleet = Timeline::new(document(&[3, 4]));
    let first = fleet.check(3, Some("refused"));
    let revised = fleet.apply(document(&[4, 3]));
    let recovered = fleet.check(3, None);
    let second = fleet.check(3, Some("timed out"));
    fleet.check(3, Some("status 503"));
    let revised_again = fleet.apply(document(&[3, 4]));
    assert_eq!(fleet.servers(first - 1), [None, None]);
    assert_eq!(fleet.servers(first), [because(Down, "refused"), None]);
    assert_eq!(fleet.servers(revised), [None, because(Down, "refused")]);
    assert_eq!(fleet.servers(recovered), [None, None]);
    assert_eq!(fleet.servers(second), [None, because(Down, "timed out")]);
    assert_eq!(fleet.servers(revised_again), [because(Down, "timed out"), None]);
}

#[test]
fn fault_of_a_removed_server_lasts_until_its_removal() {
    let mut fleet = Timeline::new(document(&[3, 4]));
    let failed = fleet.check(3, Some("refused"));
    let removed = fleet.apply(document(&[4]));
    let added = fleet.apply(document(&[3, 4]));
    for unix_ms in [failed, removed - 1] {
        assert_eq!(fleet.servers(unix_ms), [because(Down, "refused"), None]);
    }
    assert_eq!(fleet.servers(added), [None, None]);
    fleet.check(3, Some("timed out"));
    assert_eq!(fleet.servers(added), [None, None]);
}

#[test]
fn discovered_pool_has_only_the_servers_that_are_known_to_have_failed() {
    let mut discovered = document(&[]);
    discovered.pools[0].source = dns_source("web.example.org");
    let mut fleet = Timeline::new(discovered);
    fleet.run(discovery_result(&[3, 4], SourceStatus::Synced));
    let failed = fleet.check(3, Some("refused"));
    assert_eq!(fleet.servers(failed + 1), [because(Down, "refused")]);
    let dropped = fleet.run(discovery_result(&[4, 5], SourceStatus::Synced));
    assert_eq!(fleet.servers(failed), [because(Down, "refused")]);
    assert_eq!(fleet.servers(dropped), []);
}

#[test]
fn drains_and_overrides_apply_between_their_start_and_their_end() {
    let mut fleet = Timeline::new(document(&[3, 4]));
    let places = || vec![Place::all_ports(server(3).address)];
    let force_down = |fleet: &mut Timeline, end_ms| {
        let (author, message, unix_ms) = ("operator/ann".into(), String::new(), fleet.now + 1000);
        let value = Some(Override { verdict: Verdict::Down, author, unix_ms, message, end_ms });
        fleet.audit("override 10.0.0.3 --down", Command::Override { places: places(), value })
    };
    let drained = fleet.run(Command::Drain { places: places(), drain: Some(drain()) });
    let undrained = fleet.run(Command::Drain { places: places(), drain: None });
    let forced = force_down(&mut fleet, None);
    let clear = Command::Override { places: places(), value: None };
    let cleared = fleet.audit("override 10.0.0.3 --clear: not --down", clear);
    let forced_briefly = force_down(&mut fleet, Some(0));
    let expiry = format!("{OVERRIDE_EXPIRY}10.0.0.3, forced down by operator/ann");
    let expired = fleet.audit(&expiry, Command::EndOverrides { unix_ms: 1 });
    force_down(&mut fleet, None);
    let still_forced = fleet.apply(document(&[3, 5]));
    assert_eq!(fleet.servers(drained), [because(Drained, "drained by operator/ann"), None]);
    for unix_ms in [forced, forced_briefly, still_forced] {
        let expected = because(ForcedDown, "forced down by operator/ann");
        assert_eq!(fleet.servers(unix_ms), [expected, None]);
    }
    for unix_ms in [undrained, cleared, expired] {
        assert_eq!(fleet.servers(unix_ms), [None, None]);
    }
}

#[test]
fn failover_marks_the_directors_that_its_reason_blames() {
    let mut fleet = Timeline::new(document(&[3]));
    fleet.observe(holds(A, ""));
    let moved = fleet.observe(holds(B, "a is unreachable: no response"));
    let lost = fleet.observe(Fact::Silent(A));
    let back = fleet.observe(Fact::Answers(A));
    let why = "a is not eligible: no carrier; b is not eligible: no carrier; since 12:00".into();
    let unheld = fleet.observe(Fact::Unheld { why });
    for unix_ms in [moved, lost] {
        assert_eq!(fleet.nodes(unix_ms), [("a", Some(NodeFault::Unreachable)), ("b", None)]);
    }
    assert_eq!(fleet.nodes(back), [("a", None), ("b", None)]);
    assert_eq!(fleet.nodes(unheld), ["a", "b"].map(|it| (it, Some(NodeFault::Ineligible))));
    let holder = |unix_ms| {
        let past = fleet.state.as_of(unix_ms).unwrap();
        (past.holder_of(&SetName::DEFAULT), past.was_lost(&SetName::DEFAULT))
    };
    let expected = [(None, false), (Some("a"), false), (Some("b"), false), (None, true)];
    assert_eq!([START_MS, moved - 1, moved, unheld].map(holder), expected);
}

#[test]
fn director_has_its_drain_and_its_tracking_failure() {
    let mut fleet = Timeline::new(document(&[3]));
    let tracked = || MonitoredComponent::Tracked("b".into());
    let drained = fleet.run(Command::DrainDirector { name: "b".into(), drain: Some(drain()) });
    fleet.run(Command::DrainDirector { name: "b".into(), drain: None });
    let failed = fleet.observe(Fact::Fails { partner: tracked(), why: "haproxy fails".into() });
    let recovered = fleet.observe(Fact::Works(tracked()));
    assert_eq!(fleet.nodes(drained), [("b", Some(NodeFault::Drained))]);
    assert_eq!(fleet.nodes(failed), [("b", Some(NodeFault::TrackingFailed))]);
    assert_eq!(fleet.nodes(recovered), [("b", None)]);
}

#[test]
fn nodes_are_those_of_that_time() {
    let mut fleet = Timeline::new(document(&[3]));
    let held = fleet.observe(holds(A, ""));
    let moved = fleet.observe(holds(B, ""));
    let lost = fleet.observe(Fact::Silent(A));
    let removed = fleet.audit("node remove a", Command::Remove { name: "a".into(), vacates: true });
    fleet.run(Command::Admit(candidate("c", 3)));
    assert_eq!(fleet.nodes(held), [("a", None)]);
    assert_eq!(fleet.nodes(moved), [("a", None), ("b", None)]);
    assert_eq!(fleet.nodes(lost), [("a", Some(NodeFault::Unreachable)), ("b", None)]);
    assert_eq!(fleet.nodes(removed), [("b", None)]);
}
