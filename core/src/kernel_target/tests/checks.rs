//! Tests for real servers that fail their health checks or recover.

use super::*;

#[test]
fn min_healthy_keeps_unhealthy_real_servers_only_if_their_node_is_ready() {
    #[rustfmt::skip]
    let cases = [
        // Columns: case, min_healthy, not ready, failed, expected in the table.
        ("none asked for",                  0,  &[][..],    &[3, 9, 10][..], &[][..]),
        ("one stays, in the pool's order",  1,  &[],        &[3, 9, 10],    &[3]),
        ("enough are well",                 1,  &[],        &[3, 9],        &[10]),
        ("one is missing",                  2,  &[],        &[3, 9],        &[3, 10]),
        ("more than there are",             9,  &[],        &[3, 9, 10],    &[3, 9, 10]),
        ("not ready stays out",             9,  &[3],       &[9, 10],       &[9, 10]),
        ("not ready and failed as well",    9,  &[3],       &[3, 9, 10],    &[9, 10]),
    ];
    for (case, min_healthy, not_ready, failed, expected) in cases {
        let mut document = reference_document();
        document.pools[0] = Pool {
            min_healthy,
            ..pool("web", &[real_server_at(3, 1), real_server_at(9, 1), real_server_at(10, 1)])
        };
        let mut fleet = TestFleet::new(document);
        fleet.report_readiness(
            WEB_1,
            not_ready.contains(&3).then_some("VIP 192.168.3.100 not on lo"),
        );
        for &last_octet in failed {
            fleet.report_health(last_octet, Some("refused"));
        }
        let in_table: Vec<u8> =
            fleet.table()[0].1.iter().map(|&(last_octet, _)| last_octet).collect();
        assert_eq!(in_table, expected, "{case}");
    }

    let mut drained = reference_document();
    drained.pools[0] =
        Pool { min_healthy: 1, ..pool("web", &[real_server_at(9, 0), real_server_at(10, 1)]) };
    let mut fleet = TestFleet::new(drained);
    fleet.report_health(10, Some("refused"));
    assert_eq!(fleet.table(), [(100, vec![(9, 0), (10, 1)])], "a drained one keeps nothing alive");
    assert_eq!(
        fleet.status_lines()[1],
        "web 192.168.3.10:80 unmanaged true kept by min_healthy 1: health check failed: refused"
    );
}

#[test]
fn drain_on_failure_keeps_unhealthy_real_servers_with_weight_zero() {
    #[rustfmt::skip]
    let cases = [
        // Columns: case, min_healthy, failed, expected table.
        ("all are well",                     0,  &[][..],        &[(9, 2), (10, 2), (11, 2)][..]),
        ("one fails",                        0,  &[10],          &[(9, 2), (10, 0), (11, 2)]),
        ("all fail",                         0,  &[9, 10, 11],   &[(9, 0), (10, 0), (11, 0)]),
        ("one is kept, in the pool's order", 1,  &[9, 10, 11],   &[(9, 2), (10, 0), (11, 0)]),
        ("enough are well",                  1,  &[9, 10],       &[(9, 0), (10, 0), (11, 2)]),
    ];
    let document = |min_healthy, scheduler| {
        let mut document = reference_document();
        let pool =
            pool("web", &[real_server_at(9, 2), real_server_at(10, 2), real_server_at(11, 2)]);
        document.pools[0] = Pool { min_healthy, on_failure: OnFailure::Drain, ..pool };
        document.services[0].scheduler = scheduler;
        document
    };
    for (case, min_healthy, failed, expected) in cases {
        let mut fleet = TestFleet::new(document(min_healthy, Scheduler::Wlc));
        failed.iter().for_each(|&last_octet| fleet.report_health(last_octet, Some("refused")));
        assert_eq!(fleet.table()[0].1, expected, "{case}");
        let ready = expected.iter().filter(|(_, weight)| *weight > 0).count();
        assert_eq!(explain(&fleet.state)[0].ready(), ready, "{case}");
    }
    let flags_and_count = |scheduler| {
        let mut fleet = TestFleet::new(document(0, scheduler));
        fleet.report_health(9, Some("refused"));
        let service = plan_node(&fleet.state, LVS_1, false).table.into_values().next().unwrap();
        (service.spec.flags, service.destinations.len())
    };
    // Clients must move to another real server immediately, however the scheduler treats weight 0.
    assert_ne!(flags_and_count(Scheduler::Sh).0 & SchedulerFlag::ShFallback.bit(), 0);
    assert_ne!(flags_and_count(Scheduler::Mh).0 & SchedulerFlag::MhFallback.bit(), 0);
    assert_eq!(flags_and_count(Scheduler::Dh).1, 2, "it would refuse them");
}

