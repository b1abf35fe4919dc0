//! Every scheduler, protocol, persistence and slow start, with every pair of operations: no client is refused, and no real server starves.

use super::*;
use crate::command::{Amend, ConfirmationUpdate, TentativeChange};
use crate::plan::hash_schedulers::Resting;
use crate::service_health::Facts;

const MEMBERS: [u8; 3] = [9, 10, 11];

const OPERATIONS: [(&str, Happen); 8] = [
    ("a drain", |fleet| fleet.drain(9, true)),
    ("a failure", |fleet| fleet.check(10, Some("refused"))),
    ("a slow start", |fleet| {
        [Some("refused"), None].into_iter().for_each(|it| fleet.check(11, it));
    }),
    ("a server leaves its source", |fleet| {
        fleet.discover(&[rs(9, 30), rs(10, 0), rs(11, 30)], &[]);
    }),
    ("the source reports a failure", |fleet| fleet.discover(&MEMBERS.map(|it| rs(it, 30)), &[9])),
    ("the sorry pool", |fleet| MEMBERS.into_iter().for_each(|it| fleet.check(it, Some("refused")))),
    ("a rollback", Fleet3::try_and_roll_back),
    ("a failover", |fleet| {
        let table = |node| place(&fleet.state, node, true).table;
        assert_eq!(table(LVS_1), table(LVS_2));
    }),
];

impl Fleet3 {
    fn discover(&mut self, real_servers: &[RealServer], unhealthy: &[u8]) {
        let unhealthy = unhealthy.iter().map(|last| rs(*last, 1).socket_addr()).collect();
        let (pool, status) = ("web".to_owned(), SourceStatus::Synced);
        self.run(Command::Discovered(Discovered {
            pool,
            status,
            real_servers: real_servers.to_vec(),
            unhealthy,
        }));
    }

    fn try_and_roll_back(&mut self) {
        let before = std::sync::Arc::clone(self.state.document());
        let mut document = Document::clone(&before);
        document.pools[0].slow_start = None;
        document.pools[0].min_healthy = 1;
        let (author, message, amendment) =
            (String::new(), String::new(), DocumentDelta::between(&before, &document));
        let amend = Amend {
            base: self.state.revision(),
            amendment,
            author: author.clone(),
            message,
            unix_ms: 0,
        };
        self.run(Command::Try(TentativeChange { amend, within_ms: 1000, well: Vec::new() }));
        let fate = ConfirmationUpdate::TakenBack { author, why: String::new(), unix_ms: 0 };
        self.run(Command::Trial { revision: self.state.revision(), fate });
        assert_eq!(*self.state.document(), before);
    }

    fn virtual_service(&self) -> (ServiceKey, VirtualService) {
        place(&self.state, LVS_1, true).table.pop_first().expect("there is a service")
    }
}

fn fleet(scheduler: Scheduler, protocol: Protocol, switches: u8) -> Fleet3 {
    let on = |bit: u8| switches & bit != 0;
    let mut document = reference();
    let web = Pool {
        source: PoolSource::Discovery(Discovery::Push),
        sorry: Some(Sorry::new("sorry")),
        slow_start: on(1).then_some(Duration::from_secs(30)),
        on_failure: if on(2) { OnFailure::Drain } else { OnFailure::Remove },
        ..pool("web", &[])
    };
    document.pools = vec![web, pool("sorry", &[rs(20, 1)])];
    let service = &mut document.services[0];
    (service.scheduler, service.listen) = (scheduler, Listen::Port { protocol, port: 80 });
    service.persistence.timeout = Duration::from_secs(on(4).into());
    let mut fleet = Fleet3::ready(document);
    fleet.discover(&MEMBERS.map(|it| rs(it, 30)), &[]);
    fleet
}

