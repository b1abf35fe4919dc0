use std::time::Duration;

use super::*;
use crate::discovery::merge_discovery_result;

const INTERVAL: Duration = Duration::from_secs(5);
const CACHED: Duration = Duration::from_secs(60);

fn servers(hosts: &[u16]) -> Vec<RealServer> {
    hosts.iter().map(|&port| RealServer::new([192, 0, 2, 1].into(), port, 1)).collect()
}

fn hosts(count: u16) -> Vec<u16> {
    (1..=count).collect()
}

/// A pool that polls a simulated name server.
struct Site {
    recent: RecentAnswers,
    zone: Vec<u16>,
    /// The number of records in an answer.
    room: usize,
    /// If it is not zero, a resolver caches the answers.
    ttl: Duration,
    is_authoritative: bool,
    cache: (Vec<u16>, Mono),
    now: Mono,
    seed: u64,
    queries: usize,
    warning: Option<String>,
}

impl Site {
    fn new(count: u16, room: usize, ttl: Duration) -> Self {
        Self {
            recent: RecentAnswers::default(),
            zone: hosts(count),
            room,
            ttl,
            is_authoritative: false,
            cache: (Vec::new(), Mono(0)),
            now: Mono(0),
            seed: 1,
            queries: 0,
            warning: None,
        }
    }

    fn complete(count: u16, ttl: Duration) -> Self {
        Self::new(count, usize::MAX, ttl)
    }

    fn query(&mut self) -> DnsAnswer {
        self.queries += 1;
        if self.now >= self.cache.1 {
            let mut listed = self.zone.clone();
            listed.sort_by_cached_key(|_| {
                self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                self.seed >> 32
            });
            listed.truncate(self.room);
            self.cache = (listed, self.now.after(self.ttl));
        }
        let (real_servers, ttl) = (servers(&self.cache.0), self.cache.1.since(self.now));
        DnsAnswer { real_servers, ttl, is_authoritative: self.is_authoritative }
    }

    fn poll_with(&mut self, may_be_truncated: bool) -> Vec<u16> {
        self.now = self.now.after(INTERVAL);
        loop {
            let answer = self.query();
            self.recent.record(&answer, self.now);
            if !self.recent.needs_repeat() {
                break;
            }
        }
        let (pool, warning) = self.recent.finish_poll(may_be_truncated);
        self.warning = warning;
        pool.iter().map(|it| it.port).collect()
    }

    fn poll(&mut self) -> Vec<u16> {
        self.poll_with(false)
    }

    /// Polls until the cache has expired, and returns the pool after the first new answer.
    fn poll_fresh(&mut self) -> Vec<u16> {
        while self.now.after(INTERVAL) < self.cache.1 {
            self.poll();
        }
        self.poll()
    }

    fn change_leader(&mut self) {
        let pool = merge_discovery_result("web", Ok(servers(&self.zone)), None);
        self.recent = RecentAnswers::from_pool(&pool);
    }

    #[track_caller]
    fn assert_no_server_is_lost(&mut self, mut pool: Vec<u16>, answers: usize) {
        for answer in 0..answers {
            let next = self.poll_fresh();
            let case = (self.room, self.zone.len(), self.ttl, answer);
            assert!(pool.iter().all(|it| next.binary_search(it).is_ok()), "{case:?}");
            pool = next;
        }
        assert_eq!(pool, self.zone);
    }

    /// Returns the number of new answers until the pool equals the zone.
    fn answers_until_synced(&mut self) -> usize {
        (1..2_000).find(|_| self.poll_fresh() == self.zone).unwrap()
    }

    #[track_caller]
    fn assert_follows_at_once(&mut self, zone: Vec<u16>) {
        self.zone = zone;
        assert_eq!((self.poll_fresh(), &self.warning), (self.zone.clone(), &None));
    }
}

#[test]
fn server_is_removed_by_a_complete_answer_or_the_tenth_truncated_one_in_a_row() {
    let mut site = Site::complete(2, Duration::ZERO);
    for may_be_truncated in [false, true] {
        site.zone = vec![1, 2];
        assert_eq!(site.poll_with(may_be_truncated), [1, 2]);
        site.zone = vec![1];
        for _ in 0..9 {
            assert_eq!((site.poll_with(true), site.warning.is_some()), (vec![1, 2], true));
        }
    }
    assert_eq!((site.poll_with(true), site.warning.is_some()), (vec![1], false));
    site.zone = vec![3];
    assert_eq!(site.poll_with(true), [1, 3]);
    assert_eq!(site.poll_with(false), [3]);
    assert_eq!(site.poll_with(true), [3]);
}

#[test]
fn new_leader_keeps_the_replicated_servers_unless_they_are_draining_or_inherited() {
    let first_poll = |last: &Discovered| {
        Site { recent: RecentAnswers::from_pool(last), ..Site::complete(1, CACHED) }.poll_with(true)
    };
    let mut last = merge_discovery_result("web", Ok(servers(&[1, 2, 3])), None);
    last.unlisted.insert(last.real_servers[2].socket_addr());
    assert_eq!(first_poll(&last), [1, 2]);
    last.inherited.insert(last.real_servers[1].socket_addr());
    assert_eq!(first_poll(&last), [1]);
}

