//! Decides from probe replies whether a director reaches the segment of a VIP (ADR 0017).
//!
//! A director probes its references and the other directors once in each round, and is disconnected after three rounds
//! without a reply from a reference. If all of them fall silent at once, it probes faster for a moment and asks the
//! other directors. It is disconnected at once if one of them reaches a reference, but no longer reaches this director.
//! It asks so late that no cut or delay that is shorter than its promise can be confirmed.
//! While any neighbour replies, a slow or rate-limiting router gets no fast probe.
//!
//! An interface that keeps receiving many packets may lose the gateway's replies to overload, which would follow the
//! VIPs. It gets more rounds, with two probes in each. The fleet's own packets are no such load.
//!
//! The silence of members may also mean that they have lost the clients' part of the segment. So it is never confirmed,
//! and the director uses the unanswered rounds to watch for its clients' traffic.
//!
//! A probe without a sender address makes a reference that is starting take its own address for a duplicate
//! (RFC 5227 §2.1.1). So such probes become rare while the references answer no director.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::inquiry::{Inquiries, Inquiry, Question, Subject, questions_of};
use crate::model::NodeId;
use crate::time::Mono;

/// Interval between rounds. Shorter than [`crate::failover::director_ranking::CONFIRM_DELAY`], so that all directors
/// detect a dead gateway before one of them acts.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(400);
const MAX_UNANSWERED_ROUNDS: u8 = 3;
/// The same on a busy interface.
const MAX_BUSY_ROUNDS: u8 = 7;
/// A busy interface repeats its probe for this many unanswered rounds, which includes the wait before a handover.
const MAX_REPEATED_ROUNDS: u8 = MAX_BUSY_ROUNDS + 2;
/// An interface is busy if it receives more packets than this in an unanswered round, besides the fleet's own.
const MAX_IDLE_PACKETS: u64 = 50;
/// At most this many packets of a round count as the fleet's own. Masqueraded clients use the director's address too.
pub const MAX_OWN_PACKETS: usize = 4000;
/// Time after which a reply counts as missed, and the interval between fast probes.
const FAST_INTERVAL: Duration = Duration::from_millis(40);
/// Number of probes with which a director tests its own silence, and another director's.
const FAST_PROBES: u8 = 3;
/// A question ends when the unanswered rounds have moved the VIPs anyway.
const QUESTION_LIFETIME: Duration = Duration::from_millis(2500);
/// A director that has not replied for this long may never be reachable, as on isolated switch ports. One whose own
/// silence began within this time confirms nothing.
const RECENT: Duration = Duration::from_secs(2);
/// An interface that receives more packets than this while no reply arrives is congested, not cut off.
const MAX_PACKETS_WHILE_SILENT: u64 = 100;
/// Number of unanswered rounds with frames from other directors that show a port that receives but cannot send. The
/// repair of a split can cause one.
const ONE_WAY_ROUNDS: u8 = 2;
/// Time for which a client's packet counts if it arrived before the members were declared silent. It may have been the
/// last one of a dying port.
const EARLY_PACKET_LIFETIME: Duration = Duration::from_millis(2800);
/// The longest pause between probes without a sender address, in rounds.
const MAX_PAUSED_ROUNDS: u32 = 128;

/// The hosts that a director probes on one interface.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Neighbours {
    /// The director's own address on the segment.
    pub own: Option<IpAddr>,
    /// The hosts whose replies count as being connected: arbiters, gateways, or else other members.
    pub references: BTreeSet<IpAddr>,
    /// Whether the references are gateways or arbiters, and not members.
    pub has_gateway: bool,
    /// The other directors' addresses on the segment.
    pub directors: BTreeSet<IpAddr>,
}

/// What has arrived on an interface.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// A packet, ARP request or neighbour solicitation for a VIP that this director holds.
    pub from_clients: bool,
    /// Any frame from another director.
    pub from_directors: bool,
}

