use super::*;
use crate::command::Drain;
use crate::events::{Fact, Kind, MonitoredComponent};
use crate::model::{SetName, Sorry};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

impl Fixture {
    /// Applies a command at `unix_ms` and returns the text of the events that it emitted.
    fn apply_and_collect_events(&mut self, unix_ms: u64, command: Command) -> Vec<String> {
        let last = self.state.events().reported_state().last;
        self.index += 1;
        self.state.apply_at(self.index, unix_ms, command);
        let events: Vec<&Event> = self.state.events().after(last).collect();
        assert!(events.iter().all(|event| event.unix_ms == unix_ms));
        assert_eq!(State::from_parts(self.state.parts()).as_ref(), Ok(&self.state));
        events.into_iter().map(ToString::to_string).collect()
    }
}

fn holder_fact(node: NodeId, reason: &str) -> Fact {
    Fact::Holds { node, why: reason.into() }
}

fn server_up_command(last_octet: u8) -> Command {
    let real_server = server(last_octet).socket_addr();
    Command::Health(vec![HealthChange { pool: "web".into(), real_server, fault: None }])
}

fn add_sorry_pool(document: &mut Document) {
    document.pools[0].sorry = Some(Sorry::new("spare"));
    document.pools.push(Pool::new("spare", vec![server(9)]));
}

#[test]
fn each_state_change_emits_one_event() {
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3, 4]), None));
    assert_eq!(
        fleet.apply_and_collect_events(1, server_down_command(3)),
        [""; 0],
        "older members would not remember it"
    );
    fleet.apply_command(server_up_command(3));

    let ready = |fault: Option<&str>| {
        Command::Ready(Readiness {
            node: B,
            digest: 7,
            fault: fault.map(str::to_owned),
            items: None,
        })
    };
    let place = Place::all_ports(server(4).address);
    let drain = |drained: bool| Command::Drain {
        places: vec![place.clone()],
        drain: drained.then(|| Drain {
            author: "operator/ann".into(),
            unix_ms: 5,
            message: "disk".into(),
            for_reboot: false,
            closed: false,
        }),
    };
    let mut sorry = document(&[3, 4]);
    add_sorry_pool(&mut sorry);
    let refused = "real server 10.0.0.3:80 of pool web is down: connection refused";
    #[rustfmt::skip]
    let steps: [(Command, &[&str]); 16] = [
        (Command::Observed(vec![]),     &[]),
        (server_down_command(3),                   &[refused]),
        (server_down_command(3),                   &[]),
        (drain(true),               &["real server 10.0.0.4 is drained by operator/ann: disk",
                                      "pool web is below its quorum: no real server accepts new connections"]),
        (drain(true),               &[]),
        (server_up_command(3),                     &["real server 10.0.0.3:80 of pool web is up", "pool web has recovered"]),
        (server_up_command(3),                     &[]),
        (drain(false),              &["real server 10.0.0.4 is no longer drained"]),
        (ready(None),               &[]),
        (ready(Some("no lo")),      &["b is not ready as a real server: no lo"]),
        (ready(Some("still none")), &[]),
        (ready(None),               &["b is ready as a real server again"]),
        (apply_document_command(sorry, None),        &[]),
        (server_down_command(4),                   &["real server 10.0.0.4:80 of pool web is down: connection refused"]),
        (server_down_command(3),                   &[refused, "pool web is below its quorum: no real server accepts new connections; using sorry pool spare"]),
        // A new, empty pool is still being set up and emits no event.
        (apply_document_command(document(&[]), None), &[]),
    ];
    for (step, (command, expected)) in steps.into_iter().enumerate() {
        assert_eq!(fleet.apply_and_collect_events(9, command), expected, "step {step}");
    }
}

