//! What a pool takes of its source's answers, one after the other.
//!
//! *In*: each answer, what is replicated, the time, and which real servers still have connections. *Out*: what is to be replicated, and when to look again.
//! Only the leader has one of these for a pool. A new leader begins with what is replicated: there a real server that leaves has weight 0.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::digest;
use crate::command::{Discovered, SourceStatus};
use crate::model::{Guard, RealServer, text};
use crate::time::Mono;

/// In this time a weight of 0 reaches every kernel, and the last new connections are counted there.
const SETTLE: Duration = Duration::from_secs(2);

/// How often it is looked whether connections have ended.
const LOOK: Duration = Duration::from_secs(2);

/// A real server that has left this often within [`MEMORY`] comes and goes.
const OFTEN: usize = 3;

/// How long it is remembered that a real server has left.
const MEMORY: Duration = Duration::from_secs(60);

/// One that comes and goes gets new connections when it has stayed for so long.
const CALM: Duration = Duration::from_secs(30);

/// Keeps a pool from what its source says in haste.
#[derive(Clone, Debug)]
pub struct Safeguards {
    guard: Guard,
    /// Since when the source names less than half.
    thin: Option<Mono>,
    /// Real servers that the source names no more, and since when.
    leaving: BTreeMap<SocketAddr, Mono>,
    /// Real servers that left lately.
    restless: BTreeMap<SocketAddr, FlapRecord>,
}

/// A real server that recently disappeared from the source.
#[derive(Clone, Debug, Default)]
struct FlapRecord {
    /// Oldest first; at most [`OFTEN`].
    left: Vec<Mono>,
    /// Since when it is there again.
    back: Option<Mono>,
}

/// A discovery result after the safeguards were applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SafeguardedResult {
    /// To be replicated if it is news.
    pub discovered: Discovered,
    /// When the same answer may come to something else.
    pub again: Option<Mono>,
    /// Real servers that come and go, and get no new connections for now.
    pub restless: Vec<SocketAddr>,
}

impl Safeguards {
    /// For a pool that nothing is known of but what is replicated.
    #[must_use]
    pub const fn new(guard: Guard) -> Self {
        Self { guard, thin: None, leaving: BTreeMap::new(), restless: BTreeMap::new() }
    }

    /// Whether a real server leaves, so that it matters who still has connections.
    #[must_use]
    pub fn drains(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// Takes an answer, or the same one again. `in_use`: real servers with open connections; `None` if nobody knows.
    #[must_use]
    pub fn take(
        &mut self,
        pool: &str,
        answer: Result<Vec<RealServer>, String>,
        last: Option<&Discovered>,
        in_use: Option<&BTreeSet<SocketAddr>>,
        now: Mono,
    ) -> SafeguardedResult {
        let had: Vec<RealServer> = last.map(|last| last.real_servers.clone()).unwrap_or_default();
        let mut next = digest(pool, answer, last);
        let mut again = None;
        let mut sooner = |at: Mono| again = Some(again.map_or(at, |other: Mono| other.min(at)));
        let mut restless = Vec::new();
        if next.status == SourceStatus::Synced {
            let named: BTreeSet<SocketAddr> =
                next.real_servers.iter().map(RealServer::socket_addr).collect();
            // What has weight 0 and is named no more is on its way out already.
            let counts =
                |server: &&RealServer| server.weight > 0 || named.contains(&server.socket_addr());
            let before = had.iter().filter(counts).count();
            if let Some(until) = self.thin(named.len(), before, now) {
                sooner(until);
                next.status = SourceStatus::Stale(format!(
                    "the source returned only {} of {before} real servers; this is accepted if it persists for {}",
                    named.len(),
                    text::duration(self.guard.hold_back)
                ));
                next.real_servers = had;
            } else {
                self.note(&had, &named, now);
                restless = self.calm(&mut next.real_servers, now);
                if !restless.is_empty() {
                    sooner(now.after(LOOK));
                }
                let gone = had.into_iter().filter(|server| !named.contains(&server.socket_addr()));
                next.real_servers.extend(gone.map(|server| RealServer { weight: 0, ..server }));
                next.real_servers.sort_unstable_by_key(RealServer::socket_addr);
            }
        }
        next.real_servers.retain(|server| {
            let at = server.socket_addr();
            let Some(&since) = self.leaving.get(&at) else { return true };
            let (drained, end) = (now.since(since), since.after(self.guard.drain));
            let idle = in_use.is_some_and(|in_use| !in_use.contains(&at));
            let stays = drained < self.guard.drain && !(idle && drained >= SETTLE);
            if stays {
                sooner(now.after(LOOK).min(end));
            } else {
                self.leaving.remove(&at);
            }
            stays
        });
        SafeguardedResult { discovered: next, again, restless }
    }

    /// Until when an answer with so many real servers is held back, if it is.
    fn thin(&mut self, named: usize, before: usize, now: Mono) -> Option<Mono> {
        let until = self.thin.unwrap_or(now).after(self.guard.hold_back);
        if 2 * named < before && until > now {
            self.thin.get_or_insert(now);
            return Some(until);
        }
        self.thin = None;
        None
    }

    /// Keeps books of who leaves and who is back.
    fn note(&mut self, had: &[RealServer], named: &BTreeSet<SocketAddr>, now: Mono) {
        for at in named {
            self.leaving.remove(at);
            if let Some(known) = self.restless.get_mut(at) {
                known.back.get_or_insert(now);
            }
        }
        for at in had.iter().map(RealServer::socket_addr).filter(|at| !named.contains(at)) {
            self.leaving.entry(at).or_insert_with(|| {
                let known = self.restless.entry(at).or_default();
                if known.left.len() == OFTEN {
                    known.left.remove(0);
                }
                known.left.push(now);
                known.back = None;
                now
            });
        }
        self.restless.retain(|_, known| {
            known.left.last().is_some_and(|&left| now.since(left) < MEMORY + CALM)
        });
    }

    /// Gives real servers that come and go no new connections until they have stayed for a while; none of them if that would take half of the pool.
    fn calm(&self, found: &mut [RealServer], now: Mono) -> Vec<SocketAddr> {
        let comes_and_goes = |server: &&mut RealServer| {
            self.restless.get(&server.socket_addr()).is_some_and(|known| {
                let often = known.left.len() == OFTEN && now.since(known.left[0]) < MEMORY + CALM;
                often && known.back.is_none_or(|back| now.since(back) < CALM)
            })
        };
        let all = found.len();
        let held: Vec<&mut RealServer> = found.iter_mut().filter(comes_and_goes).collect();
        if 2 * held.len() >= all {
            return Vec::new();
        }
        let hold = |server: &mut RealServer| {
            server.weight = 0;
            server.socket_addr()
        };
        held.into_iter().map(hold).collect()
    }
}

#[cfg(test)]
mod tests;
