use super::*;

fn rs(last: u8, weight: u32) -> RealServer {
    RealServer::new([192, 0, 2, last].into(), 80, weight)
}

fn at(last: u8) -> SocketAddr {
    rs(last, 1).socket_addr()
}

/// A pool whose log takes everything, and its clock in seconds.
struct Pool {
    intake: Safeguards,
    last: Option<Discovered>,
    in_use: BTreeSet<SocketAddr>,
}

impl Pool {
    fn new(guard: Guard, first: &[u8]) -> Self {
        let mut pool = Self { intake: Safeguards::new(guard), last: None, in_use: BTreeSet::new() };
        pool.says(0, first);
        pool
    }

    /// The weights of all real servers, by the last number of their addresses, after an answer.
    fn hears(
        &mut self,
        second: u64,
        answer: Result<Vec<RealServer>, String>,
    ) -> (String, SafeguardedResult) {
        let now = Mono(0).after(Duration::from_secs(second));
        let (last, in_use) = (self.last.as_ref(), Some(&self.in_use));
        let taken = self.intake.take("web", answer, last, in_use, now);
        self.last = Some(taken.discovered.clone());
        let weights = taken.discovered.real_servers.iter().map(|server| {
            let address = server.address.to_string();
            format!("{}:{}", address.rsplit('.').next().unwrap_or_default(), server.weight)
        });
        (weights.collect::<Vec<_>>().join(" "), taken)
    }

    fn says(&mut self, second: u64, named: &[u8]) -> String {
        self.hears(second, Ok(named.iter().map(|&last| rs(last, 1)).collect())).0
    }
}

#[test]
fn an_answer_with_less_than_half_counts_when_it_has_lasted() {
    let mut pool = Pool::new(Guard::default(), &[1, 2, 3, 4, 5]);
    assert_eq!(pool.says(10, &[1, 2]), "1:1 2:1 3:1 4:1 5:1");
    let status = pool.last.clone().unwrap().status;
    let why =
        "the source returned only 2 of 5 real servers; this is accepted if it persists for 30s";
    assert_eq!(status, SourceStatus::Stale(why.into()));
    assert_eq!(pool.says(30, &[1, 2, 3]), "1:1 2:1 3:1 4:0 5:0", "more than half counts at once");
    assert_eq!(pool.says(33, &[1, 2, 3]), "1:1 2:1 3:1");
    assert_eq!(pool.says(40, &[9]), "1:1 2:1 3:1", "the time begins anew");
    let (weights, taken) = pool.hears(69, Ok(vec![rs(9, 1)]));
    assert_eq!((weights.as_str(), taken.again), ("1:1 2:1 3:1", Some(Mono(70_000_000_000))));
    assert_eq!(pool.says(70, &[9]), "1:0 2:0 3:0 9:1");
    assert_eq!(pool.last.unwrap().status, SourceStatus::Synced);

    let guard = Guard { hold_back: Duration::ZERO, ..Guard::default() };
    assert_eq!(
        Pool::new(guard, &[1, 2, 3]).says(1, &[1]),
        "1:1 2:0 3:0",
        "if the document says so"
    );
}

#[test]
fn what_is_named_no_more_leaves_when_its_connections_have_ended() {
    let mut pool = Pool::new(Guard::default(), &[1, 2, 3]);
    pool.in_use = BTreeSet::from([at(1), at(3)]);
    assert_eq!(pool.says(10, &[1]), "1:1 2:1 3:1", "held back");
    assert_eq!(pool.says(11, &[1, 2]), "1:1 2:1 3:0");
    assert_eq!(pool.says(60, &[1, 2]), "1:1 2:1 3:0", "it has connections");
    let (weights, taken) = pool.hears(61, Err("timed out".into()));
    assert_eq!(weights, "1:1 2:1 3:0");
    assert_eq!(taken.again, Some(Mono(63_000_000_000)), "they are counted again");
    pool.in_use.clear();
    assert_eq!(pool.hears(63, Err("timed out".into())).0, "1:1 2:1", "whatever the source does");
    assert!(!pool.intake.drains());

    pool.in_use.insert(at(2));
    assert_eq!(pool.says(100, &[1]), "1:1 2:0");
    assert_eq!(pool.says(101, &[1, 2]), "1:1 2:1", "it is back");
    assert_eq!(pool.says(102, &[1]), "1:1 2:0");
    assert_eq!(pool.says(401, &[1]), "1:1 2:0");
    assert_eq!(pool.says(402, &[1]), "1:1", "its time is over");

    let guard = Guard { drain: Duration::ZERO, ..Guard::default() };
    assert_eq!(Pool::new(guard, &[1, 2]).says(1, &[1]), "1:1", "if the document says so");
}

#[test]
fn a_source_that_is_gone_for_hours_takes_nothing_along() {
    let mut pool = Pool::new(Guard::default(), &[1, 2, 3]);
    for second in (10..4 * 3600).step_by(5) {
        let answer = if second % 2 == 0 { Ok(vec![]) } else { Err("timed out".into()) };
        assert_eq!(pool.hears(second, answer).0, "1:1 2:1 3:1");
    }
    assert_eq!(pool.says(4 * 3600, &[1, 2]), "1:1 2:1 3:0");
}

#[test]
fn a_new_leader_goes_on_with_what_is_on_its_way_out() {
    let mut pool = Pool::new(Guard::default(), &[1, 2, 3]);
    pool.in_use = BTreeSet::from([at(3)]);
    assert_eq!(pool.says(10, &[1, 2]), "1:1 2:1 3:0");
    pool.intake = Safeguards::new(Guard::default());
    assert_eq!(pool.says(11, &[1]), "1:1 2:0 3:0", "it is no half that is missing: 3 was going");
    pool.in_use.clear();
    assert_eq!(pool.says(13, &[1]), "1:1");
}

#[test]
fn who_comes_and_goes_has_to_stay_first() {
    let mut pool = Pool::new(Guard::default(), &[1, 2, 3]);
    for second in [10, 20, 30] {
        assert_eq!(pool.says(second, &[1, 2, 3]), "1:1 2:1 3:1");
        assert_eq!(pool.says(second + 5, &[1, 2]), "1:1 2:1 3:0");
    }
    let (weights, taken) = pool.hears(40, Ok(vec![rs(1, 1), rs(2, 1), rs(3, 1)]));
    assert_eq!((weights.as_str(), taken.restless), ("1:1 2:1 3:0", vec![at(3)]));
    assert!(taken.again.is_some());
    assert_eq!(pool.says(69, &[1, 2, 3]), "1:1 2:1 3:0");
    assert_eq!(pool.says(70, &[1, 2, 3]), "1:1 2:1 3:1");

    let mut pool = Pool::new(Guard::default(), &[1, 2]);
    for second in 1..9 {
        assert_eq!(pool.says(2 * second, &[1]), "1:1 2:0");
        assert_eq!(pool.says(2 * second + 1, &[1, 2]), "1:1 2:1", "half of a pool is never held");
    }
}
