//! Keeps the real servers that a DNS answer lacks, if that answer may be truncated or a random subset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;

use super::random_subsets::{DnsAnswer, MAX_SERIES_LEN, SubsetDetector, Verdict};
use crate::command::Discovered;
use crate::model::RealServer;
use crate::time::Mono;

/// A real server is removed once this many polls in a row lack it, if their answers may be truncated.
const MISSES_UNTIL_REMOVAL: u8 = 10;

/// With random subsets, a real server is removed once another has been listed this often without it. Whatever the
/// sizes of the pool and of the subsets, the chance of that is about one in a billion for each other server.
const LISTINGS_UNTIL_REMOVAL: usize = 30;

/// Bounds the pool if no server lives for [`LISTINGS_UNTIL_REMOVAL`] listings.
const MAX_ABSENT_ANSWERS: u64 = 1_000;

/// A poll believes an answer that lacks a server once it has got the same answer this many more times in a row.
const IDENTICAL_REPEATS: usize = 4;

/// The real servers of a DNS source's recent answers. Each poll records one or more answers, and is then finished.
#[derive(Clone, Debug, Default)]
pub struct RecentAnswers {
    servers: BTreeMap<SocketAddr, Sightings>,
    detector: SubsetDetector,
    /// The number of the last answer. Copies from a cache are not counted.
    last_answer: u64,
    poll: Poll,
}

#[derive(Clone, Debug)]
struct Sightings {
    server: RealServer,
    /// The numbers of the last answers that have listed it, oldest first. At most [`LISTINGS_UNTIL_REMOVAL`].
    listed_in: VecDeque<u64>,
    /// The number of finished polls since it was last listed.
    misses: u8,
}

#[derive(Clone, Copy, Debug, Default)]
struct Poll {
    answers: usize,
    identical_repeats: usize,
}

impl Sightings {
    fn new(server: RealServer, answer: u64) -> Self {
        Self { server, listed_in: [answer].into(), misses: 0 }
    }

    fn is_absent_since(&self, answer: u64) -> bool {
        self.listed_in.back().is_none_or(|last| *last < answer)
    }
}

impl RecentAnswers {
    /// Starts from a pool's replicated state, so that a new leader's first answer may be partial too. Servers of the
    /// pool's previous source are left out, because no answer will list them.
    #[must_use]
    pub fn from_pool(last: &Discovered) -> Self {
        let listed = last.real_servers.iter().map(|it| (it.socket_addr(), Sightings::new(*it, 0)));
        let is_current =
            |address| !last.unlisted.contains(&address) && !last.inherited.contains(&address);
        let servers = BTreeMap::from_iter(listed.filter(|(address, _)| is_current(*address)));
        let detector = SubsetDetector::after(servers.keys().copied().collect());
        Self { servers, detector, ..Self::default() }
    }

    /// Records an answer that is not empty. For a duplicate real server, the first weight wins.
    pub fn record(&mut self, answer: &DnsAnswer, now: Mono) {
        let listed = BTreeSet::from_iter(answer.real_servers.iter().map(RealServer::socket_addr));
        let is_repeat = self.poll.answers > 0 && self.detector.is_last_answer(&listed);
        self.poll.identical_repeats = if is_repeat { self.poll.identical_repeats + 1 } else { 0 };
        self.poll.answers += 1;
        let brings_back = self.missing().any(|it| listed.contains(&it.server.socket_addr()));
        self.last_answer += u64::from(self.detector.record(answer, listed, brings_back, now));
        for &server in answer.real_servers.iter().rev() {
            let entry = self.servers.entry(server.socket_addr());
            let sightings = entry.or_insert_with(|| Sightings::new(server, self.last_answer));
            (sightings.server, sightings.misses) = (server, 0);
            if sightings.is_absent_since(self.last_answer) {
                if sightings.listed_in.len() == LISTINGS_UNTIL_REMOVAL {
                    sightings.listed_in.pop_front();
                }
                sightings.listed_in.push_back(self.last_answer);
            }
        }
    }

    /// Whether the poll should ask again at once. If a server has just vanished, that shows random subsets before they
    /// remove it, and hardly delays a real removal.
    #[must_use]
    pub fn needs_repeat(&self) -> bool {
        self.detector.verdict != Verdict::RandomSubsets
            && self.poll.answers < MAX_SERIES_LEN
            && self.poll.identical_repeats < IDENTICAL_REPEATS
            && self.missing().any(|it| it.misses == 0)
    }

    /// Returns the servers of the last answer and those that stay although it lacks them, and a warning about the
    /// latter.
    pub fn finish_poll(&mut self, may_be_truncated: bool) -> (Vec<RealServer>, Option<String>) {
        self.poll = Poll::default();
        let (last_answer, verdict) = (self.last_answer, self.detector.verdict);
        let oldest_plausible = self.oldest_plausible_listing();
        self.servers.retain(|_, sightings| {
            if !sightings.is_absent_since(last_answer) {
                return true;
            }
            sightings.misses = sightings.misses.saturating_add(1);
            (may_be_truncated && sightings.misses < MISSES_UNTIL_REMOVAL)
                || (verdict != Verdict::Complete && !sightings.is_absent_since(oldest_plausible))
        });
        let keeps_servers = self.missing().next().is_some();
        if verdict == Verdict::RandomSubsets && !keeps_servers {
            self.detector.verdict = Verdict::Complete;
        }
        let servers = self.servers.values().map(|it| it.server).collect();
        (servers, keeps_servers.then(|| removal_warning(verdict)))
    }

    /// Returns the servers that the last answer lacks.
    fn missing(&self) -> impl Iterator<Item = &Sightings> {
        self.servers.values().filter(|it| it.is_absent_since(self.last_answer))
    }

    /// Returns the number of the last answer since which chance cannot explain a server's absence.
    fn oldest_plausible_listing(&self) -> u64 {
        let histories = self.servers.values().map(|it| &it.listed_in);
        let full = histories.filter(|it| it.len() == LISTINGS_UNTIL_REMOVAL);
        let starts = full.filter_map(|it| it.front().copied());
        starts.fold(self.last_answer.saturating_sub(MAX_ABSENT_ANSWERS), u64::max)
    }
}

fn removal_warning(verdict: Verdict) -> String {
    let condition = match verdict {
        Verdict::Complete => &format!(
            "{MISSES_UNTIL_REMOVAL} answers in a row lack them, because the answer may be truncated"
        ),
        Verdict::Undecided => "later answers confirm it, because the first ones may be truncated",
        Verdict::RandomSubsets => {
            "chance cannot explain their absence, because the answers are truncated at random (for Consul, set its \
             `enable_truncate`, or list it in `servers`)"
        }
    };
    format!("the removal of real servers, until {condition}")
}

#[cfg(test)]
mod tests;
