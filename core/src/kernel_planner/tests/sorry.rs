//! Which pool serves while real servers, drains and nodes come and go.

use super::*;

/// `web` has .9 (weight 1), .10 (weight 2) and .11 (weight 1); `spare`, which stands in for it, .20 and .21, and for that `last` has .30.
fn tiered(quorum: u32, hysteresis: u32) -> Document {
    let mut document = reference();
    let sorry = Sorry { quorum, hysteresis, ..Sorry::new("spare") };
    document.pools = vec![
        Pool { sorry: Some(sorry), ..pool("web", &[rs(9, 1), rs(10, 2), rs(11, 1)]) },
        Pool { sorry: Some(Sorry::new("last")), ..pool("spare", &[rs(20, 1), rs(21, 1)]) },
        pool("last", &[rs(30, 1)]),
    ];
    document
}

impl Fleet3 {
    /// Takes these down, in whatever pool they are, and all others up.
    fn down(&mut self, lasts: &[u8]) {
        let document = std::sync::Arc::clone(self.state.document());
        let mut changes = Vec::new();
        for pool in &document.pools {
            changes.extend(self.state.real_servers(pool).iter().map(|real| HealthChange {
                pool: pool.name.clone(),
                real_server: real.socket_addr(),
                fault: lasts.iter().any(|last| real.address == ip(*last)).then(|| "refused".into()),
            }));
        }
        self.run(Command::Health(changes));
    }

    fn only_service(&self) -> Vec<(u8, u32)> {
        self.table().remove(0).1
    }
}