#[test]
fn slow_start_scales_weights_but_does_not_affect_quorum() {
    let mut document = reference_document();
    let slow_start_duration = Some(Duration::from_secs(30));
    document.pools[0] = Pool {
        slow_start: slow_start_duration,
        ..pool("web", &[real_server_at(9, 1), real_server_at(10, 2)])
    };
    document.pools[0].sorry = Some(Sorry { quorum: 3, ..Sorry::new("spare") });
    document.pools.push(pool("spare", &[real_server_at(20, 1)]));
    let mut fleet = TestFleet::new(document);
    assert_eq!(fleet.table()[0].1, [(9, 10), (10, 20)], "tenths must be possible");
    fleet.report_health(10, Some("refused"));
    assert_eq!(fleet.table()[0].1, [(9, 0), (20, 1)]);
    fleet.report_health(10, None);
    assert_eq!(fleet.table()[0].1, [(9, 10), (10, 2)]);
    assert_eq!(
        fleet.status_lines()[1],
        "web 192.168.3.10:80 unmanaged true slow start: 1/10 of its weight"
    );
    let set_share = |tenths| {
        let (pool, real_server) = ("web".to_owned(), real_server_at(10, 1).socket_addr());
        Command::SlowStart(vec![SlowStartStep { pool, real_server, tenths }])
    };
    for (tenths, weight) in [(4, 8), (3, 8), (10, 20), (5, 20)] {
        fleet.run_command(set_share(tenths));
        assert_eq!(fleet.table()[0].1, [(9, 10), (10, weight)], "{tenths}");
        let restored = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(
            plan_node(&restored, LVS_1, false),
            plan_node(&fleet.state, LVS_1, false),
            "{tenths}"
        );
    }
}

#[test]
fn restored_real_server_slow_starts_only_if_it_had_no_traffic() {
    let mut document = reference_document();
    let slow_start_duration = Some(Duration::from_secs(30));
    // Slow start also applies to a pool without health checks.
    document.pools[0] = Pool {
        slow_start: slow_start_duration,
        ..Pool::new("web", vec![real_server_at(9, 1), real_server_at(10, 2)])
    };
    document.services.push(Service::new("mail", "web", 25, "web"));
    let weight = |fleet: &TestFleet, service: &str| {
        let tables = desired_service_table(&fleet.state, service, LVS_1, false);
        tables
            .values()
            .next()
            .unwrap()
            .destinations
            .get(&real_server_at(10, 2).socket_addr())
            .map(|it| it.weight)
    };
    type Step = fn(&mut TestFleet);
    #[rustfmt::skip]
    let cases: [(&str, Step, Step, Option<u32>, u32); 8] = [
        // Columns: case, action that excludes the real server, action that restores it, weight in between, final
        // weight.
        ("a drain",          |it| it.drain(10),                                |it| it.undrain(10),                               Some(0),  2),
        ("held down",        |it| it.set_override(10, Some(Verdict::Down)),    |it| it.set_override(10, None),                    None,     2),
        ("its time is over", |it| it.set_override(10, Some(Verdict::Down)),    |it| it.run_command(Command::EndOverrides { unix_ms: 7_200_000 }), None,     2),
        ("no weight",        |it| it.set_override(10, Some(Verdict::Weight(0))), |it| it.set_override(10, Some(Verdict::Weight(3))), Some(0),  3),
        ("less weight",      |it| it.set_override(10, Some(Verdict::Weight(1))), |it| it.set_override(10, None),                    Some(10), 20),
        ("for one service",  |it| it.drain_for_service(10, "web"),             |it| it.undrain_for_service(10, "web"),            Some(0),  20),
        ("still drained",    |it| { it.drain(10); it.drain_for_service(10, "web") }, |it| it.undrain_for_service(10, "web"),            Some(0),  0),
        ("for each service", |it| { it.drain_for_service(10, "web"); it.drain_for_service(10, "mail") }, |it| it.undrain(10),                               Some(0),  2),
    ];
    for (case, exclude, restore, weight_between, final_weight) in cases {
        let mut fleet = TestFleet::new(document.clone());
        exclude(&mut fleet);
        assert_eq!(weight(&fleet, "web"), weight_between, "{case}");
        restore(&mut fleet);
        assert_eq!(weight(&fleet, "web"), Some(final_weight), "{case}");
        let restored = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(restored, fleet.state, "{case}");
    }
}

