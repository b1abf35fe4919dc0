//! A log entry updates only the pools that it names, with the same result as an update of all pools.

use super::*;
use crate::command::Drain;
use crate::model::{NewServers, Sorry};

const POOLS: [&str; 2] = ["web", "api"];

/// Returns a fleet whose pools keep every kind of record about their real servers.
fn two_discovered_pools() -> Fixture {
    let mut document = document(&[]);
    let pool = |name| Pool {
        source: dns_source("web.example"),
        checks: vec![Check { dynamic: true, ..Check::new(CheckKind::Tcp) }],
        new_servers: NewServers::Down,
        slow_start: Some(Duration::from_secs(10)),
        sorry: Some(Sorry { pool: None, quorum: 2, hysteresis: 1 }),
        ..Pool::new(name, Vec::new())
    };
    document.pools = POOLS.map(pool).into();
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level: LEVEL });
    fleet.apply_command(apply_document_command(document, None));
    fleet
}

fn any_command() -> impl Strategy<Value = Command> {
    let servers = prop::collection::btree_map(1..5_u8, 0..3_u32, 0..5);
    (0..8, 0..2_usize, 1..5_u8, any::<bool>(), servers).prop_map(
        |(kind, pool, octet, flag, servers)| {
            let (pool, real_server) = (POOLS[pool].to_owned(), server(octet).socket_addr());
            let change = HealthChange {
                pool: pool.clone(),
                real_server,
                fault: flag.then(|| "refused".into()),
            };
            match kind {
                0..3 => Command::Health(vec![change]),
                3 => Command::Suspect(vec![change]),
                4 => Command::DynamicWeights(vec![DynamicWeight {
                    pool,
                    real_server,
                    weight: flag.then_some(3),
                }]),
                5 => {
                    let drain = Drain {
                        author: "ann".into(),
                        unix_ms: 0,
                        message: String::new(),
                        for_reboot: false,
                        closed: false,
                    };
                    Command::Drain {
                        places: vec![Place::at(real_server)],
                        drain: flag.then_some(drain),
                    }
                }
                _ => Command::Discovered(Discovered {
                    pool,
                    status: SourceStatus::Synced,
                    unhealthy: (flag && servers.contains_key(&octet))
                        .then_some(real_server)
                        .into_iter()
                        .collect(),
                    real_servers: servers
                        .into_iter()
                        .map(|(it, weight)| RealServer { weight, ..server(it) })
                        .collect(),
                    unlisted: [].into(),
                    inherited: [].into(),
                    awaiting_vip: [].into(),
                }),
            }
        },
    )
}

fn pool_members(state: &State) -> Vec<(&str, SocketAddr)> {
    let results = POOLS.into_iter().filter_map(|pool| state.discovered(pool));
    results
        .flat_map(|it| {
            it.real_servers.iter().map(|server| (it.pool.as_str(), server.socket_addr()))
        })
        .collect()
}

proptest! {
    /// Updating all pools after each entry must give the same state.
    #[test]
    fn updating_all_pools_changes_nothing_more(commands in prop::collection::vec(any_command(), 100)) {
        let mut fleet = two_discovered_pools();
        fleet.apply_command(discovery_result(&[1], SourceStatus::Synced));
        fleet.state.removed_addresses.0.insert(server(1).address);
        for command in commands {
            let before = fleet.state.clone();
            fleet.apply_command(command);
            let mut updated = fleet.state.clone();
            updated.prune_health();
            updated.prune_removed_addresses();
            updated.update_pool_quorums(&AffectedPools::All);
            prop_assert_eq!(&updated, &fleet.state);

            let known = pool_members(&before);
            for (pool, address) in pool_members(&updated).into_iter().filter(|it| !known.contains(it)) {
                let was_up = known.iter().any(|it| it.1 == address && before.health_fault(it.0, address).is_none());
                prop_assert_eq!(updated.health_fault(pool, address), (!was_up).then_some(&Unhealthy::Unprobed));
            }
        }
    }
}

#[test]
fn discovery_result_does_not_visit_the_records_of_another_pool() {
    let mut fleet = two_discovered_pools();
    // A visit would correct each of these.
    let absent = ("api".to_owned(), server(9).socket_addr());
    fleet.state.health_faults.insert(absent.clone(), Unhealthy::Unprobed);
    fleet.state.slow_starts.0.insert(absent.clone(), 1);
    assert!(fleet.state.pools_below_quorum.0.remove("api"));

    fleet.apply_command(discovery_result(&[1, 2], SourceStatus::Synced));
    assert!(fleet.state.health_faults.contains_key(&absent));
    assert!(fleet.state.slow_starts.0.contains_key(&absent));
    assert!(!fleet.state.pools_below_quorum.0.contains("api"));
}
