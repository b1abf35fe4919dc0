//! Tests the promise duration that the adaptive profile, or a node without timing keys, chooses for a round-trip time.

use std::collections::BTreeMap;

use lvsmesh_core::lease::{Adaptive, LeaseConfig, Timing};

use super::*;

/// A simulated fleet: a leading director, two voters that acknowledge each HOLD after one round trip, and a Raft that
/// re-elects the director whenever it steps down.
struct LatencySim {
    node: Node,
    round_trip_ms: u64,
    dead_voter: Option<NodeId>,
    /// Pending inputs, keyed by arrival time and then by order of scheduling.
    in_flight: BTreeMap<(u64, u64), Input>,
    scheduled_count: u64,
    term: u64,
    now_ms: u64,
}

impl LatencySim {
    fn new(round_trip_ms: u64, release_margin: u64) -> Self {
        let timing = Timing {
            adaptive: Some(Adaptive::WIDEST),
            release_margin: duration_ms(release_margin),
            ..Profile::Default.timing()
        };
        Self::with_timing(timing, 3, round_trip_ms)
    }

    fn with_timing(timing: Timing, voters: u64, round_trip_ms: u64) -> Self {
        let mut node = Node { lease: Lease::new(LeaseConfig::new(ME, timing, 4), Mono(0)) };
        node.step_at(0, voters_input(1..=voters));
        node.step_at(0, Input::Standing(Standing { eligible: true, rank: 0, witness: false }));
        let mut sim = Self {
            node,
            round_trip_ms,
            dead_voter: None,
            in_flight: BTreeMap::new(),
            scheduled_count: 0,
            term: 4,
            now_ms: 1000,
        };
        sim.schedule_election(1000);
        sim
    }

    fn schedule_election(&mut self, at: u64) {
        self.term += 1;
        self.schedule_input(at, committed_leader_view(self.term));
    }

    fn schedule_input(&mut self, at: u64, input: Input) {
        self.scheduled_count += 1;
        self.in_flight.insert((at, self.scheduled_count), input);
    }

    fn step_node_at(&mut self, at: u64, input: Input) {
        for effect in self.node.step_at(at, input) {
            match effect {
                Effect::Send { to, message: Message::Hold { term, seq, stamp, .. } }
                    if Some(to) != self.dead_voter =>
                {
                    let reply = ack(term, seq, stamp.0 / 1_000_000);
                    self.schedule_input(at + self.round_trip_ms, datagram_from(to, reply));
                }
                Effect::Prepare { epoch } => self.schedule_input(at, Input::TableReady { epoch }),
                Effect::StepDown { .. } | Effect::HandOver { .. } => {
                    self.schedule_input(at, uncommitted_view(self.term, None));
                    self.schedule_election(at + self.round_trip_ms * 3);
                }
                Effect::Send { .. }
                | Effect::Pass(_)
                | Effect::Drop(_)
                | Effect::Campaign
                | Effect::Claim { .. }
                | Effect::Extend { .. }
                | Effect::Lapse
                | Effect::Resume { .. }
                | Effect::Release { .. } => {}
            }
        }
    }

    /// Advances the simulation to `end` in steps of one millisecond.
    fn run_until(&mut self, end: u64) {
        for at in self.now_ms..=end {
            while let Some(next) = self.in_flight.first_entry().filter(|next| next.key().0 <= at) {
                let input = next.remove();
                self.step_node_at(at, input);
            }
            if self.node.lease.deadline() <= ms(at) {
                self.step_node_at(at, Input::Timer);
            }
        }
        self.now_ms = end + 1;
    }

    fn promise_at(&self, at: u64) -> Duration {
        self.node.lease.status(ms(at)).span.promise
    }
}