#[test]
fn random_subsets_lose_no_server_from_the_first_poll_and_after_a_change_of_leader() {
    let large = [(9, 8), (12, 8), (30, 8), (100, 8), (30, 20)];
    let cached = large.map(|sizes| (sizes, 3 * INTERVAL));
    let uncached = large.into_iter().chain([(10, 3)]).map(|sizes| (sizes, Duration::ZERO));
    for ((count, room), ttl) in uncached.chain(cached) {
        let mut site = Site::new(count, room, ttl);
        site.assert_no_server_is_lost(Vec::new(), 500);
        assert!(site.warning.as_ref().unwrap().contains("enable_truncate"));
        site.change_leader();
        site.assert_no_server_is_lost(hosts(count), 50);
    }
}

#[test]
fn pool_that_outgrows_its_answers_loses_no_server() {
    let mut site = Site::new(8, 8, Duration::ZERO);
    (0..5).for_each(|_| site.assert_follows_at_once(hosts(8)));
    site.zone = hosts(12);
    site.assert_no_server_is_lost(hosts(8), 100);
}

#[test]
fn subsets_that_no_repeated_query_shows_are_recognized_within_a_few_answers() {
    for (count, room, ttl) in [(12, 8, CACHED), (6, 3, CACHED), (2, 1, Duration::ZERO)] {
        let mut site = Site::new(1, room, ttl);
        site.assert_follows_at_once(hosts(1));
        site.zone = hosts(count);
        assert!(site.answers_until_synced() < 20);
        site.assert_no_server_is_lost(hosts(count), 200);
    }
}

#[test]
fn server_that_is_gone_leaves_random_subsets_after_a_time_that_grows_with_the_pool() {
    for (count, room, expected) in [(30, 20, 20..45), (30, 8, 40..120), (100, 8, 150..400)] {
        let mut site = Site::new(count, room, Duration::ZERO);
        site.answers_until_synced();
        site.zone.remove(0);
        let answers = site.answers_until_synced();
        assert!(expected.contains(&answers), "{room} of {count}: {answers}");
    }
}

#[test]
fn removals_are_immediate_again_once_an_answer_has_every_server() {
    let mut site = Site::new(12, 8, CACHED);
    site.answers_until_synced();
    site.room = 12;
    site.assert_follows_at_once(hosts(12));
    site.assert_follows_at_once(hosts(11));

    site.room = 8;
    (0..30).for_each(|_| drop(site.poll_fresh()));
    site.zone = hosts(5);
    assert!((2..=LISTINGS_UNTIL_REMOVAL).contains(&site.answers_until_synced()));
    site.assert_follows_at_once(hosts(4));
}

#[test]
fn pool_stays_bounded_if_no_server_lives_long() {
    let mut site = Site::new(12, 8, Duration::ZERO);
    for next in 13..1_500 {
        site.zone.remove(0);
        site.zone.push(next);
        assert!(site.poll().len() < 1_020);
    }
}

#[test]
fn complete_answers_remove_at_once_in_restarts_rollbacks_and_churn() {
    for (count, ttl) in [(1, CACHED), (3, Duration::ZERO), (8, CACHED), (30, Duration::ZERO)] {
        let mut site = Site::complete(count, ttl);
        (0..3).for_each(|_| site.assert_follows_at_once(hosts(count)));
        assert_eq!(site.queries, usize::try_from(site.now.0 / 5_000_000_000).unwrap());
        for restarting in (1..=count).filter(|_| count > 1) {
            let others = hosts(count).into_iter().filter(|it| *it != restarting);
            site.assert_follows_at_once(others.collect());
        }
        for first in [1, 101, 1, 1].into_iter().chain(2..40) {
            site.assert_follows_at_once((first..first + count).collect());
        }
    }
}

#[test]
fn two_caches_that_alternate_during_a_change_are_no_subsets() {
    let mut recent = RecentAnswers::default();
    for listed in [[1, 2], [1, 3]].repeat(5) {
        let real_servers = servers(&listed);
        recent.record(&DnsAnswer { real_servers, ttl: CACHED, is_authoritative: false }, Mono(0));
        assert_eq!(recent.finish_poll(false), (servers(&listed), None));
    }
}

#[test]
fn new_leader_delays_only_a_removal_in_a_large_first_answer_from_a_resolver() {
    for (count, is_authoritative, expected) in [(9, false, 3), (9, true, 1), (8, false, 1)] {
        let mut site = Site { is_authoritative, ..Site::complete(count, CACHED) };
        site.change_leader();
        site.zone.pop();
        assert_eq!(site.answers_until_synced(), expected);
    }
    let mut site = Site::complete(30, CACHED);
    site.change_leader();
    site.assert_follows_at_once(hosts(30));
    site.assert_follows_at_once((2..=31).collect());
}
