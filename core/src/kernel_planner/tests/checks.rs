//! What becomes of real servers that fail their checks, and of those that are back.

use super::*;

#[test]
fn min_healthy_keeps_what_fails_its_check_but_never_what_is_not_ready() {
    #[rustfmt::skip]
    let cases = [
        // why                              min  not ready  failed          in the table
        ("none asked for",                  0,  &[][..],    &[3, 9, 10][..], &[][..]),
        ("one stays, in the pool's order",  1,  &[],        &[3, 9, 10],    &[3]),
        ("enough are well",                 1,  &[],        &[3, 9],        &[10]),
        ("one is missing",                  2,  &[],        &[3, 9],        &[3, 10]),
        ("more than there are",             9,  &[],        &[3, 9, 10],    &[3, 9, 10]),
        ("not ready stays out",             9,  &[3],       &[9, 10],       &[9, 10]),
        ("not ready and failed as well",    9,  &[3],       &[3, 9, 10],    &[9, 10]),
    ];
    for (why, min_healthy, not_ready, failed, expected) in cases {
        let mut document = reference();
        document.pools[0] = Pool { min_healthy, ..pool("web", &[rs(3, 1), rs(9, 1), rs(10, 1)]) };
        let mut fleet = Fleet3::new(document);
        fleet.confirm(WEB_1, not_ready.contains(&3).then_some("VIP 192.168.3.100 not on lo"));
        for &last in failed {
            fleet.check(last, Some("refused"));
        }
        let lasts: Vec<u8> = fleet.table()[0].1.iter().map(|&(last, _)| last).collect();
        assert_eq!(lasts, expected, "{why}");
    }

    let mut drained = reference();
    drained.pools[0] = Pool { min_healthy: 1, ..pool("web", &[rs(9, 0), rs(10, 1)]) };
    let mut fleet = Fleet3::new(drained);
    fleet.check(10, Some("refused"));
    assert_eq!(fleet.table(), [(100, vec![(9, 0), (10, 1)])], "a drained one keeps nothing alive");
    assert_eq!(
        fleet.told()[1],
        "web 192.168.3.10:80 unmanaged true kept by min_healthy 1: health check failed: refused"
    );
}

#[test]
fn a_pool_that_drains_keeps_what_fails_for_its_open_connections() {
    #[rustfmt::skip]
    let cases = [
        // why                               min  failed          in the table
        ("all are well",                     0,  &[][..],        &[(9, 2), (10, 2), (11, 2)][..]),
        ("one fails",                        0,  &[10],          &[(9, 2), (10, 0), (11, 2)]),
        ("all fail",                         0,  &[9, 10, 11],   &[(9, 0), (10, 0), (11, 0)]),
        ("one is kept, in the pool's order", 1,  &[9, 10, 11],   &[(9, 2), (10, 0), (11, 0)]),
        ("enough are well",                  1,  &[9, 10],       &[(9, 0), (10, 0), (11, 2)]),
    ];
    let document = |min_healthy, scheduler| {
        let mut document = reference();
        let pool = pool("web", &[rs(9, 2), rs(10, 2), rs(11, 2)]);
        document.pools[0] = Pool { min_healthy, on_failure: OnFailure::Drain, ..pool };
        document.services[0].scheduler = scheduler;
        document
    };
    for (why, min_healthy, failed, expected) in cases {
        let mut fleet = Fleet3::new(document(min_healthy, Scheduler::Wlc));
        failed.iter().for_each(|&last| fleet.check(last, Some("refused")));
        assert_eq!(fleet.table()[0].1, expected, "{why}");
        let ready = expected.iter().filter(|(_, weight)| *weight > 0).count();
        assert_eq!(explain(&fleet.state)[0].ready(), ready, "{why}");
    }
    let flags = |scheduler| {
        let mut fleet = Fleet3::new(document(0, scheduler));
        fleet.check(9, Some("refused"));
        let service = place(&fleet.state, LVS_1, false).table.into_values().next().unwrap();
        (service.spec.flags, service.destinations.len())
    };
    // Its clients go elsewhere at once, whatever the scheduler does with weight 0.
    assert_ne!(flags(Scheduler::Sh).0 & SchedulerFlag::ShFallback.bit(), 0);
    assert_ne!(flags(Scheduler::Mh).0 & SchedulerFlag::MhFallback.bit(), 0);
    assert_eq!(flags(Scheduler::Dh).1, 2, "it would refuse them");
}