/// What has arrived since the members stopped replying.
#[derive(Clone, Copy, Debug, Default)]
struct TrafficWatch {
    /// Whether a client's packet has arrived since the members were declared silent. Stays set, because clients that
    /// pause have not moved to the other part of the segment.
    has_seen_clients: bool,
    /// When the last one arrived before that, unless it has expired.
    early_packet_at: Option<Mono>,
    heard_director_at: Option<Mono>,
    one_way_rounds: u8,
}

/// The time since all neighbours stopped replying.
#[derive(Clone, Copy, Debug)]
struct Silence {
    question: Question,
    received_packets: u64,
    probes_left: u8,
    /// When to ask the other directors. `None` from then on.
    asks_at: Option<Mono>,
}

/// The test of another director's silence.
#[derive(Clone, Copy, Debug)]
struct Test {
    address: IpAddr,
    asked_at: Mono,
    /// Number of fast intervals until the result counts.
    intervals_left: u8,
    /// Whether a reference answered the first probe. A later reply may only mean that a shared fault is ending.
    has_reference: bool,
}

/// The probe state of one interface.
#[derive(Clone, Debug, Default)]
pub struct Uplink {
    pub neighbours: Neighbours,
    /// This director's promise, which is the shortest cut that may count.
    pub promise: Duration,
    /// Whether the references are the group's `arbiters`. They fence a holder, so load does not excuse their silence.
    pub has_arbiters: bool,
    /// Whether the probes to a reference have no sender address.
    pub is_anonymous: bool,
    is_answered_elsewhere: bool,
    /// Number of rounds since the references were found to answer no director's anonymous probes.
    ignored_rounds: u32,
    connected: Option<bool>,
    unanswered_rounds: u8,
    /// The interface's packet counter at the start of this round, if the gateway left the last one unanswered.
    packets_before_round: Option<u64>,
    /// The number of the fleet's own packets in this round.
    own_packets: usize,
    repeats_probe_at: Option<Mono>,
    /// Whether the last step only repeats the gateway's probe.
    is_repeating: bool,
    replied_at: BTreeMap<IpAddr, Mono>,
    round_at: Mono,
    /// The directors of the current round, and those that have left the one before unanswered.
    probed_directors: BTreeSet<IpAddr>,
    silent_directors: BTreeSet<IpAddr>,
    has_director_returned: bool,
    /// When the replies to the current round count as missed.
    replies_due_at: Option<Mono>,
    /// Whether a director replied in time in the last round.
    has_prompt_director: bool,
    silence: Option<Silence>,
    traffic_watch: Option<TrafficWatch>,
    /// When this director's last silence began.
    silent_at: Option<Mono>,
    tests: BTreeMap<(NodeId, Question), Test>,
    next_fast_probe_at: Option<Mono>,
}

impl Uplink {
    /// Returns whether a reference replies, or `None` while there is no result.
    #[must_use]
    pub const fn is_connected(&self) -> Option<bool> {
        self.connected
    }

    /// Whether clients reach this director although no member replies, and nothing suggests that it cannot answer them.
    #[must_use]
    pub fn has_clients(&self) -> bool {
        self.connected == Some(false)
            && self.recognises_a_director()
            && self
                .traffic_watch
                .filter(|it| it.one_way_rounds < ONE_WAY_ROUNDS)
                .is_some_and(|it| it.has_seen_clients || it.early_packet_at.is_some())
    }

    /// Whether [`Traffic::from_directors`] can reveal a port that cannot send. An IPv4 director's ARP requests show its
    /// MAC address. Neighbour solicitations come from link-local addresses, so an IPv6 director must have replied once.
    fn recognises_a_director(&self) -> bool {
        self.neighbours.directors.iter().any(|it| it.is_ipv4() || self.replied_at.contains_key(it))
    }

    /// Whether [`Self::record_traffic`] must precede each step.
    #[must_use]
    pub const fn watches_traffic(&self) -> bool {
        self.traffic_watch.is_some()
    }