#[test]
fn adaptive_promise_converges_to_the_shortest_duration_that_fits_the_round_trip() {
    const PROMISE_STEPS_MICROS: [u64; 7] =
        [200_000, 300_000, 450_000, 675_000, 1_012_500, 1_518_750, 2_000_000];
    let margins = [10, 0];
    let round_trips = [1_u64, 60, 120, 155, 165, 300, 700];
    for (round_trip, margin) in round_trips.into_iter().flat_map(|rtt| margins.map(|ms| (rtt, ms)))
    {
        // At a heartbeat (every P/8, rounded up to milliseconds), up to 65 % of L = 0.9 P - 10 ms may have elapsed.
        let fits = |promise: &&u64| {
            let (lease, beat) = (**promise * 9 / 10 - 10_000, (**promise / 8).div_ceil(1000));
            round_trip.div_ceil(beat) * beat * 1000 <= lease * 65 / 100
        };
        let promise = *PROMISE_STEPS_MICROS.iter().find(fits).expect("2 s are enough");
        let mut sim = LatencySim::new(round_trip, margin);
        sim.run_until(60_000);
        assert_eq!(sim.promise_at(60_000), Duration::from_micros(promise), "{round_trip} ms");
        assert!(sim.node.lease.may_emit(ms(60_000)), "{round_trip} ms: it holds");
        assert!(sim.term <= 12, "{round_trip} ms: it was elected {} times", sim.term - 4);
    }
}

#[test]
fn repeated_link_cuts_do_not_lengthen_the_promise() {
    for margin in [10, 0] {
        let mut sim = LatencySim::new(1, margin);
        let mut at = 1_000;
        for _ in 0..5 {
            // Cut the link until well after the lease has expired.
            at += 2_000;
            sim.run_until(at);
            sim.in_flight.retain(|_, input| !matches!(input, Input::Datagram { .. }));
            sim.round_trip_ms = 10_000_000;
            sim.run_until(at + 300);
            sim.in_flight.retain(|_, input| !matches!(input, Input::Datagram { .. }));
            sim.round_trip_ms = 1;
            sim.schedule_election(at + 301);
            at += 301;
        }
        sim.run_until(at + 2_000);
        assert!(sim.node.lease.may_emit(ms(at + 2_000)));
        assert_eq!(sim.promise_at(at + 2_000), duration_ms(200));
    }
}

/// Returns an adaptive holder with a zero release margin whose HOLDs got no ACK, so that it lapsed at 1170.
fn lapsed_adaptive_holder() -> Node {
    let timing = Timing { adaptive: Some(Adaptive::WIDEST), ..Profile::Default.timing() };
    let mut node = Node { lease: Lease::new(LeaseConfig::new(ME, timing, 4), Mono(0)) };
    node.step_at(0, Input::ReleaseMargin(Duration::ZERO));
    node.step_at(0, voters_input(1..=3));
    node.step_at(0, Input::Standing(Standing { eligible: true, rank: 0, witness: false }));
    node.step_at(1000, committed_leader_view(5));
    node.step_at(1001, datagram_from(X, ack(5, 1, 1000)));
    node.step_at(1001, Input::TableReady { epoch: 5 });
    for beat in 1..=6 {
        node.step_at(1000 + 25 * beat, Input::Timer);
    }
    assert_eq!(node.step_at(1170, Input::Timer), [Effect::Lapse]);
    node
}

#[test]
fn lease_expiry_lengthens_the_promise_only_if_late_acks_arrive() {
    let mut cut = lapsed_adaptive_holder();
    cut.step_at(1175, Input::Timer);
    assert_eq!(
        cut.step_at(1176, datagram_from(X, ack(5, 8, 1175))),
        [Effect::Resume { until: ms(1345) }]
    );
    assert_eq!(cut.lease.status(ms(1176)).span.promise, duration_ms(200));
    cut.step_at(1200, Input::Timer);
    assert_eq!(cut.lease.status(ms(1200)).span.promise, duration_ms(200));

    // 65 % of 170 ms is 111 ms.
    for (hold_sent_at, promise) in [(1050, 300), (1075, 200)] {
        let mut late = lapsed_adaptive_holder();
        late.step_at(1175, datagram_from(X, ack(5, 3, hold_sent_at)));
        late.step_at(1176, datagram_from(X, ack(5, 8, 1175)));
        late.step_at(1200, Input::Timer);
        assert_eq!(
            late.lease.status(ms(1200)).span.promise,
            duration_ms(promise),
            "{hold_sent_at}"
        );
    }
}

