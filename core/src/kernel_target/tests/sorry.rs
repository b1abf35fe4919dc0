//! Tests for sorry pool selection as health, drains and membership change.

use super::*;

/// Builds a document with three pools in fallback order: `web` (.9, .10 and .11 with weights 1, 2 and 1), `spare` (.20,
/// .21) and `last` (.30).
fn document_with_sorry_pools(quorum: u32, hysteresis: u32) -> Document {
    let mut document = reference_document();
    let sorry = Sorry { quorum, hysteresis, ..Sorry::new("spare") };
    document.pools = vec![
        Pool {
            sorry: Some(sorry),
            ..pool("web", &[real_server_at(9, 1), real_server_at(10, 2), real_server_at(11, 1)])
        },
        Pool {
            sorry: Some(Sorry::new("last")),
            ..pool("spare", &[real_server_at(20, 1), real_server_at(21, 1)])
        },
        pool("last", &[real_server_at(30, 1)]),
    ];
    document
}

impl TestFleet {
    /// Marks the given real servers unhealthy and all others healthy, in every pool.
    fn set_unhealthy(&mut self, last_octets: &[u8]) {
        let document = std::sync::Arc::clone(self.state.document());
        let mut changes = Vec::new();
        for pool in &document.pools {
            changes.extend(self.state.real_servers(pool).iter().map(|real| {
                HealthChange {
                    pool: pool.name.clone(),
                    real_server: real.socket_addr(),
                    fault: last_octets
                        .iter()
                        .any(|last| real.address == ip(*last))
                        .then(|| "refused".into()),
                }
            }));
        }
        self.run_command(Command::Health(changes));
    }

    fn destination_weights(&self) -> Vec<(u8, u32)> {
        self.table().remove(0).1
    }
}

#[test]
fn active_pool_is_first_with_quorum_or_else_first_with_a_healthy_server() {
    const ALL: &[u8] = &[9, 10, 11, 20, 21, 30];
    #[rustfmt::skip]
    let cases = [
        // Columns: case, quorum, unhealthy real servers, expected table.
        ("all are up",                          1, &[][..],                    &[(9, 1), (10, 2), (11, 1)][..]),
        ("one is enough",                       1, &[9, 10],                   &[(11, 1)]),
        ("none is up",                          1, &[9, 10, 11],               &[(20, 1), (21, 1)]),
        ("nor in the next pool",                1, &[9, 10, 11, 20, 21],       &[(30, 1)]),
        ("nor anywhere",                        1, ALL,                        &[]),
        ("weights count, not heads",            3, &[9],                       &[(10, 2), (11, 1)]),
        ("what is up keeps its connections",    3, &[10],                      &[(9, 0), (11, 0), (20, 1), (21, 1)]),
        ("some are better than none",           3, &[10, 20, 21, 30],          &[(9, 1), (11, 1)]),
        ("the third before some of the first",  3, &[10, 20, 21],              &[(9, 0), (11, 0), (30, 1)]),
    ];
    for (case, quorum, down, expected) in cases {
        let mut fleet = TestFleet::new(document_with_sorry_pools(quorum, 0));
        fleet.set_unhealthy(down);
        assert_eq!(fleet.destination_weights(), expected, "{case}");
        fleet.set_unhealthy(&[]);
        assert_eq!(fleet.destination_weights(), [(9, 1), (10, 2), (11, 1)], "{case}: back again");
    }
}

#[test]
fn healthy_sorry_pool_takes_precedence_over_min_healthy() {
    let mut document = document_with_sorry_pools(1, 0);
    document.pools[0].min_healthy = 2;
    document.pools[1].min_healthy = 1;
    let mut fleet = TestFleet::new(document);
    #[rustfmt::skip]
    let cases = [
        ("as without a sorry pool", &[9, 10][..],                  &[(9, 1), (11, 1)][..]),
        ("what is up comes first",  &[9, 10, 11],                  &[(20, 1), (21, 1)]),
        ("in every pool",           &[9, 10, 11, 20, 21],          &[(30, 1)]),
        ("then the first pool's",   &[9, 10, 11, 20, 21, 30],      &[(9, 1), (10, 2)]),
    ];
    for (case, down, expected) in cases {
        fleet.set_unhealthy(down);
        assert_eq!(fleet.destination_weights(), expected, "{case}");
    }
    assert_eq!(
        fleet.status_lines()[0],
        "web 192.168.3.9:80 unmanaged true kept by min_healthy 2: health check failed: refused"
    );
}

#[test]
fn drained_pool_keeps_connections_while_sorry_pool_serves() {
    let mut fleet = TestFleet::new(document_with_sorry_pools(1, 0));
    for last in [9, 10, 11] {
        fleet.drain(last);
    }
    assert_eq!(fleet.destination_weights(), [(9, 0), (10, 0), (11, 0), (20, 1), (21, 1)]);
    let view = &explain(&fleet.state)[0];
    assert_eq!((view.ready(), view.active_sorry_pool().unwrap().pool.as_str()), (0, "spare"));
    fleet.undrain(10);
    assert_eq!(fleet.destination_weights(), [(9, 0), (10, 2), (11, 0)]);
}