#[test]
fn a_slow_start_shows_in_the_table_and_counts_for_no_quorum() {
    let mut document = reference();
    let slow = Some(Duration::from_secs(30));
    document.pools[0] = Pool { slow_start: slow, ..pool("web", &[rs(9, 1), rs(10, 2)]) };
    document.pools[0].sorry = Some(Sorry { quorum: 3, ..Sorry::new("spare") });
    document.pools.push(pool("spare", &[rs(20, 1)]));
    let mut fleet = Fleet3::new(document);
    assert_eq!(fleet.table()[0].1, [(9, 10), (10, 20)], "tenths must be possible");
    fleet.check(10, Some("refused"));
    assert_eq!(fleet.table()[0].1, [(9, 0), (20, 1)]);
    fleet.check(10, None);
    assert_eq!(fleet.table()[0].1, [(9, 10), (10, 2)]);
    assert_eq!(
        fleet.told()[1],
        "web 192.168.3.10:80 unmanaged true slow start: 1/10 of its weight"
    );
    let share = |tenths| {
        let (pool, real_server) = ("web".to_owned(), rs(10, 1).socket_addr());
        Command::Shares(vec![SlowStartStep { pool, real_server, tenths }])
    };
    for (tenths, weight) in [(4, 8), (3, 8), (10, 20), (5, 20)] {
        fleet.run(share(tenths));
        assert_eq!(fleet.table()[0].1, [(9, 10), (10, weight)], "{tenths}");
        let again = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(place(&again, LVS_1, false), place(&fleet.state, LVS_1, false), "{tenths}");
    }
}

#[test]
fn whoever_is_taken_back_starts_slowly_unless_it_had_traffic_all_the_time() {
    let mut document = reference();
    let slow = Some(Duration::from_secs(30));
    // A pool without a check may have slow starts, too.
    document.pools[0] = Pool { slow_start: slow, ..Pool::new("web", vec![rs(9, 1), rs(10, 2)]) };
    document.services.push(Service::new("mail", "web", 25, "web"));
    let weight = |fleet: &Fleet3, service: &str| {
        let tables = wanted(&fleet.state, service, LVS_1, false);
        tables
            .values()
            .next()
            .unwrap()
            .destinations
            .get(&rs(10, 2).socket_addr())
            .map(|it| it.weight)
    };
    type Step = fn(&mut Fleet3);
    #[rustfmt::skip]
    let cases: [(&str, Step, Step, Option<u32>, u32); 8] = [
        // why                      what keeps it away                                  what brings it back                         meanwhile   then
        ("a drain",                 |it| it.drain(10, true),                            |it| it.drain(10, false),                   Some(0),    2),
        ("held down",               |it| it.overrule(10, Some(Verdict::Down)),          |it| it.overrule(10, None),                 None,       2),
        ("its time is over",        |it| it.overrule(10, Some(Verdict::Down)),          |it| it.run(Command::EndOverrides { unix_ms: 7_200_000 }), None, 2),
        ("no weight",               |it| it.overrule(10, Some(Verdict::Weight(0))),     |it| it.overrule(10, Some(Verdict::Weight(3))), Some(0), 3),
        ("less weight",             |it| it.overrule(10, Some(Verdict::Weight(1))),     |it| it.overrule(10, None),                 Some(10),   20),
        ("for one service",         |it| it.drain_for(10, Some("web"), true),           |it| it.drain_for(10, Some("web"), false),  Some(0),    20),
        ("still drained",           |it| { it.drain(10, true); it.drain_for(10, Some("web"), true) }, |it| it.drain_for(10, Some("web"), false), Some(0), 0),
        ("for each service",        |it| { it.drain_for(10, Some("web"), true); it.drain_for(10, Some("mail"), true) }, |it| it.drain(10, false), Some(0), 2),
    ];
    for (why, away, back, meanwhile, then) in cases {
        let mut fleet = Fleet3::new(document.clone());
        away(&mut fleet);
        assert_eq!(weight(&fleet, "web"), meanwhile, "{why}");
        back(&mut fleet);
        assert_eq!(weight(&fleet, "web"), Some(then), "{why}");
        let again = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(again, fleet.state, "{why}");
    }
}

#[test]
fn a_real_server_that_an_operator_holds_up_does_not_start_again_when_its_check_passes() {
    let mut document = reference();
    document.pools[0].slow_start = Some(Duration::from_secs(30));
    let mut fleet = Fleet3::ready(document);
    fleet.check(3, Some("refused"));
    fleet.overrule(3, Some(Verdict::Up));
    assert_eq!(fleet.table()[0].1, [(3, 3), (102, 30)]);
    let (pool, real_server) = ("web".to_owned(), rs(3, 3).socket_addr());
    fleet.run(Command::Shares(vec![SlowStartStep {
        pool,
        real_server,
        tenths: FULL_WEIGHT_TENTHS,
    }]));
    assert_eq!(fleet.table()[0].1, [(3, 30), (102, 30)]);
    fleet.check(3, None);
    assert_eq!(fleet.table()[0].1, [(3, 30), (102, 30)]);
}

