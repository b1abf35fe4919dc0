//! Combines schedulers, protocols, persistence and slow start with every pair of operations, and checks that no client
//! is refused and no real server starves.

use super::*;
use crate::command::{Amend, ConfirmationUpdate, UnconfirmedChange};
use crate::kernel_diff::hash_schedulers::RestingWeights;
use crate::verdict::service_health::Facts;

const REAL_SERVER_OCTETS: [u8; 3] = [9, 10, 11];

const FLEET_SCENARIOS: [(&str, FleetAction); 8] = [
    ("a drain", |fleet| fleet.drain(9)),
    ("a failure", |fleet| fleet.report_health(10, Some("refused"))),
    ("a slow start", |fleet| {
        [Some("refused"), None].into_iter().for_each(|it| fleet.report_health(11, it));
    }),
    ("a server leaves its source", |fleet| {
        fleet.report_discovery(
            &[real_server_at(9, 30), real_server_at(10, 0), real_server_at(11, 30)],
            &[],
        );
    }),
    ("the source reports a failure", |fleet| {
        fleet.report_discovery(&REAL_SERVER_OCTETS.map(|it| real_server_at(it, 30)), &[9]);
    }),
    ("the sorry pool", |fleet| {
        REAL_SERVER_OCTETS.into_iter().for_each(|it| fleet.report_health(it, Some("refused")));
    }),
    ("a rollback", TestFleet::apply_and_roll_back),
    ("a failover", |fleet| {
        let table = |node| plan_node(&fleet.state, node, true).table;
        assert_eq!(table(LVS_1), table(LVS_2));
    }),
];

impl TestFleet {
    fn report_discovery(&mut self, real_servers: &[RealServer], unhealthy: &[u8]) {
        let unhealthy =
            unhealthy.iter().map(|last| real_server_at(*last, 1).socket_addr()).collect();
        let (pool, status) = ("web".to_owned(), SourceStatus::Synced);
        self.run_command(Command::Discovered(Discovered {
            pool,
            status,
            real_servers: real_servers.to_vec(),
            unhealthy,
            unlisted: [].into(),
            inherited: [].into(),
            awaiting_vip: BTreeSet::new(),
        }));
    }

    fn apply_and_roll_back(&mut self) {
        let before = std::sync::Arc::clone(self.state.document());
        let mut document = Document::clone(&before);
        document.pools[0].slow_start = None;
        document.pools[0].min_healthy = 1;
        let (author, message, amendment) =
            (String::new(), String::new(), DocumentDelta::between(&before, &document));
        let amend = Amend {
            base: self.state.revision(),
            amendment,
            cleared: Vec::new(),
            drain: crate::command::RemovalDrain::Default,
            author: author.clone(),
            message,
            unix_ms: 0,
        };
        self.run_command(Command::ApplyPending(UnconfirmedChange {
            amend,
            within_ms: 1000,
            healthy_before: Vec::new(),
        }));
        let fate = ConfirmationUpdate::TakenBack {
            author,
            why: String::new(),
            unix_ms: 0,
            drain: crate::command::RemovalDrain::Default,
        };
        self.run_command(Command::Confirmation { revision: self.state.revision(), update: fate });
        assert_eq!(*self.state.document(), before);
    }

    fn virtual_service(&self) -> (ServiceKey, VirtualService) {
        plan_node(&self.state, LVS_1, true).table.pop_first().expect("there is a service")
    }
}

fn fleet_with_features(scheduler: Scheduler, protocol: Protocol, feature_bits: u8) -> TestFleet {
    let is_enabled = |bit: u8| feature_bits & bit != 0;
    let mut document = reference_document();
    let web = Pool {
        source: PoolSource::Discovery(Discovery::Push),
        sorry: Some(Sorry::new("sorry")),
        slow_start: is_enabled(1).then_some(Duration::from_secs(30)),
        on_failure: if is_enabled(2) { OnFailure::Drain } else { OnFailure::Remove },
        ..pool("web", &[])
    };
    document.pools = vec![web, pool("sorry", &[real_server_at(20, 1)])];
    let service = &mut document.services[0];
    (service.scheduler, service.listen) = (scheduler, Listen::Port { protocol, port: 80 });
    service.persistence.timeout = Duration::from_secs(is_enabled(4).into());
    let mut fleet = TestFleet::with_ready_nodes(document);
    fleet.report_discovery(&REAL_SERVER_OCTETS.map(|it| real_server_at(it, 30)), &[]);
    fleet
}