#[test]
fn leader_observations_emit_events_only_on_change() {
    let repaired =
        |run, count, last: &str| Fact::Repaired { node: B, run, count, last: last.into() };
    let ends = |end_ms| Fact::Ends { node: B, end_ms, what: "tls.cert expires in 9 days".into() };
    let yields = || Fact::Yields { why: "requested by operator/ann".into() };
    let unheld = || Fact::Unheld { why: "no carrier".into() };
    let differs = || Fact::Differs { node: B, what: "reaches more".into() };
    let regained = || Fact::Regained { since_ms: 951_782_400_000, span_ms: 90_400 };
    #[rustfmt::skip]
    let steps: [(u64, Vec<Fact>, &[&str]); 21] = [
        // ms       facts                                   events
        (1,         vec![unheld()],                         &[]),
        (1,         vec![holder_fact(A, "")],                     &["a holds the VIPs"]),
        (1,         vec![holder_fact(A, "")],                     &[]),
        (2,         vec![holder_fact(B, "a is unreachable")],    &["the VIPs moved from a to b: a is unreachable"]),
        (3,         vec![unheld()],                         &["no director holds the VIPs: no carrier"]),
        (3,         vec![unheld()],                         &[]),
        (4,         vec![holder_fact(B, "")],                     &["b holds the VIPs again"]),
        (5,         vec![yields()],                         &[]),
        (6,         vec![holder_fact(A, "b is gone")],            &["the VIPs moved from b to a: requested by operator/ann"]),
        (7,         vec![yields()],                         &[]),
        (90_000,    vec![holder_fact(B, "a is gone")],            &["the VIPs moved from a to b: a is gone"]),
        (90_001,    vec![Fact::Silent(A), Fact::Silent(A)], &["node a is unreachable"]),
        (90_002,    vec![Fact::Answers(A), Fact::Answers(B)], &["node a is reachable again"]),
        (90_003,    vec![repaired(7, 1, "x"), repaired(7, 1, "x")], &["b: reverted external kernel changes: x"]),
        (90_004,    vec![repaired(7, 4, "y")],              &["b: reverted external kernel changes: 3 changes, the last: y"]),
        (90_005,    vec![repaired(8, 1, "z")],              &["b: reverted external kernel changes: z"]),
        (90_006,    vec![ends(9), ends(9)],                 &["b: tls.cert expires in 9 days"]),
        (90_007,    vec![regained(), regained()],           &["quorum was lost for 90s, from 2000-02-29T00:00:00Z"]),
        (90_008,    vec![Fact::Silent(NodeId(7)), holder_fact(NodeId(7), "")], &[]),
        (90_009,    vec![differs(), differs()],             &["director b reaches more"]),
        (90_010,    vec![Fact::Agrees(A), Fact::Agrees(B)], &["director b reaches the same real servers as the leader again"]),
    ];
    let mut fleet = Fixture::new();
    for (step, (unix_ms, facts, expected)) in steps.into_iter().enumerate() {
        assert_eq!(
            fleet.apply_and_collect_events(unix_ms, Command::Observed(facts)),
            expected,
            "step {step}"
        );
    }
    fleet.apply_and_collect_events(90_011, Command::Observed(vec![Fact::Silent(A)]));
    fleet.apply_command(Command::Remove { name: "a".into(), vacates: true });
    assert_eq!(fleet.state.events().reported_state().silent, [], "nobody waits for it");
}

#[test]
fn event_log_keeps_last_1000_events() {
    let mut fleet = Fixture::new();
    let last = u64::try_from(MAX_EVENTS).unwrap() + 5;
    for round in 0..last {
        let fact = if round % 2 == 0 { Fact::Silent(A) } else { Fact::Answers(A) };
        assert_eq!(fleet.apply_and_collect_events(round, Command::Observed(vec![fact])).len(), 1);
    }
    let events = fleet.state.events();
    let numbers: Vec<u64> = events.all().map(|event| event.number).collect();
    assert_eq!(numbers, (6..=last).collect::<Vec<_>>());
    let after = |number| events.after(number).next().map(|event| event.number);
    assert_eq!(
        [after(0), after(5), after(last - 1), after(last)],
        [Some(6), Some(6), Some(last), None]
    );
}

#[test]
fn flapping_real_server_evicts_no_other_event_from_cluster_version_8() {
    for level in [7, 8] {
        let mut fleet = Fixture::new();
        fleet.apply_command(Command::Finalize { level });
        fleet.apply_command(apply_document_command(document(&[3]), None));
        let start_ms = fleet.state.history_start_ms().unwrap();
        fleet.apply_and_collect_events(start_ms, Command::Observed(vec![Fact::Silent(A)]));
        // Each round has an event for the server and one for its pool.
        for round in 1..=1500 {
            let fault = (round % 2 == 1).then(|| "refused".into());
            let change =
                HealthChange { pool: "web".into(), real_server: server(3).socket_addr(), fault };
            fleet.apply_and_collect_events(start_ms + round, Command::Health(vec![change]));
        }
        let numbers = |events: &Events| events.all().map(|it| it.number).collect::<Vec<_>>();
        let older = (level == 8).then_some(1);
        assert_eq!(
            numbers(fleet.state.events()),
            Vec::from_iter(older.into_iter().chain(2002..=3001))
        );

        assert_eq!(
            fleet.state.history_start_ms(),
            Some(start_ms + 1001),
            "health in the gap is unknown"
        );

        for _ in 0..1100 {
            fleet.apply_command(Command::Observed(vec![Fact::Answers(A), Fact::Silent(A)]));
        }
        assert_eq!(fleet.state.events().all().len(), if level == 8 { 2000 } else { 1000 });
    }
}