#[test]
fn forced_up_real_server_does_not_repeat_slow_start_on_recovery() {
    let mut document = reference_document();
    document.pools[0].slow_start = Some(Duration::from_secs(30));
    let mut fleet = TestFleet::with_ready_nodes(document);
    fleet.report_health(3, Some("refused"));
    fleet.set_override(3, Some(Verdict::Up));
    assert_eq!(fleet.table()[0].1, [(3, 3), (102, 30)]);
    let (pool, real_server) = ("web".to_owned(), real_server_at(3, 3).socket_addr());
    fleet.run_command(Command::SlowStart(vec![SlowStartStep {
        pool,
        real_server,
        tenths: FULL_WEIGHT_TENTHS,
    }]));
    assert_eq!(fleet.table()[0].1, [(3, 30), (102, 30)]);
    fleet.report_health(3, None);
    assert_eq!(fleet.table()[0].1, [(3, 30), (102, 30)]);
}

#[test]
fn per_service_drain_spares_other_services_and_ends_when_service_is_deleted() {
    let mut document = reference_document();
    let protocol = Protocol::Udp;
    document.services.push(Service {
        listen: Listen::Port { protocol, port: 80 },
        ..Service::new("mail", "web", 80, "web")
    });
    let mut fleet = TestFleet::with_ready_nodes(document);
    fleet.drain_for_service(3, "web");
    weight_explanations::assert_explanations_match_plan(&fleet.state, false);
    let drain_reasons = |fleet: &TestFleet| {
        let views = explain(&fleet.state);
        views.into_iter().map(|view| view.real_servers[0].reason.clone()).collect::<Vec<_>>()
    };
    let reason = Some("drained by operator/ann: new kernel".to_owned());
    assert_eq!(drain_reasons(&fleet), [reason, None]);
    let links =
        explain_weights(&fleet.state, "web").unwrap().remove(0).real_servers.remove(0).links;
    assert_eq!(
        format!("{}; {}", links[1].what, links[1].remedy),
        "drained only for service web by operator/ann at 1970-01-01T00:00:00Z: new kernel; undrain it with `lvsctl undrain 192.168.3.3 --service web`"
    );
    let mut document = Document::clone(fleet.state.document());
    let web = document.services.remove(0);
    fleet.apply_document(document.clone());
    document.services.push(web);
    fleet.apply_document(document);
    assert_eq!(drain_reasons(&fleet), [None, None], "the service is another one");
}

