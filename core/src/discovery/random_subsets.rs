//! Recognizes a name server whose answers are random subsets of its records, as Route 53's eight are.
//!
//! One answer does not show that. A series of them does: each has servers that the one before lacked and lacks others,
//! and the same server is dropped twice. A rolling restart, a rollback and steady churn drop each server only once.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use crate::model::RealServer;
use crate::time::Mono;

/// The number of answers in which random subsets almost surely show.
pub(super) const MAX_SERIES_LEN: usize = 16;

/// The size of Route 53's subsets. A smaller answer counts as complete until a series shows otherwise.
const MIN_SUSPECT_LEN: usize = 8;

/// How often a first answer must be repeated, other than from a cache, until it counts as complete.
const CONFIRMATIONS: usize = 2;

/// Copies of one cached answer expire within this time of each other, because a TTL has whole seconds.
const EXPIRY_TOLERANCE: Duration = Duration::from_secs(2);

/// One answer of a name server.
#[derive(Clone, Debug, Default)]
pub struct DnsAnswer {
    pub real_servers: Vec<RealServer>,
    pub ttl: Duration,
    /// Whether it is from the zone's own server, which chooses a new subset for each query.
    pub is_authoritative: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The first answers may be from a cache, which repeats one subset until it expires.
    #[default]
    Undecided,
    Complete,
    RandomSubsets,
}

/// Judges a source by its answers.
#[derive(Clone, Debug, Default)]
pub(super) struct SubsetDetector {
    pub(super) verdict: Verdict,
    /// The last answers, each of which has swapped servers of the one before for others.
    series: VecDeque<BTreeSet<SocketAddr>>,
    /// When the last answer expires, or `None` before the first.
    expires_at: Option<Mono>,
    confirmations: usize,
}

impl SubsetDetector {
    /// Starts with the servers that the previous leader has found.
    pub(super) fn after(replicated: BTreeSet<SocketAddr>) -> Self {
        Self { series: [replicated].into(), ..Self::default() }
    }

    pub(super) fn is_last_answer(&self, listed: &BTreeSet<SocketAddr>) -> bool {
        self.series.back() == Some(listed)
    }

    /// Records an `answer` with the `listed` servers, which `brings_back` one that an earlier answer has dropped.
    /// Returns `false` if it says nothing, because it may be a cache's copy of the last one.
    pub(super) fn record(
        &mut self,
        answer: &DnsAnswer,
        listed: BTreeSet<SocketAddr>,
        brings_back: bool,
        now: Mono,
    ) -> bool {
        let (is_repeat, expires_at) = (self.is_last_answer(&listed), now.after(answer.ttl));
        if is_repeat && self.expires_at.is_some_and(|it| expires_at.since(it) <= EXPIRY_TOLERANCE) {
            return false;
        }
        let is_first = self.expires_at.replace(expires_at).is_none();
        let is_swap =
            self.series.back().is_some_and(|it| !it.is_subset(&listed) && !it.is_superset(&listed));
        if !is_swap {
            self.series.clear();
        } else if self.series.len() == MAX_SERIES_LEN {
            self.series.pop_front();
        }
        let is_suspect = listed.len() >= MIN_SUSPECT_LEN && !answer.is_authoritative;
        self.series.push_back(listed);

        if self.verdict == Verdict::Undecided {
            self.confirmations += usize::from(is_repeat);
            // Subsets keep their size, and none has all the servers that the previous leader has collected.
            let rules_out_subsets = if is_first { is_repeat } else { !is_swap && !is_repeat };
            let has_waited_enough =
                self.confirmations == CONFIRMATIONS || self.series.len() == MAX_SERIES_LEN;
            if is_suspect && is_swap && brings_back {
                self.verdict = Verdict::RandomSubsets;
            } else if !is_suspect || rules_out_subsets || has_waited_enough {
                self.verdict = Verdict::Complete;
            }
        }
        // During a change, two caches behind one address may alternate between the old and the new answer.
        let may_be_two_caches =
            !answer.ttl.is_zero() && BTreeSet::from_iter(&self.series).len() < 3;
        if self.has_dropped_a_server_twice() && !may_be_two_caches {
            self.verdict = Verdict::RandomSubsets;
        }
        true
    }

    fn has_dropped_a_server_twice(&self) -> bool {
        let steps = self.series.iter().zip(self.series.iter().skip(1));
        let mut dropped = BTreeSet::new();
        steps.flat_map(|(before, after)| before.difference(after)).any(|it| !dropped.insert(it))
    }
}