    /// Records what has arrived since the last step.
    pub fn record_traffic(&mut self, now: Mono, traffic: Traffic) {
        if let Some(watch) = &mut self.traffic_watch {
            if self.connected == Some(false) {
                watch.has_seen_clients |= traffic.from_clients;
            } else if traffic.from_clients {
                watch.early_packet_at = Some(now);
            }
            watch.early_packet_at.take_if(|at| now.since(*at) >= EARLY_PACKET_LIFETIME);
            watch.heard_director_at =
                traffic.from_directors.then_some(now).or(watch.heard_director_at);
        }
    }

    /// Whether [`Self::record_own_packets`] must precede each step.
    #[must_use]
    pub const fn counts_own_packets(&self) -> bool {
        self.packets_before_round.is_some()
    }

    /// Records how many of the packets since the last step were the fleet's own.
    pub fn record_own_packets(&mut self, count: usize) {
        self.own_packets = self.own_packets.saturating_add(count).min(MAX_OWN_PACKETS);
    }

    /// Returns whether a silent director has replied since the last call. Its side of the segment may have missed this
    /// director's announcements.
    pub fn take_returned_director(&mut self) -> bool {
        std::mem::take(&mut self.has_director_returned)
    }

    /// Returns the hosts to probe. Members that are no directors are asked only while all directors are silent.
    #[must_use]
    pub fn targets(&self) -> BTreeSet<IpAddr> {
        let Neighbours { references, has_gateway, directors, .. } = &self.neighbours;
        let rounds = self.ignored_rounds;
        if !rounds.is_power_of_two() && !rounds.is_multiple_of(MAX_PAUSED_ROUNDS) {
            return directors.clone();
        }
        if self.is_repeating {
            return references.clone();
        }
        match *has_gateway || directors.is_subset(&self.silent_directors) {
            true => references | directors,
            false => directors.clone(),
        }
    }