#[test]
fn each_failover_set_has_its_own_holder_events_alert_and_history() {
    let db = || SetName::new("db");
    let holds = |node, why: &str| Fact::HoldsSet { set: db(), node, why: why.into() };
    let unheld = || Fact::SetUnheld { set: db(), why: "no carrier".into() };
    let mut fleet = Fixture::new();
    assert_eq!(fleet.apply_and_collect_events(1, Command::Observed(vec![holds(A, "")])), [""; 0]);
    let mut with_set = document(&[3]);
    let vip = Vip::new("db", "eth0", 52, vec![IpAddr::from([192, 0, 2, 110])]);
    with_set.vips.push(Vip { failover_set: db(), ..vip });
    with_set.fleet.no_quorum = crate::model::NoQuorum::Auto;
    let (author, message) = (String::new(), String::new());
    let apply = Apply { document: with_set, expected_revision: None, author, message, unix_ms: 0 };
    fleet.apply_command(Command::Apply(apply));
    #[rustfmt::skip]
    let steps: [(u64, Vec<Fact>, &[&str]); 5] = [
        (1000, vec![unheld()],                      &[]),
        (2000, vec![holder_fact(A, "")],            &["a holds failover set default"]),
        (3000, vec![holds(B, ""), holds(B, "")],    &["b holds failover set db"]),
        (4000, vec![holds(A, "b is drained")],      &["failover set db moved from b to a: b is drained"]),
        (5000, vec![unheld(), unheld()],            &["no reachable director holds failover set db: no carrier"]),
    ];
    for (unix_ms, facts, expected) in steps {
        assert_eq!(fleet.apply_and_collect_events(unix_ms, Command::Observed(facts)), expected);
    }
    let lost = fleet.state.active_alerts().into_iter().filter(|it| it.kind == Kind::VipsLost);
    assert_eq!(
        lost.map(|it| (it.failover_set, it.unix_ms)).collect::<Vec<_>>(),
        [("db".to_owned(), 5000)]
    );
    for (unix_ms, expected) in [(2500, None), (3500, Some("b")), (4500, Some("a")), (5500, None)] {
        let past = fleet.state.as_of(unix_ms).unwrap();
        assert_eq!(
            (past.holder_of(&SetName::DEFAULT), past.holder_of(&db())),
            (Some("a"), expected),
            "{unix_ms}"
        );
    }

    fleet.apply_command(apply_document_command(document(&[3]), None));
    let reported = fleet.state.events().reported_state();
    assert!(reported.set_holders.is_empty() && reported.unheld_sets.is_empty());
}

#[test]
fn failing_component_that_is_gone_is_reported_as_removed_from_cluster_version_12() {
    use MonitoredComponent::{Addresses, Path, Registry, Replica, Source, Target, Tracked};
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level: 11 });
    fleet.apply_command(apply_document_command(document(&[3]), None));
    let end_failure = |fleet: &mut Fixture, partner: MonitoredComponent| {
        let failure = Fact::Fails { partner: partner.clone(), why: "refused".into() };
        fleet.apply_command(Command::Observed(vec![failure]));
        let end = fleet.state.distinguish_removal(Fact::Works(partner));
        let text = fleet.apply_and_collect_events(1, Command::Observed(vec![end])).concat();
        assert!(fleet.state.events().reported_state().failing.is_empty());
        text
    };
    assert!(end_failure(&mut fleet, Source("x".into())).ends_with("has recovered"));
    fleet.apply_command(Command::Finalize { level: 12 });
    for component in [Source, Registry, Target, Replica, Tracked, Path, Addresses] {
        let text = end_failure(&mut fleet, component("x".into()));
        assert!(text.ends_with(" was removed"), "{text}");
    }
    let listed_pool = Source("web".into());
    assert_eq!(end_failure(&mut fleet, listed_pool), "discovery for pool web was removed");
    let scripts = MonitoredComponent::scripts_of("a");
    for present in [scripts, Tracked("a".into()), Path("web".into()), Addresses("web".into())] {
        let text = end_failure(&mut fleet, present);
        assert!(!text.is_empty() && !text.contains("removed"), "{text}");
    }
}

#[test]
fn trial_records_the_other_routers_moves_and_none_of_the_idle_holder() {
    let served = |by: &str| Fact::TrialServed { group: "web".into(), by: by.into() };
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level: 10 });
    fleet.apply_command(Command::Observed(vec![holder_fact(A, "")]));
    let mut on_trial = document(&[3]);
    on_trial.vips[0].trial = true;
    fleet.apply_command(apply_document_command(on_trial, None));
    let steps: [(Fact, &[&str]); 5] = [
        (served("a"), &["a serves VIP group web, which is on trial"]),
        (served("a"), &[]),
        (holder_fact(B, ""), &[]),
        (served("b"), &["VIP group web, which is on trial, moved from a to b"]),
        (served(""), &["nobody serves VIP group web, which is on trial"]),
    ];
    for (fact, expected) in steps {
        assert_eq!(fleet.apply_and_collect_events(1, Command::Observed(vec![fact])), expected);
    }

    fleet.apply_command(apply_document_command(document(&[3]), None));
    assert!(!fleet.state.is_news(&holder_fact(B, "")), "the end of the trial moves nothing");
    let moved = fleet.apply_and_collect_events(2, Command::Observed(vec![holder_fact(A, "")]));
    assert_eq!(moved, ["the VIPs moved from b to a"]);
}