#[test]
fn real_server_availability_ignores_weight() {
    #[rustfmt::skip]
    let cases: [(&str, FleetAction, bool); 6] = [
        ("well",                    |_| {},                                                     true),
        ("drained",                 |it| it.drain(3),                                     true),
        ("its check fails",         |it| it.report_health(3, Some("refused")),                          false),
        ("its machine is not ready", |it| it.report_readiness(WEB_1, Some("no lo")),                     false),
        ("held down",               |it| it.set_override(3, Some(Verdict::Down)),                   false),
        ("held up",                 |it| { it.report_health(3, Some("refused")); it.set_override(3, Some(Verdict::Up)) }, true),
    ];
    for (case, action, expected) in cases {
        let mut document = reference_document();
        document.pools[0].on_failure = OnFailure::Drain;
        let mut fleet = TestFleet::with_ready_nodes(document);
        action(&mut fleet);
        let up: Vec<bool> = real_server_availability(&fleet.state)
            .iter()
            .map(|availability| availability.up)
            .collect();
        assert_eq!(up, [expected, true], "{case}");
    }
}

#[test]
fn pool_below_quorum_keeps_serving_when_it_has_no_sorry_pool() {
    let mut document = reference_document();
    document.pools[0] = pool("web", &[real_server_at(9, 1), real_server_at(10, 2)]);
    document.pools[0].sorry = Some(Sorry { pool: None, quorum: 2, hysteresis: 0 });
    let mut fleet = TestFleet::new(document);
    let shortage_and_quorum = |fleet: &TestFleet| {
        let quorum = quorums(&fleet.state).iter().map(|quorum| quorum.up).collect::<Vec<_>>();
        (explain(&fleet.state)[0].shortage.clone(), quorum)
    };
    assert_eq!(shortage_and_quorum(&fleet), (None, vec![true]));
    fleet.report_health(10, Some("refused"));
    let shortage = "pool web has an available weight of 1, but its quorum needs 2".to_owned();
    assert_eq!(shortage_and_quorum(&fleet), (Some(shortage), vec![false]));
    assert_eq!(fleet.table()[0].1, [(9, 1)], "it serves with whatever is up");
}

#[test]
fn dynamic_weight_applies_only_while_pool_has_dynamic_check() {
    let document = |dynamic: bool, weight: u32| {
        let mut document = reference_document();
        let check =
            Check { command: Some("load".into()), dynamic, ..Check::new(CheckKind::Command) };
        document.pools[0] = Pool {
            checks: vec![check],
            ..pool("web", &[real_server_at(9, 1), real_server_at(10, weight)])
        };
        document.pools[0].sorry = Some(Sorry { quorum: 2, ..Sorry::new("spare") });
        document.pools.push(pool("spare", &[real_server_at(20, 1)]));
        document
    };
    let set_dynamic_weight = |weight| {
        let (pool, real_server) = ("web".to_owned(), real_server_at(10, 1).socket_addr());
        Command::DynamicWeights(vec![DynamicWeight { pool, real_server, weight }])
    };
    let mut fleet = TestFleet::new(document(true, 2));
    let sorry_table = vec![(9, 0), (10, 0), (20, 1)];
    for (weight, table) in [
        (Some(0), sorry_table.clone()),
        (None, vec![(9, 1), (10, 2)]),
        (Some(7), vec![(9, 1), (10, 7)]),
    ] {
        fleet.run_command(set_dynamic_weight(weight));
        assert_eq!(fleet.table()[0].1, table, "{weight:?}");
        let restored = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(
            plan_node(&restored, LVS_1, false),
            plan_node(&fleet.state, LVS_1, false),
            "{weight:?}"
        );
    }
    fleet.apply_document(document(true, 0));
    assert_eq!(
        fleet.table()[0].1,
        sorry_table,
        "a listed weight of 0 overrides the dynamic weight"
    );
    fleet.apply_document(document(false, 2));
    assert_eq!(
        fleet.table()[0].1,
        [(9, 1), (10, 2)],
        "listed weights apply once dynamic weights are off"
    );
    fleet.run_command(set_dynamic_weight(Some(7)));
    assert_eq!(fleet.table()[0].1, [(9, 1), (10, 2)], "a late dynamic weight is ignored");
}
