use super::*;

fn real_server(last_octet: u8, weight: u32) -> RealServer {
    RealServer::new([192, 0, 2, last_octet].into(), 80, weight)
}

fn server_address(last_octet: u8) -> SocketAddr {
    real_server(last_octet, 1).socket_addr()
}

/// Simulates a pool for which every proposal is committed. Times are in seconds.
struct TestPool {
    safeguards: Safeguards,
    last_discovered: Option<Discovered>,
    servers_in_use: BTreeSet<SocketAddr>,
    can_listed_serve: bool,
}

impl TestPool {
    fn new(guard: Guard, first: &[u8]) -> Self {
        let mut pool = Self {
            safeguards: Safeguards::new(guard),
            last_discovered: None,
            servers_in_use: BTreeSet::new(),
            can_listed_serve: true,
        };
        pool.discover(0, first);
        pool
    }

    /// Applies a discovery result. Returns the weights as `last_octet:weight`, and the full outcome.
    fn apply_result(
        &mut self,
        second: u64,
        result: Result<Vec<RealServer>, String>,
    ) -> (String, SafeguardedResult) {
        let now = Mono(0).after(Duration::from_secs(second));
        let (last, in_use) = (self.last_discovered.as_ref(), Some(&self.servers_in_use));
        let still_needed = |_: &[RealServer], retiring: &[RealServer]| {
            retiring
                .iter()
                .filter(|_| !self.can_listed_serve)
                .map(RealServer::socket_addr)
                .collect()
        };
        let outcome = self.safeguards.evaluate("web", result, last, in_use, still_needed, now);
        self.last_discovered = Some(outcome.discovered.clone());
        let weights = outcome.discovered.real_servers.iter().map(|server| {
            let address = server.address.to_string();
            format!("{}:{}", address.rsplit('.').next().unwrap_or_default(), server.weight)
        });
        (weights.collect::<Vec<_>>().join(" "), outcome)
    }

    fn discover(&mut self, second: u64, last_octets: &[u8]) -> String {
        self.apply_result(
            second,
            Ok(last_octets.iter().map(|&last| real_server(last, 1)).collect()),
        )
        .0
    }
}

#[test]
fn result_with_less_than_half_of_pool_applies_only_after_delay() {
    let mut pool = TestPool::new(Guard::default(), &[1, 2, 3, 4, 5]);
    assert_eq!(pool.discover(10, &[1, 2]), "1:1 2:1 3:1 4:1 5:1");
    let status = pool.last_discovered.clone().unwrap().status;
    let reason =
        "the source returned only 2 of 5 real servers; this is accepted if it persists for 30s";
    assert_eq!(status, SourceStatus::Stale(reason.into()));
    assert_eq!(
        pool.discover(30, &[1, 2, 3]),
        "1:1 2:1 3:1 4:0 5:0",
        "more than half counts at once"
    );
    assert_eq!(pool.discover(33, &[1, 2, 3]), "1:1 2:1 3:1");
    assert_eq!(pool.discover(40, &[9]), "1:1 2:1 3:1 9:1", "only removals wait, and anew");
    let (weights, outcome) = pool.apply_result(69, Ok(vec![real_server(9, 1)]));
    assert_eq!((weights.as_str(), outcome.again), ("1:1 2:1 3:1 9:1", Some(Mono(70_000_000_000))));
    assert_eq!(pool.discover(70, &[9]), "1:0 2:0 3:0 9:1");
    assert_eq!(pool.last_discovered.unwrap().status, SourceStatus::Synced);

    let guard = Guard { hold_back: Duration::ZERO, ..Guard::default() };
    assert_eq!(
        TestPool::new(guard, &[1, 2, 3]).discover(1, &[1]),
        "1:1 2:0 3:0",
        "if the document says so"
    );
}

#[test]
fn result_names_the_unlisted_real_servers_also_under_a_new_leader() {
    let unlisted = |pool: &TestPool| pool.last_discovered.clone().unwrap().unlisted;
    let third = BTreeSet::from([server_address(3)]);
    let mut pool = TestPool::new(Guard::default(), &[1, 2, 3]);
    pool.servers_in_use = third.clone();
    pool.apply_result(1, Ok(vec![real_server(1, 1), real_server(2, 0)]));
    assert_eq!(unlisted(&pool), third, "the second is listed with weight 0");

    pool.safeguards = Safeguards::new(Guard::default());
    pool.apply_result(2, Err("timed out".into()));
    assert_eq!(unlisted(&pool), third);
    pool.discover(3, &[1, 2]);
    assert_eq!(unlisted(&pool), third);
    pool.discover(4, &[1, 2, 3]);
    assert_eq!(unlisted(&pool), BTreeSet::new());
}