    /// Returns when [`Self::step`] is due between two rounds.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        let asks_at = self.silence.and_then(|it| it.asks_at);
        let times = [self.replies_due_at, self.next_fast_probe_at, self.repeats_probe_at, asks_at];
        times.into_iter().flatten().min()
    }

    /// Records the senders of the replies since the last step. Call it before each step.
    pub fn record_replies(&mut self, now: Mono, senders: impl IntoIterator<Item = IpAddr>) {
        for sender in senders {
            // Single lost replies must cause no announcements, which a rate limit could answer with further losses.
            let was_away =
                self.replied_at.insert(sender, now).is_none_or(|at| now.since(at) >= RECENT);
            self.has_director_returned |= self.silent_directors.remove(&sender) && was_away;
            (self.silence, self.traffic_watch) = (None, None);
            if self.neighbours.references.contains(&sender) {
                (self.unanswered_rounds, self.connected) = (0, Some(true));
                (self.repeats_probe_at, self.ignored_rounds) = (None, 0);
            }
        }
    }

    /// Records that a reference has sent something other than a reply, and therefore has its address.
    pub fn record_running_reference(&mut self) {
        self.ignored_rounds = self.ignored_rounds.min(1);
    }

    /// Records whether the references answer another director. Call it before each step.
    pub fn record_other_directors(&mut self, is_answered_elsewhere: bool) {
        self.is_answered_elsewhere = is_answered_elsewhere;
        if is_answered_elsewhere && self.ignored_rounds > 0 {
            // The references may have returned since this director's last probe.
            (self.connected, self.unanswered_rounds, self.ignored_rounds) = (None, 0, 0);
        }
    }

    /// Returns whether to probe the targets now. Call it with `is_round` every [`PROBE_INTERVAL`], and also at the
    /// deadline and when `others` change. `received_packets` reads the interface's counter.
    pub fn step(
        &mut self,
        (now, is_round): (Mono, bool),
        (own_id, others): (NodeId, &Inquiries),
        received_packets: impl Fn() -> u64,
    ) -> bool {
        let mut probes =
            self.next_fast_probe_at.take_if(|at| *at <= now).is_some() && self.end_fast_interval();
        if self.replies_due_at.take_if(|at| *at <= now).is_some() {
            if self.neighbours.has_gateway {
                probes |= self.detect_silence(&received_packets);
            } else if self.unanswered_rounds > 0 {
                self.traffic_watch.get_or_insert_default();
            }
        }
        self.silence = self.silence.filter(|it| {
            now.since(it.question.since) < QUESTION_LIFETIME
                && received_packets().saturating_sub(it.received_packets)
                    <= MAX_PACKETS_WHILE_SILENT
        });
        if let Some(silence) = &mut self.silence {
            silence.asks_at = silence.asks_at.filter(|at| now < *at);
        }
        let is_confirmed = |it: Silence| {
            others.values().any(|other| other.confirmed.contains(&(own_id, it.question)))
        };
        if self.silence.is_some_and(is_confirmed) {
            self.connected = Some(false);
        }
        probes |= self.neighbours.has_gateway && self.start_tests(now, others);
        if probes {
            self.next_fast_probe_at = Some(now.after(FAST_INTERVAL));
        }
        let repeats = self.repeats_probe_at.take_if(|at| *at <= now).is_some();
        self.is_repeating = repeats && !probes && !is_round;
        if is_round {
            let is_busy = self.was_round_busy(received_packets);
            self.start_round(now, is_busy);
        }
        probes || repeats || is_round
    }

    /// Returns whether many packets, but no reply from the gateway, arrived in the round that ends. The first such
    /// round does not count, because its packets may precede a cut.
    fn was_round_busy(&mut self, received_packets: impl Fn() -> u64) -> bool {
        let is_in_doubt = self.neighbours.has_gateway
            && !self.has_arbiters
            && (1..MAX_REPEATED_ROUNDS).contains(&self.unanswered_rounds);
        let after = is_in_doubt.then(received_packets);
        let before = std::mem::replace(&mut self.packets_before_round, after);
        let limit = MAX_IDLE_PACKETS + std::mem::take(&mut self.own_packets) as u64;
        before.zip(after).is_some_and(|(old, new)| new.saturating_sub(old) > limit)
    }

    fn start_round(&mut self, now: Mono, is_busy: bool) {
        let is_tolerated = !self.neighbours.has_gateway
            && PROBE_INTERVAL * u32::from(self.unanswered_rounds) < self.promise;
        if self.unanswered_rounds >= MAX_UNANSWERED_ROUNDS && !is_tolerated {
            // A busy director must not look connected meanwhile, or a dead gateway would move the VIPs to it.
            let is_undecided = is_busy
                && self.unanswered_rounds < MAX_BUSY_ROUNDS
                && self.connected != Some(false);
            self.connected = if is_undecided { None } else { Some(false) };
        }
        let is_ignored =
            self.is_anonymous && self.connected == Some(false) && !self.is_answered_elsewhere;
        self.ignored_rounds = if is_ignored { self.ignored_rounds.wrapping_add(1) } else { 0 };
        self.repeats_probe_at = is_busy.then(|| now.after(PROBE_INTERVAL / 2));
        if let Some(watch) = &mut self.traffic_watch {
            watch.one_way_rounds = match watch.heard_director_at {
                Some(at) if at > self.round_at => watch.one_way_rounds.saturating_add(1),
                Some(at) if now.since(at) < RECENT => watch.one_way_rounds,
                Some(_) | None => 0,
            };
        }
        self.unanswered_rounds = self.unanswered_rounds.saturating_add(1);
        let is_silent = |it: &&IpAddr| {
            self.probed_directors.contains(*it) && !self.has_replied_since(it, self.round_at)
        };
        self.silent_directors =
            self.neighbours.directors.iter().filter(is_silent).copied().collect();
        self.probed_directors.clone_from(&self.neighbours.directors);
        self.round_at = now;
        self.replies_due_at =
            (!self.neighbours.directors.is_empty()).then(|| now.after(FAST_INTERVAL));
    }

    fn has_replied_since(&self, address: &IpAddr, time: Mono) -> bool {
        self.replied_at.get(address).is_some_and(|at| *at > time)
    }

    /// Returns whether all neighbours have just fallen silent.
    fn detect_silence(&mut self, received_packets: impl Fn() -> u64) -> bool {
        let is_prompt =
            self.neighbours.directors.iter().any(|it| self.has_replied_since(it, self.round_at));
        let was_prompt = std::mem::replace(&mut self.has_prompt_director, is_prompt);
        let is_silent = self.replied_at.values().all(|at| *at <= self.round_at);
        let Some(own) =
            self.neighbours.own.filter(|_| was_prompt && is_silent && self.connected == Some(true))
        else {
            return false;
        };
        self.silent_at = Some(self.round_at);
        let question = Question { subject: Subject::Uplink(own), since: self.round_at };
        // The other director's last probe must come a promise after the first that was lost.
        let test_duration = FAST_INTERVAL * u32::from(FAST_PROBES - 1);
        self.silence = Some(Silence {
            question,
            received_packets: received_packets(),
            probes_left: FAST_PROBES - 1,
            asks_at: Some(self.round_at.after(self.promise.saturating_sub(test_duration))),
        });
        true
    }

    /// Returns whether the silence or a test needs another probe.
    fn end_fast_interval(&mut self) -> bool {
        let mut probes = false;
        if let Some(silence) = self.silence.as_mut().filter(|it| it.probes_left > 0) {
            (silence.probes_left, probes) = (silence.probes_left - 1, true);
        }
        let references = self.neighbours.references.iter().filter_map(|it| self.replied_at.get(it));
        let reference_replied_at = references.max().copied().unwrap_or_default();
        for test in self.tests.values_mut() {
            test.has_reference |=
                test.intervals_left == FAST_PROBES && reference_replied_at > test.asked_at;
            test.intervals_left = test.intervals_left.saturating_sub(1);
            probes |= test.intervals_left > 0;
        }
        probes
    }

    /// Ends the tests that nobody needs any more, and returns whether a new one begins.
    fn start_tests(&mut self, now: Mono, others: &Inquiries) -> bool {
        let mut previous = std::mem::take(&mut self.tests);
        let mut has_started = false;
        for key @ (_, question) in questions_of(others) {
            let Subject::Uplink(address) = question.subject else { continue };
            let was_reachable = self.neighbours.directors.contains(&address)
                && self.has_replied_since(&address, now.before(RECENT));
            let may_share_fault = self.silent_at.is_some_and(|at| now.since(at) < RECENT);
            if let Some(test) = previous.remove(&key) {
                self.tests.insert(key, test);
            } else if was_reachable && !may_share_fault {
                let test = Test {
                    address,
                    asked_at: now,
                    intervals_left: FAST_PROBES,
                    has_reference: false,
                };
                self.tests.insert(key, test);
                has_started = true;
            }
        }
        has_started
    }

    /// Returns this director's question about the interface, and its answers to the others' questions.
    #[must_use]
    pub fn inquiry(&self) -> Inquiry {
        let is_confirmed = |test: &Test| {
            test.intervals_left == 0
                && test.has_reference
                && !self.has_replied_since(&test.address, test.asked_at)
        };
        let asked = self.silence.iter().filter(|it| it.asks_at.is_none());
        let confirmed = self.tests.iter().filter(|(_, test)| is_confirmed(test));
        Inquiry {
            addresses: self.neighbours.own.into_iter().collect(),
            questions: asked.map(|it| it.question).collect(),
            confirmed: confirmed.map(|(key, _)| *key).collect(),
        }
    }
}
