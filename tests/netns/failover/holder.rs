//! Exactly one director holds the VIP, and the standby takes over when the holder fails.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use lvsmesh_tests::capture::{Capture, Frame};
use lvsmesh_tests::cluster::{Cluster, NewClients, Software, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Fleet, eventually, scaled, timing};
use nix::sys::signal::Signal;

/// A fleet whose first director holds the VIP, with probers and a packet capture.
pub(crate) struct ProbedFleet {
    pub(crate) prober: Prober,
    pub(crate) capture: Capture,
    _arp: ArpProber,
    _echoes: Vec<Echo>,
    pub(crate) fleet: Fleet,
}

impl ProbedFleet {
    pub(crate) fn start() -> Self {
        let fleet = Fleet::start();
        fleet.apply(&Document::vip_only());
        fleet.wait_until_held_by(LVS_1.0);
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        let capture = fleet.lab.start_capture();
        let prober = Prober::start(fleet.client(), VIP);
        let arp = ArpProber::start(fleet.client(), VIP, Duration::from_millis(10));
        let probed = Self { prober, capture, _arp: arp, _echoes: echoes, fleet };
        probed.wait_until_answered_by(LVS_1.0, Instant::now());
        probed
    }

    /// Waits until the node `name` answers both datagrams and ARP, after `since`.
    pub(crate) fn wait_until_answered_by(&self, name: &str, since: Instant) {
        eventually(&format!("{name} answers for the VIP"), Duration::from_secs(20), || {
            let last = self.prober.replies().pop()?;
            let arp = self.capture.responder_runs(VIP).pop()?;
            (last.by == name && last.at >= since && arp.0 == name && arp.1 > 3).then_some(())
        });
    }

    /// Asserts that the VIP moved from the first director to the second after `since`, with at most `max_downtime`.
    pub(crate) fn assert_failed_over(&self, since: Instant, max_downtime: Duration) {
        self.wait_until_answered_by(LVS_2.0, since);
        self.fleet.wait_until_held_by(LVS_2.0);
        let silence =
            self.prober.longest_outage(since).expect("there were answers before and after");
        timing::log_line(&format!(
            "dark for {:?} ({} to {})",
            silence.duration, silence.responder_before, silence.responder_after
        ));
        assert!(
            silence.duration <= scaled(max_downtime),
            "dark for {silence:?}, at most {max_downtime:?} expected"
        );
        let answering: Vec<_> =
            self.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
        assert_eq!(answering, [LVS_1.0, LVS_2.0], "who answers ARP changes once");
    }
}

#[test]
fn the_preferred_director_alone_holds_and_announces_the_vip() {
    let probed = ProbedFleet::start();
    let three_adverts = || {
        let adverts = probed.capture.recent_adverts(Duration::from_secs(10));
        (adverts.len() >= 3).then_some(adverts)
    };
    let adverts = eventually("three adverts", Duration::from_secs(15), three_adverts);
    for advert in &adverts {
        assert_eq!(advert.sender, LVS_1.0);
        assert_eq!(advert.frame, Frame::Advert { version: 2, vrid: 51, priority: 200 });
    }
    let status = probed.fleet.wait_for_status(
        "the status names the holder",
        Duration::from_secs(10),
        |status| status.vips.iter().any(|vip| vip.holder == LVS_1.0),
    );
    assert!(status.quorum, "{status:#?}");
    assert_eq!(status.vips[0].also_on, Vec::<String>::new());
}

#[test]
fn a_killed_holder_is_replaced() {
    let mut probed = ProbedFleet::start();
    let killed_at = probed.fleet.kill(LVS_1.0);
    probed.assert_failed_over(killed_at, Duration::from_secs(2));
}

#[test]
fn cleanly_stopped_holder_hands_over_and_sends_priority_0_advert() {
    let mut probed = ProbedFleet::start();
    let stopped_at = Instant::now();
    let status = probed.fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    assert!(status.success(), "a clean stop is a success: {status}");
    probed.assert_failed_over(stopped_at, Duration::from_secs(2));
    let priority_zero = Frame::Advert { version: 2, vrid: 51, priority: 0 };
    let seen = probed.capture.frames().iter().any(|seen| {
        seen.captured_at >= stopped_at && seen.sender == LVS_1.0 && seen.frame == priority_zero
    });
    assert!(seen, "priority 0 on a clean stop");
}