#[test]
fn late_copy_of_a_counted_ack_does_not_lengthen_the_promise() {
    let mut holder = lapsed_adaptive_holder();
    holder.step_at(1175, datagram_from(X, ack(5, 1, 1000)));
    holder.step_at(1176, datagram_from(X, ack(5, 8, 1175)));
    holder.step_at(1200, Input::Timer);
    assert_eq!(holder.lease.status(ms(1200)).span.promise, duration_ms(200));
}

const MINUTE: u64 = 60_000;

fn growing_timing() -> Timing {
    Timing { grows_under_load: true, ..Profile::Default.timing() }
}

#[test]
fn default_promise_grows_to_its_ceiling_and_shrinks_to_200_ms() {
    let mut sim = LatencySim::with_timing(growing_timing(), 3, 350);
    sim.run_until(MINUTE);
    assert_eq!(sim.promise_at(MINUTE), duration_ms(675));
    assert!(sim.node.lease.may_emit(ms(MINUTE)));
    sim.round_trip_ms = 1;
    sim.run_until(12 * MINUTE);
    assert_eq!(sim.promise_at(12 * MINUTE), Duration::from_micros(607_500));
    sim.run_until(140 * MINUTE);
    assert_eq!(sim.promise_at(140 * MINUTE), duration_ms(200));
}

#[test]
fn default_promise_does_not_grow_with_two_voters() {
    let mut pair = LatencySim::with_timing(growing_timing(), 2, 140);
    pair.run_until(MINUTE);
    assert_eq!(pair.promise_at(MINUTE), duration_ms(200));

    let mut shrinking = LatencySim::with_timing(growing_timing(), 3, 140);
    shrinking.run_until(MINUTE);
    assert_eq!(shrinking.promise_at(MINUTE), duration_ms(300));
    shrinking.schedule_input(MINUTE + 1, voters_input(1..=2));
    shrinking.run_until(2 * MINUTE);
    assert_eq!(shrinking.promise_at(2 * MINUTE), duration_ms(200));
}

#[test]
fn replacing_a_voter_keeps_a_grown_promise() {
    let mut sim = LatencySim::with_timing(growing_timing(), 3, 350);
    sim.run_until(MINUTE);
    sim.schedule_input(MINUTE + 1, voters_input(1..=2));
    sim.schedule_input(MINUTE + 5000, voters_input(1..=3));
    for at in (MINUTE + 100..MINUTE + 20_000).step_by(100) {
        sim.run_until(at);
        assert_eq!(sim.promise_at(at), duration_ms(675));
    }
}

#[test]
fn dead_voter_does_not_lengthen_the_default_promise() {
    let mut sim = LatencySim::with_timing(growing_timing(), 3, 1);
    for (minute, dead_voter) in (1..).zip([Some(X), None, Some(Y)]) {
        sim.dead_voter = dead_voter;
        sim.run_until(minute * MINUTE);
        assert_eq!(sim.promise_at(minute * MINUTE), duration_ms(200));
    }
}

#[test]
fn standby_adopts_a_grown_promise_at_once_and_forgets_it_slowly() {
    let mut node = Node { lease: Lease::new(LeaseConfig::new(ME, growing_timing(), 4), Mono(0)) };
    node.step_at(0, voters_input(1..=3));
    let mut promise_after_hold = |minute: u64, requested_ms: u64| {
        let hold = Message::Hold {
            group: 0,
            epoch: 5,
            term: 5,
            seq: minute,
            stamp: Mono(0),
            promise: duration_ms(requested_ms),
            hint: None,
        };
        node.step_at(minute * MINUTE, datagram_from(X, hold));
        node.lease.span().promise.as_millis()
    };
    let holds = [(1, 100), (2, 450), (3, 200), (12, 200), (13, 200), (14, 2000)];
    assert_eq!(holds.map(|(at, it)| promise_after_hold(at, it)), [200, 450, 450, 450, 405, 675]);
}