fn assert_no_refusal_or_starvation(fleet: &TestFleet, case: &str) {
    let (_, VirtualService { spec, destinations, resting }) = fleet.virtual_service();
    let service = &fleet.state.document().services[0];
    let weights = || destinations.values().map(|it| it.weight);
    let zero_weight_count = weights().filter(|weight| *weight == 0).count();
    assert!(zero_weight_count < destinations.len(), "{case}: the pool or the sorry pool serves");
    assert!(!Facts::held(true).verdict(&explain(&fleet.state)[0]).is_outage(), "{case}");
    if matches!(service.scheduler, Scheduler::Sh | Scheduler::Mh) && zero_weight_count > 0 {
        assert_ne!(spec.flags & SchedulerFlag::ShFallback.bit(), 0, "{case}: clients are refused");
    }
    if service.scheduler == Scheduler::Sh {
        assert!(
            weights().map(|it| it.max(1)).sum::<u32>() <= 256,
            "{case}: one starves: {destinations:?}"
        );
    }
    assert_eq!(
        resting.len(),
        if service.scheduler == Scheduler::Mh { zero_weight_count } else { 0 },
        "{case}"
    );

    let sysctls = plan_node(&fleet.state, LVS_1, true).director.sysctls;
    let is_set = |name: &str| sysctls.contains_key(&Sysctl(format!("net/ipv4/vs/{name}")));
    assert!(is_set("expire_nodest_conn"), "{case}");
    if destinations.keys().any(|address| fleet.state.fault("web", *address).is_some()) {
        assert!(!service.is_udp(), "{case}: UDP flows stay with a dead server");
        assert!(
            spec.timeout == 0 || is_set("expire_quiescent_template"),
            "{case}: persistent clients do"
        );
    }
}

#[test]
fn no_feature_combination_refuses_clients_or_starves_real_servers() {
    let schedulers = [Scheduler::Wlc, Scheduler::Sh, Scheduler::Mh];
    let services = schedulers.into_iter().flat_map(|it| [(it, Protocol::Tcp), (it, Protocol::Udp)]);
    for ((scheduler, protocol), feature_bits) in
        services.flat_map(|it| (0..8).map(move |bits| (it, bits)))
    {
        for pair in FLEET_SCENARIOS
            .iter()
            .flat_map(|first| FLEET_SCENARIOS.iter().map(move |it| [first, it]))
        {
            let case = format!(
                "{scheduler:?}, {protocol:?}, {feature_bits:03b}, {:?}",
                pair.map(|it| it.0)
            );
            let mut fleet = fleet_with_features(scheduler, protocol, feature_bits);
            for (_, operation) in pair {
                operation(&mut fleet);
                assert_no_refusal_or_starvation(&fleet, &case);
            }
        }
    }
}

#[test]
fn real_servers_reported_unhealthy_by_discovery_are_down() {
    let mut fleet = fleet_with_features(Scheduler::Wlc, Protocol::Tcp, 0);
    fleet.report_discovery(
        &REAL_SERVER_OCTETS.map(|it| real_server_at(it, 30)),
        &REAL_SERVER_OCTETS,
    );
    assert_eq!(fleet.table(), [(100, vec![(20, 1)])]);
    let down =
        fleet.state.events().all().filter(|it| it.kind == crate::events::Kind::RealServerDown);
    assert_eq!(down.count(), 3);
}

#[test]
fn mh_weight_of_drained_server_is_rewritten_only_after_reboot_or_restart() {
    let mut fleet = fleet_with_features(Scheduler::Mh, Protocol::Tcp, 0);
    let (key, before) = fleet.virtual_service();
    fleet.drain(9);
    let (_, drained) = fleet.virtual_service();
    let mut resting = RestingWeights::default();
    assert_eq!(
        resting.take_due_actions(key, Some(&before), Some(&drained)),
        [],
        "the drain leaves it behind"
    );
    assert_eq!(resting.take_due_actions(key, Some(&drained), Some(&drained)), []);

    let address = real_server_at(9, 0).socket_addr();
    let written = [30, 0].map(|weight| {
        TableAction::SetDestination(
            key,
            address,
            Destination { weight, ..drained.destinations[&address] },
        )
    });
    assert_eq!(resting.take_due_actions(key, None, Some(&drained)), written, "after a reboot");
    assert_eq!(
        RestingWeights::default().take_due_actions(key, Some(&drained), Some(&drained)),
        written,
        "after a restart"
    );
}