#[test]
fn switch_to_and_from_sorry_pool_respects_quorum_hysteresis() {
    let mut fleet = TestFleet::new(document_with_sorry_pools(2, 1));
    let spare: &[(u8, u32)] = &[(20, 1), (21, 1)];
    #[rustfmt::skip]
    let steps = [
        // Columns: case, unhealthy real servers, whether the primary pool serves.
        ("1 is 2 - 1",                          &[10, 11][..],   true),
        ("0 is nothing",                        &[9, 10, 11],    false),
        ("2 is below 2 + 1",                    &[9, 11],        false),
        ("3 is enough",                         &[9],            true),
        ("2 is enough to stay",                 &[9, 11],        true),
    ];
    for (case, down, primary_serves) in steps {
        fleet.set_unhealthy(down);
        let table = fleet.destination_weights();
        assert_eq!(table.ends_with(spare), !primary_serves, "{case}: {table:?}");
        let restored = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(
            plan_node(&restored, LVS_1, false),
            plan_node(&fleet.state, LVS_1, false),
            "{case}"
        );
    }
    let mut parts = fleet.state.parts();
    parts.pools_below_quorum.push("web".into());
    assert!(State::from_parts(parts.clone()).is_ok(), "2 of 3 may be either");
    parts.pools_below_quorum.push("last".into());
    let below_quorum = State::from_parts(parts).unwrap().parts().pools_below_quorum;
    assert_eq!(below_quorum, ["web"], "`last` has no hysteresis");
}

/// As in keepalived's manual, one real server can serve a fallback page when the others are down.
#[test]
fn real_server_can_also_be_the_sorry_server() {
    let mut document = document_with_sorry_pools(2, 0);
    document.pools = vec![
        Pool {
            sorry: document.pools[0].sorry.clone(),
            ..pool("web", &[real_server_at(9, 1), real_server_at(10, 1)])
        },
        Pool::new("spare", vec![real_server_at(9, 5)]),
    ];
    let mut fleet = TestFleet::new(document);
    assert_eq!(fleet.destination_weights(), [(9, 1), (10, 1)]);
    fleet.set_unhealthy(&[10]);
    assert_eq!(fleet.destination_weights(), [(9, 5)], "up in both pools");
    fleet.set_unhealthy(&[9, 10]);
    assert_eq!(fleet.destination_weights(), [(9, 5)], "nobody probes the sorry server");
}

#[test]
fn sorry_server_node_is_configured_before_its_pool_is_active() {
    let mut document = reference_document();
    document.pools = vec![
        Pool { sorry: Some(Sorry::new("spare")), ..pool("web", &[real_server_at(9, 1)]) },
        pool("spare", &[real_server_at(3, 1)]),
    ];
    let mut fleet = TestFleet::new(document);
    let config = plan_node(&fleet.state, WEB_1, false).real_server;
    assert_eq!(config.addresses, [ip(100)].into(), "the VIP is on its `lo`");
    fleet.set_unhealthy(&[9]);
    assert_eq!(fleet.destination_weights(), [], "web-1 has not confirmed");
    fleet.report_readiness(WEB_1, None);
    assert_eq!(fleet.destination_weights(), [(3, 1)]);
}

#[test]
fn hash_schedulers_refuse_no_clients_while_sorry_pool_serves() {
    #[rustfmt::skip]
    let cases = [
        (Scheduler::Wlc, 0,                                &[(9, 0), (11, 0), (20, 1), (21, 1)][..]),
        (Scheduler::Sh,  SchedulerFlag::ShFallback.bit(),  &[(9, 0), (11, 0), (20, 1), (21, 1)]),
        (Scheduler::Mh,  SchedulerFlag::MhFallback.bit(),  &[(9, 0), (11, 0), (20, 1), (21, 1)]),
        (Scheduler::Dh,  0,                                &[(20, 1), (21, 1)]),
    ];
    for (scheduler, flag, expected) in cases {
        let mut document = document_with_sorry_pools(3, 0);
        document.services[0].scheduler = scheduler;
        let mut fleet = TestFleet::new(document);
        let flags = |fleet: &TestFleet| {
            let service = plan_node(&fleet.state, LVS_1, false).table.into_values().next();
            service.unwrap().spec.flags & !ServiceSpec::PERSISTENT
        };
        assert_eq!(flags(&fleet), 0, "{scheduler:?}: as the document has it");
        fleet.set_unhealthy(&[10]);
        assert_eq!(
            (flags(&fleet), &*fleet.destination_weights()),
            (flag, expected),
            "{scheduler:?}"
        );
    }
}

#[test]
fn status_reports_active_sorry_pool_and_reason() {
    let mut fleet = TestFleet::new(document_with_sorry_pools(3, 0));
    let sorry_pool_lines = |fleet: &TestFleet| -> Vec<String> {
        let view = explain(&fleet.state).remove(0);
        let pools = view.sorry.iter().map(|sorry| {
            let real_servers = sorry.real_servers.iter().map(|real| {
                let reason = real.reason.as_deref().unwrap_or("-");
                format!("{} {} {reason}", real.address.ip(), real.serving)
            });
            let active_reason = sorry.because.as_deref().unwrap_or("-");
            format!(
                "{}: {active_reason}: {}",
                sorry.pool,
                real_servers.collect::<Vec<_>>().join(", ")
            )
        });
        pools.collect()
    };
    fleet.set_unhealthy(&[21]);
    assert_eq!(
        sorry_pool_lines(&fleet),
        [
            "spare: -: 192.168.3.20 false -, 192.168.3.21 false health check failed: refused",
            "last: -: 192.168.3.30 false -",
        ]
    );
    fleet.set_unhealthy(&[10, 21]);
    assert_eq!(
        sorry_pool_lines(&fleet),
        [
            "spare: pool web has an available weight of 2, but its quorum needs 3: 192.168.3.20 true -, 192.168.3.21 false health check failed: refused",
            "last: -: 192.168.3.30 false -",
        ]
    );
    assert_eq!(
        fleet.status_lines(),
        [
            "web 192.168.3.9:80 unmanaged true no new connections: pool web has an available weight of 2, but its quorum needs 3",
            "web 192.168.3.10:80 unmanaged false health check failed: refused",
            "web 192.168.3.11:80 unmanaged true no new connections: pool web has an available weight of 2, but its quorum needs 3",
        ]
    );
}