#[test]
fn a_drain_for_one_service_leaves_the_others_alone_and_ends_with_it() {
    let mut document = reference();
    let protocol = Protocol::Udp;
    document.services.push(Service {
        listen: Listen::Port { protocol, port: 80 },
        ..Service::new("mail", "web", 80, "web")
    });
    let mut fleet = Fleet3::ready(document);
    fleet.drain_for(3, Some("web"), true);
    chain::agree(&fleet.state, false);
    let drained = |fleet: &Fleet3| {
        let views = explain(&fleet.state);
        views.into_iter().map(|view| view.real_servers[0].reason.clone()).collect::<Vec<_>>()
    };
    let reason = Some("drained by operator/ann: new kernel".to_owned());
    assert_eq!(drained(&fleet), [reason, None]);
    let links = chains(&fleet.state, "web").unwrap().remove(0).real_servers.remove(0).links;
    assert_eq!(
        format!("{}; {}", links[1].what, links[1].remedy),
        "drained only for service web by operator/ann at 1970-01-01T00:00:00Z: new kernel; undrain it with `lvsctl undrain 192.168.3.3 --service web`"
    );
    let mut document = Document::clone(fleet.state.document());
    let web = document.services.remove(0);
    fleet.apply(document.clone());
    document.services.push(web);
    fleet.apply(document);
    assert_eq!(drained(&fleet), [None, None], "the service is another one");
}

#[test]
fn a_real_server_is_up_for_scripts_whatever_its_weight() {
    #[rustfmt::skip]
    let cases: [(&str, Happen, bool); 6] = [
        ("well",                    |_| {},                                                     true),
        ("drained",                 |it| it.drain(3, true),                                     true),
        ("its check fails",         |it| it.check(3, Some("refused")),                          false),
        ("its machine is not ready", |it| it.confirm(WEB_1, Some("no lo")),                     false),
        ("held down",               |it| it.overrule(3, Some(Verdict::Down)),                   false),
        ("held up",                 |it| { it.check(3, Some("refused")); it.overrule(3, Some(Verdict::Up)) }, true),
    ];
    for (why, happen, expected) in cases {
        let mut document = reference();
        document.pools[0].on_failure = OnFailure::Drain;
        let mut fleet = Fleet3::ready(document);
        happen(&mut fleet);
        let up: Vec<bool> = standings(&fleet.state).iter().map(|standing| standing.up).collect();
        assert_eq!(up, [expected, true], "{why}");
    }
}

#[test]
fn a_pool_that_serves_below_its_quorum_says_how_much_is_up() {
    let mut document = reference();
    document.pools[0] = pool("web", &[rs(9, 1), rs(10, 2)]);
    document.pools[0].sorry = Some(Sorry { pool: None, quorum: 2, hysteresis: 0 });
    let mut fleet = Fleet3::new(document);
    let seen = |fleet: &Fleet3| {
        let quorum = quorums(&fleet.state).iter().map(|quorum| quorum.up).collect::<Vec<_>>();
        (explain(&fleet.state)[0].shortage.clone(), quorum)
    };
    assert_eq!(seen(&fleet), (None, vec![true]));
    fleet.check(10, Some("refused"));
    let short = "pool web has an available weight of 1, but its quorum needs 2".to_owned();
    assert_eq!(seen(&fleet), (Some(short), vec![false]));
    assert_eq!(fleet.table()[0].1, [(9, 1)], "it serves with whatever is up");
}

#[test]
fn a_dynamic_check_gives_the_weight_for_as_long_as_the_pool_has_it() {
    let document = |dynamic: bool, weight: u32| {
        let mut document = reference();
        let check =
            Check { command: Some("load".into()), dynamic, ..Check::new(CheckKind::Command) };
        document.pools[0] =
            Pool { checks: vec![check], ..pool("web", &[rs(9, 1), rs(10, weight)]) };
        document.pools[0].sorry = Some(Sorry { quorum: 2, ..Sorry::new("spare") });
        document.pools.push(pool("spare", &[rs(20, 1)]));
        document
    };
    let rate = |weight| {
        let (pool, real_server) = ("web".to_owned(), rs(10, 1).socket_addr());
        Command::Ratings(vec![DynamicWeight { pool, real_server, weight }])
    };
    let mut fleet = Fleet3::new(document(true, 2));
    let sorry = vec![(9, 0), (10, 0), (20, 1)];
    for (weight, table) in
        [(Some(0), sorry.clone()), (None, vec![(9, 1), (10, 2)]), (Some(7), vec![(9, 1), (10, 7)])]
    {
        fleet.run(rate(weight));
        assert_eq!(fleet.table()[0].1, table, "{weight:?}");
        let again = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(place(&again, LVS_1, false), place(&fleet.state, LVS_1, false), "{weight:?}");
    }
    fleet.apply(document(true, 0));
    assert_eq!(fleet.table()[0].1, sorry, "the document takes it out");
    fleet.apply(document(false, 2));
    assert_eq!(fleet.table()[0].1, [(9, 1), (10, 2)], "its removed context weight");
    fleet.run(rate(Some(7)));
    assert_eq!(fleet.table()[0].1, [(9, 1), (10, 2)], "a late one counts nothing");
}