#[test]
fn real_server_is_inherited_until_the_source_lists_it_or_it_leaves() {
    let inherited = |pool: &TestPool| pool.last_discovered.clone().unwrap().inherited;
    let both = BTreeSet::from([1, 2].map(server_address));
    let mut pool = TestPool::new(Guard::default(), &[1, 2]);
    pool.last_discovered.as_mut().unwrap().inherited = both.clone();
    pool.apply_result(1, Err("timed out".into()));
    pool.discover(2, &[]);
    assert_eq!(inherited(&pool), both);

    pool.can_listed_serve = false;
    assert_eq!(pool.discover(3, &[2, 3]), "1:1 2:1 3:1");
    assert_eq!(inherited(&pool), [server_address(1)].into());
    pool.can_listed_serve = true;
    pool.discover(4, &[2, 3]);
    assert_eq!(pool.discover(10, &[2, 3]), "2:1 3:1");
    assert_eq!(inherited(&pool), BTreeSet::new());
}

#[test]
fn unlisted_real_server_drains_until_idle_or_timeout() {
    let mut pool = TestPool::new(Guard::default(), &[1, 2, 3]);
    pool.servers_in_use = BTreeSet::from([server_address(1), server_address(3)]);
    assert_eq!(pool.discover(10, &[1]), "1:1 2:1 3:1", "held back");
    assert_eq!(pool.discover(11, &[1, 2]), "1:1 2:1 3:0");
    assert_eq!(pool.discover(60, &[1, 2]), "1:1 2:1 3:0", "it has connections");
    let (weights, outcome) = pool.apply_result(61, Err("timed out".into()));
    assert_eq!(weights, "1:1 2:1 3:0");
    assert_eq!(outcome.again, Some(Mono(63_000_000_000)), "they are counted again");
    pool.servers_in_use.clear();
    assert_eq!(
        pool.apply_result(63, Err("timed out".into())).0,
        "1:1 2:1",
        "whatever the source does"
    );
    assert!(!pool.safeguards.is_draining());

    pool.servers_in_use.insert(server_address(2));
    assert_eq!(pool.discover(100, &[1]), "1:1 2:0");
    assert_eq!(pool.discover(101, &[1, 2]), "1:1 2:1", "it is back");
    assert_eq!(pool.discover(102, &[1]), "1:1 2:0");
    assert_eq!(pool.discover(401, &[1]), "1:1 2:0");
    assert_eq!(pool.discover(402, &[1]), "1:1", "its time is over");

    let guard = Guard { drain: Duration::ZERO, ..Guard::default() };
    assert_eq!(TestPool::new(guard, &[1, 2]).discover(1, &[1]), "1:1", "if the document says so");
}

#[test]
fn long_source_outage_keeps_all_real_servers() {
    let mut pool = TestPool::new(Guard::default(), &[1, 2, 3]);
    for second in (10..4 * 3600).step_by(5) {
        let result = if second % 2 == 0 { Ok(vec![]) } else { Err("timed out".into()) };
        assert_eq!(pool.apply_result(second, result).0, "1:1 2:1 3:1");
    }
    assert_eq!(pool.discover(4 * 3600, &[1, 2]), "1:1 2:1 3:0");
}

#[test]
fn new_leader_continues_draining() {
    let mut pool = TestPool::new(Guard::default(), &[1, 2, 3]);
    pool.servers_in_use = BTreeSet::from([server_address(3)]);
    assert_eq!(pool.discover(10, &[1, 2]), "1:1 2:1 3:0");
    pool.safeguards = Safeguards::new(Guard::default());
    assert_eq!(
        pool.discover(11, &[1]),
        "1:1 2:0 3:0",
        "it is no half that is missing: 3 was going"
    );
    pool.servers_in_use.clear();
    assert_eq!(pool.discover(13, &[1]), "1:1");
}