#[test]
fn the_first_pool_with_its_quorum_serves_and_without_one_whatever_is_up() {
    const ALL: &[u8] = &[9, 10, 11, 20, 21, 30];
    #[rustfmt::skip]
    let cases = [
        // why                                  quorum  down                       the table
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
    for (why, quorum, down, expected) in cases {
        let mut fleet = Fleet3::new(tiered(quorum, 0));
        fleet.down(down);
        assert_eq!(fleet.only_service(), expected, "{why}");
        fleet.down(&[]);
        assert_eq!(fleet.only_service(), [(9, 1), (10, 2), (11, 1)], "{why}: back again");
    }
}

#[test]
fn min_healthy_is_the_last_resort_of_a_pool_that_something_stands_in_for() {
    let mut document = tiered(1, 0);
    document.pools[0].min_healthy = 2;
    document.pools[1].min_healthy = 1;
    let mut fleet = Fleet3::new(document);
    #[rustfmt::skip]
    let cases = [
        ("as without a sorry pool", &[9, 10][..],                  &[(9, 1), (11, 1)][..]),
        ("what is up comes first",  &[9, 10, 11],                  &[(20, 1), (21, 1)]),
        ("in every pool",           &[9, 10, 11, 20, 21],          &[(30, 1)]),
        ("then the first pool's",   &[9, 10, 11, 20, 21, 30],      &[(9, 1), (10, 2)]),
    ];
    for (why, down, expected) in cases {
        fleet.down(down);
        assert_eq!(fleet.only_service(), expected, "{why}");
    }
    assert_eq!(
        fleet.told()[0],
        "web 192.168.3.9:80 unmanaged true kept by min_healthy 2: health check failed: refused"
    );
}

#[test]
fn a_pool_that_is_drained_keeps_its_connections_while_another_stands_in() {
    let mut fleet = Fleet3::new(tiered(1, 0));
    for last in [9, 10, 11] {
        fleet.drain(last, true);
    }
    assert_eq!(fleet.only_service(), [(9, 0), (10, 0), (11, 0), (20, 1), (21, 1)]);
    let view = &explain(&fleet.state)[0];
    assert_eq!((view.ready(), view.stand_in().unwrap().pool.as_str()), (0, "spare"));
    fleet.drain(10, false);
    assert_eq!(fleet.only_service(), [(9, 0), (10, 2), (11, 0)]);
}

#[test]
fn with_a_hysteresis_a_pool_is_given_up_late_and_comes_back_late() {
    let mut fleet = Fleet3::new(tiered(2, 1));
    let spare: &[(u8, u32)] = &[(20, 1), (21, 1)];
    #[rustfmt::skip]
    let steps = [
        // why                                  down             serves itself
        ("1 is 2 - 1",                          &[10, 11][..],   true),
        ("0 is nothing",                        &[9, 10, 11],    false),
        ("2 is below 2 + 1",                    &[9, 11],        false),
        ("3 is enough",                         &[9],            true),
        ("2 is enough to stay",                 &[9, 11],        true),
    ];
    for (why, down, itself) in steps {
        fleet.down(down);
        let table = fleet.only_service();
        assert_eq!(table.ends_with(spare), !itself, "{why}: {table:?}");
        let again = State::from_parts(fleet.state.parts()).unwrap();
        assert_eq!(place(&again, LVS_1, false), place(&fleet.state, LVS_1, false), "{why}");
    }
    let mut parts = fleet.state.parts();
    parts.short.push("web".into());
    assert!(State::from_parts(parts.clone()).is_ok(), "2 of 3 may be either");
    parts.short.push("last".into());
    let short = State::from_parts(parts).unwrap().parts().short;
    assert_eq!(short, ["web"], "`last` has no hysteresis");
}

/// keepalived's manual has it so: one machine shows a page of its own when the others are gone.
#[test]
fn a_real_server_may_be_its_own_sorry_server() {
    let mut document = tiered(2, 0);
    document.pools = vec![
        Pool { sorry: document.pools[0].sorry.clone(), ..pool("web", &[rs(9, 1), rs(10, 1)]) },
        Pool::new("spare", vec![rs(9, 5)]),
    ];
    let mut fleet = Fleet3::new(document);
    assert_eq!(fleet.only_service(), [(9, 1), (10, 1)]);
    fleet.down(&[10]);
    assert_eq!(fleet.only_service(), [(9, 5)], "up in both pools");
    fleet.down(&[9, 10]);
    assert_eq!(fleet.only_service(), [(9, 5)], "nobody probes the sorry server");
}

#[test]
fn a_node_is_ready_before_it_has_to_stand_in() {
    let mut document = reference();
    document.pools = vec![
        Pool { sorry: Some(Sorry::new("spare")), ..pool("web", &[rs(9, 1)]) },
        pool("spare", &[rs(3, 1)]),
    ];
    let mut fleet = Fleet3::new(document);
    let side = place(&fleet.state, WEB_1, false).real_server;
    assert_eq!(side.addresses, [ip(100)].into(), "the VIP is on its `lo`");
    fleet.down(&[9]);
    assert_eq!(fleet.only_service(), [], "web-1 has not confirmed");
    fleet.confirm(WEB_1, None);
    assert_eq!(fleet.only_service(), [(3, 1)]);
}

#[test]
fn a_hash_refuses_nobody_while_another_pool_stands_in() {
    #[rustfmt::skip]
    let cases = [
        (Scheduler::Wlc, 0,                                &[(9, 0), (11, 0), (20, 1), (21, 1)][..]),
        (Scheduler::Sh,  SchedulerFlag::ShFallback.bit(),  &[(9, 0), (11, 0), (20, 1), (21, 1)]),
        (Scheduler::Mh,  SchedulerFlag::MhFallback.bit(),  &[(9, 0), (11, 0), (20, 1), (21, 1)]),
        (Scheduler::Dh,  0,                                &[(20, 1), (21, 1)]),
    ];
    for (scheduler, flag, expected) in cases {
        let mut document = tiered(3, 0);
        document.services[0].scheduler = scheduler;
        let mut fleet = Fleet3::new(document);
        let flags = |fleet: &Fleet3| {
            let service = place(&fleet.state, LVS_1, false).table.into_values().next();
            service.unwrap().spec.flags & !ServiceSpec::PERSISTENT
        };
        assert_eq!(flags(&fleet), 0, "{scheduler:?}: as the document has it");
        fleet.down(&[10]);
        assert_eq!((flags(&fleet), &*fleet.only_service()), (flag, expected), "{scheduler:?}");
    }
}

#[test]
fn a_status_says_which_pool_serves_and_why() {
    let mut fleet = Fleet3::new(tiered(3, 0));
    let told = |fleet: &Fleet3| -> Vec<String> {
        let view = explain(&fleet.state).remove(0);
        let pools = view.sorry.iter().map(|sorry| {
            let real_servers = sorry.real_servers.iter().map(|real| {
                let reason = real.reason.as_deref().unwrap_or("-");
                format!("{} {} {reason}", real.address.ip(), real.serving)
            });
            let because = sorry.because.as_deref().unwrap_or("-");
            format!("{}: {because}: {}", sorry.pool, real_servers.collect::<Vec<_>>().join(", "))
        });
        pools.collect()
    };
    fleet.down(&[21]);
    assert_eq!(
        told(&fleet),
        [
            "spare: -: 192.168.3.20 false -, 192.168.3.21 false health check failed: refused",
            "last: -: 192.168.3.30 false -",
        ]
    );
    fleet.down(&[10, 21]);
    assert_eq!(
        told(&fleet),
        [
            "spare: pool web has an available weight of 2, but its quorum needs 3: 192.168.3.20 true -, 192.168.3.21 false health check failed: refused",
            "last: -: 192.168.3.30 false -",
        ]
    );
    assert_eq!(
        fleet.told(),
        [
            "web 192.168.3.9:80 unmanaged true no new connections: pool web has an available weight of 2, but its quorum needs 3",
            "web 192.168.3.10:80 unmanaged false health check failed: refused",
            "web 192.168.3.11:80 unmanaged true no new connections: pool web has an available weight of 2, but its quorum needs 3",
        ]
    );
}