fn assert_sound(fleet: &Fleet3, why: &str) {
    let (_, VirtualService { spec, destinations, resting }) = fleet.virtual_service();
    let service = &fleet.state.document().services[0];
    let weights = || destinations.values().map(|it| it.weight);
    let idle = weights().filter(|weight| *weight == 0).count();
    assert!(idle < destinations.len(), "{why}: the pool or the sorry pool serves");
    assert!(!Facts::held(true).verdict(&explain(&fleet.state)[0]).is_dark(), "{why}");
    if matches!(service.scheduler, Scheduler::Sh | Scheduler::Mh) && idle > 0 {
        assert_ne!(spec.flags & SchedulerFlag::ShFallback.bit(), 0, "{why}: clients are refused");
    }
    if service.scheduler == Scheduler::Sh {
        assert!(
            weights().map(|it| it.max(1)).sum::<u32>() <= 256,
            "{why}: one starves: {destinations:?}"
        );
    }
    assert_eq!(resting.len(), if service.scheduler == Scheduler::Mh { idle } else { 0 }, "{why}");

    let sysctls = place(&fleet.state, LVS_1, true).director.sysctls;
    let is_set = |name: &str| sysctls.contains_key(&Sysctl(format!("net/ipv4/vs/{name}")));
    assert_eq!(is_set("expire_nodest_conn"), service.is_udp(), "{why}");
    if destinations.keys().any(|at| fleet.state.fault("web", *at).is_some()) {
        assert!(!service.is_udp(), "{why}: UDP flows stay with a dead server");
        assert!(
            spec.timeout == 0 || is_set("expire_quiescent_template"),
            "{why}: persistent clients do"
        );
    }
}

#[test]
fn no_pair_of_features_refuses_a_client_or_starves_a_real_server() {
    let schedulers = [Scheduler::Wlc, Scheduler::Sh, Scheduler::Mh];
    let services = schedulers.into_iter().flat_map(|it| [(it, Protocol::Tcp), (it, Protocol::Udp)]);
    for ((scheduler, protocol), switches) in
        services.flat_map(|it| (0..8).map(move |bits| (it, bits)))
    {
        for pair in OPERATIONS.iter().flat_map(|first| OPERATIONS.iter().map(move |it| [first, it]))
        {
            let why =
                format!("{scheduler:?}, {protocol:?}, {switches:03b}, {:?}", pair.map(|it| it.0));
            let mut fleet = fleet(scheduler, protocol, switches);
            for (_, operation) in pair {
                operation(&mut fleet);
                assert_sound(&fleet, &why);
            }
        }
    }
}

#[test]
fn instances_that_their_source_reports_as_unhealthy_are_down() {
    let mut fleet = fleet(Scheduler::Wlc, Protocol::Tcp, 0);
    fleet.discover(&MEMBERS.map(|it| rs(it, 30)), &MEMBERS);
    assert_eq!(fleet.table(), [(100, vec![(20, 1)])]);
    let down =
        fleet.state.events().all().filter(|it| it.kind == crate::events::Kind::RealServerDown);
    assert_eq!(down.count(), 3);
}

#[test]
fn a_resting_weight_is_written_unless_it_is_known_to_be_the_last() {
    let mut fleet = fleet(Scheduler::Mh, Protocol::Tcp, 0);
    let (key, before) = fleet.virtual_service();
    fleet.drain(9, true);
    let (_, drained) = fleet.virtual_service();
    let mut resting = Resting::default();
    assert_eq!(resting.due(key, Some(&before), Some(&drained)), [], "the drain leaves it behind");
    assert_eq!(resting.due(key, Some(&drained), Some(&drained)), []);

    let at = rs(9, 0).socket_addr();
    let written = [30, 0].map(|weight| {
        TableAction::SetDestination(key, at, Destination { weight, ..drained.destinations[&at] })
    });
    assert_eq!(resting.due(key, None, Some(&drained)), written, "after a reboot");
    assert_eq!(
        Resting::default().due(key, Some(&drained), Some(&drained)),
        written,
        "after a restart"
    );
}