#[test]
fn flapping_real_server_gets_weight_zero_until_stable() {
    let mut pool = TestPool::new(Guard::default(), &[1, 2, 3]);
    for second in [10, 20, 30] {
        assert_eq!(pool.discover(second, &[1, 2, 3]), "1:1 2:1 3:1");
        assert_eq!(pool.discover(second + 5, &[1, 2]), "1:1 2:1 3:0");
    }
    let (weights, outcome) =
        pool.apply_result(40, Ok(vec![real_server(1, 1), real_server(2, 1), real_server(3, 1)]));
    assert_eq!((weights.as_str(), outcome.restless), ("1:1 2:1 3:0", vec![server_address(3)]));
    assert!(outcome.again.is_some());
    assert_eq!(pool.discover(69, &[1, 2, 3]), "1:1 2:1 3:0");
    assert_eq!(pool.discover(70, &[1, 2, 3]), "1:1 2:1 3:1");

    let mut pool = TestPool::new(Guard::default(), &[1, 2]);
    for second in 1..9 {
        assert_eq!(pool.discover(2 * second, &[1]), "1:1 2:0");
        assert_eq!(
            pool.discover(2 * second + 1, &[1, 2]),
            "1:1 2:1",
            "half of a pool is never held"
        );
    }
}

#[test]
fn held_back_result_restores_a_draining_server_and_does_not_count_its_own_additions() {
    let mut pool = TestPool::new(Guard::default(), &[1, 2, 3, 4, 5]);
    assert_eq!(pool.discover(1, &[1, 2, 3, 4]), "1:1 2:1 3:1 4:1 5:0");
    assert_eq!(pool.discover(2, &[5]), "1:1 2:1 3:1 4:1 5:1");
    assert_eq!(pool.last_discovered.clone().unwrap().unlisted, BTreeSet::new());
    assert_eq!(pool.discover(3, &[6, 7]), "1:1 2:1 3:1 4:1 5:1 6:1 7:1");
    assert_eq!(pool.discover(4, &[6, 7, 8]), "1:0 2:0 3:0 4:0 5:0 6:1 7:1 8:1");
}

#[test]
fn replaced_servers_keep_their_weights_until_the_new_ones_can_serve() {
    let mut pool = TestPool::new(Guard::default(), &[1, 2]);
    pool.can_listed_serve = false;
    for second in [10, 11] {
        let (weights, outcome) = pool.apply_result(second, Ok(vec![real_server(3, 1)]));
        assert_eq!(
            (weights.as_str(), outcome.discovered.status),
            ("1:1 2:1 3:1", SourceStatus::Synced)
        );
        assert!(outcome.again.is_some() && outcome.discovered.unlisted.is_empty());
    }
    assert!(pool.safeguards.replacement_warning().unwrap().contains("192.0.2.1:80 and 1 more"));
    pool.can_listed_serve = true;
    assert_eq!(pool.discover(12, &[3]), "1:0 2:0 3:1");
    assert_eq!(pool.safeguards.replacement_warning(), None);
}

#[test]
fn wait_for_replacements_ends_after_two_minutes_even_if_the_source_fails() {
    for later in [Ok(vec![real_server(1, 0), real_server(2, 1)]), Err("timed out".to_owned())] {
        let mut pool = TestPool::new(Guard::default(), &[1]);
        pool.can_listed_serve = false;
        assert_eq!(pool.discover(10, &[2]), "1:1 2:1");
        assert_eq!(pool.apply_result(129, later.clone()).0, "1:1 2:1");
        assert_eq!(pool.apply_result(130, later.clone()).0, "1:0 2:1");
        assert_eq!(pool.apply_result(131, later).0, "1:0 2:1");
    }
}

#[test]
fn held_back_result_does_not_restart_the_wait_for_replacements() {
    let mut pool = TestPool::new(Guard::default(), &[1]);
    pool.can_listed_serve = false;
    assert_eq!(pool.discover(10, &[2, 3, 4]), "1:1 2:1 3:1 4:1");
    assert_eq!(pool.discover(120, &[2]), "1:1 2:1 3:1 4:1");
    assert_eq!(pool.discover(130, &[2, 3, 4]), "1:0 2:1 3:1 4:1");
}

#[test]
fn flapping_server_is_no_replacement() {
    let mut pool = TestPool::new(Guard::default(), &[1]);
    for second in [1, 3, 5] {
        pool.discover(second, &[1, 2]);
        pool.discover(second + 1, &[1]);
    }
    let (found, mut weights) = ([2, 3, 4].map(|it| real_server(it, 1)), Vec::new());
    let still_needed = |listed: &[RealServer], _: &[RealServer]| {
        weights.extend(listed.iter().map(|it| it.weight));
        BTreeSet::new()
    };
    let (last, now) = (pool.last_discovered.as_ref(), Mono(7_000_000_000));
    let _outcome = pool.safeguards.evaluate("web", Ok(found.into()), last, None, still_needed, now);
    assert_eq!(weights, [0, 1, 1]);
}