#[test]
fn partitioned_holder_releases_the_vip_before_the_standby_takes_over() {
    let probed = ProbedFleet::start();
    let cut_at = Instant::now();
    probed.fleet.lab.cut_off(LVS_1.0);
    probed.assert_failed_over(cut_at, Duration::from_secs(2));
    probed.fleet.lab.reconnect(LVS_1.0);
    probed.fleet.wait_until_converged();
    probed.fleet.wait_until_held_by(LVS_2.0);
}

#[test]
fn a_holder_whose_cable_is_pulled_is_replaced() {
    let probed = ProbedFleet::start();
    let unplugged_at = Instant::now();
    probed.fleet.lab.unplug(LVS_1.0);
    probed.assert_failed_over(unplugged_at, Duration::from_secs(2));
}

#[test]
fn manual_failover_moves_the_vip_to_the_standby_and_back() {
    let probed = ProbedFleet::start();
    let requested_at = Instant::now();
    let _moved = probed.fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    assert_eq!(probed.fleet.nodes_with_vip(), [LVS_2.0], "failover returns once the new one holds");
    probed.assert_failed_over(requested_at, Duration::from_secs(2));

    let requested_at = Instant::now();
    let _moved = probed.fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
    probed.wait_until_answered_by(LVS_1.0, requested_at);
    probed.fleet.wait_until_held_by(LVS_1.0);
}

/// Makes `LVSMESH_MOVES` moves (default 12). Each move starts as soon as the previous command returns.
#[test]
fn repeated_manual_failovers_cause_at_most_one_second_of_downtime() {
    let moves = std::env::var("LVSMESH_MOVES").map_or(12, |count| count.parse().expect("a number"));
    let probed = ProbedFleet::start();
    let started_at = Instant::now();
    let mut slowest = Duration::ZERO;
    for number in 1..=moves {
        let to = if number % 2 == 1 { LVS_2.0 } else { LVS_1.0 };
        let requested_at = Instant::now();
        let _moved = probed.fleet.ctl.run(&["failover", "--to", to]).expect_success();
        assert_eq!(probed.fleet.nodes_with_vip(), [to], "move {number}");
        slowest = slowest.max(requested_at.elapsed());
    }
    let last = if moves % 2 == 1 { LVS_2.0 } else { LVS_1.0 };
    probed.wait_until_answered_by(last, Instant::now());
    let silence = probed.prober.longest_outage(started_at).expect("there were answers throughout");
    timing::log_line(&format!(
        "{moves} moves; dark for at most {:?}, the slowest answer took {slowest:?}",
        silence.duration
    ));
    assert!(silence.duration <= scaled(Duration::from_secs(1)), "dark for {silence:?}");
}

#[test]
fn failover_to_a_real_server_or_unknown_node_is_rejected() {
    let probed = ProbedFleet::start();
    let run = probed.fleet.ctl.run(&["failover", "--to", "rs-1"]);
    assert_ne!(run.code, 0, "a realserver never holds: {}", run.out);
    assert!(run.err.contains("rs-1"), "{}", run.err);
    assert_eq!(probed.fleet.ctl.run(&["failover", "--to", "nobody"]).code, 4, "no such node");
    probed.fleet.wait_until_held_by(LVS_1.0);
}

#[test]
fn an_idle_fleet_keeps_its_holder() {
    let probed = ProbedFleet::start();
    let epoch =
        || probed.fleet.ctl.status().and_then(|status| status.vips.first().map(|vip| vip.epoch));
    let before = epoch();
    assert!(before.is_some_and(|epoch| epoch > 0), "{before:?}");
    timing::assert_no_fault_for("the holder stays", Duration::from_secs(5), || {
        let attached = probed.fleet.nodes_with_vip();
        (attached != [LVS_1.0]).then(|| format!("{attached:?} have the VIP"))
    });
    assert_eq!(epoch(), before, "one tenure");
    let held: Ipv4Addr = VIP;
    assert_eq!(probed.capture.responder_runs(held).len(), 1, "one node answers");
}

/// Interface queries wait for the kernel's RTNL lock, which a driver may hold for seconds. Each query opens a socket,
/// so a slow `socket` call simulates that wait.
#[test]
fn slow_interface_queries_do_not_move_the_vip() {
    // strace slows every system call of the thread.
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), "wan");
    cluster.boot(Topology::WithWitness);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(LVS_1.0);
    let holder = &cluster.agents[LVS_1.0];
    let _slow = holder.delay_system_calls("lease", "socket", Duration::from_secs(5));
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(7), || {
        clients.last_responder().filter(|by| by != LVS_1.0)
    });
    clients.wait_until_served_by(LVS_1.0);
}
