//! One holder, and a new one when it fails.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use lvsmesh_tests::capture::{Capture, Frame};
use lvsmesh_tests::cluster::{Cluster, NewClients, Software};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, VIP};
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Fleet, eventually, pace, scaled};
use nix::sys::signal::Signal;

/// A fleet that holds the VIP on the first director, and those who watch it.
pub(crate) struct Watched {
    pub(crate) prober: Prober,
    pub(crate) capture: Capture,
    _arp: ArpProber,
    _echoes: Vec<Echo>,
    pub(crate) fleet: Fleet,
}

impl Watched {
    pub(crate) fn start() -> Self {
        let fleet = Fleet::start();
        fleet.apply(&Document::vip_only());
        fleet.wait_until_held_by(LVS_1.0);
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        let capture = fleet.lab.capture();
        let prober = Prober::start(fleet.client(), VIP);
        let arp = ArpProber::start(fleet.client(), VIP, Duration::from_millis(10));
        let watched = Self { prober, capture, _arp: arp, _echoes: echoes, fleet };
        watched.answered_by(LVS_1.0, Instant::now());
        watched
    }

    /// Waits until a node answers both datagrams and ARP, after `since`.
    pub(crate) fn answered_by(&self, name: &str, since: Instant) {
        eventually(&format!("{name} answers for the VIP"), Duration::from_secs(20), || {
            let last = self.prober.replies().pop()?;
            let arp = self.capture.responder_runs(VIP).pop()?;
            (last.by == name && last.at >= since && arp.0 == name && arp.1 > 3).then_some(())
        });
    }

    /// The VIP has moved from the first director to the second after a fault: it was dark for no longer than `most`.
    pub(crate) fn moved(&self, since: Instant, most: Duration) {
        self.answered_by(LVS_2.0, since);
        self.fleet.wait_until_held_by(LVS_2.0);
        let silence =
            self.prober.longest_outage(since).expect("there were answers before and after");
        pace::log_line(&format!(
            "dark for {:?} ({} to {})",
            silence.duration, silence.responder_before, silence.responder_after
        ));
        assert!(
            silence.duration <= scaled(most),
            "dark for {silence:?}, at most {most:?} expected"
        );
        let answering: Vec<_> =
            self.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
        assert_eq!(answering, [LVS_1.0, LVS_2.0], "who answers ARP changes once");
    }
}

#[test]
fn the_preferred_director_alone_holds_and_announces_the_vip() {
    let watched = Watched::start();
    let announced = || {
        let adverts = watched.capture.recent_adverts(Duration::from_secs(10));
        (adverts.len() >= 3).then_some(adverts)
    };
    let adverts = eventually("three adverts", Duration::from_secs(15), announced);
    for seen in &adverts {
        assert_eq!(seen.sender, LVS_1.0);
        assert_eq!(seen.frame, Frame::Advert { version: 2, vrid: 51, priority: 200 });
    }
    let status = watched.fleet.wait_for_status(
        "the status names the holder",
        Duration::from_secs(10),
        |status| status.vips.iter().any(|vip| vip.holder == LVS_1.0),
    );
    assert!(status.quorum, "{status:#?}");
    assert_eq!(status.vips[0].also_on, Vec::<String>::new());
}

#[test]
fn a_killed_holder_is_replaced() {
    let mut watched = Watched::start();
    let at = watched.fleet.kill(LVS_1.0);
    watched.moved(at, Duration::from_secs(2));
}

#[test]
fn a_holder_that_is_stopped_cleanly_hands_over_and_says_so_on_the_wire() {
    let mut watched = Watched::start();
    let at = Instant::now();
    let status = watched.fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    assert!(status.success(), "a clean stop is a success: {status}");
    watched.moved(at, Duration::from_secs(2));
    let resigned = Frame::Advert { version: 2, vrid: 51, priority: 0 };
    let seen = watched
        .capture
        .frames()
        .iter()
        .any(|seen| seen.captured_at >= at && seen.sender == LVS_1.0 && seen.frame == resigned);
    assert!(seen, "priority 0 on a clean stop");
}

#[test]
fn a_holder_that_is_cut_off_lets_go_before_another_takes_over() {
    let watched = Watched::start();
    let at = Instant::now();
    watched.fleet.lab.cut_off(LVS_1.0);
    watched.moved(at, Duration::from_secs(2));
    watched.fleet.lab.reconnect(LVS_1.0);
    watched.fleet.wait_until_converged();
    watched.fleet.wait_until_held_by(LVS_2.0);
}

#[test]
fn a_holder_whose_cable_is_pulled_is_replaced() {
    let watched = Watched::start();
    let at = Instant::now();
    watched.fleet.lab.unplug(LVS_1.0);
    watched.moved(at, Duration::from_secs(2));
}

#[test]
fn an_operator_moves_the_vip_there_and_back() {
    let watched = Watched::start();
    let at = Instant::now();
    let _moved = watched.fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    assert_eq!(
        watched.fleet.nodes_with_vip(),
        [LVS_2.0],
        "failover returns once the new one holds"
    );
    watched.moved(at, Duration::from_secs(2));

    let at = Instant::now();
    let _moved = watched.fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
    watched.answered_by(LVS_1.0, at);
    watched.fleet.wait_until_held_by(LVS_1.0);
}

/// As often as `LVSMESH_MOVES` says, 12 times without it; each move begins as soon as the one before it has been answered.
#[test]
fn the_vip_is_moved_there_and_back_again_and_again() {
    let moves = std::env::var("LVSMESH_MOVES").map_or(12, |count| count.parse().expect("a number"));
    let watched = Watched::start();
    let began = Instant::now();
    let mut slowest = Duration::ZERO;
    for number in 1..=moves {
        let to = if number % 2 == 1 { LVS_2.0 } else { LVS_1.0 };
        let at = Instant::now();
        let _moved = watched.fleet.ctl.run(&["failover", "--to", to]).expect_success();
        assert_eq!(watched.fleet.nodes_with_vip(), [to], "move {number}");
        slowest = slowest.max(at.elapsed());
    }
    let last = if moves % 2 == 1 { LVS_2.0 } else { LVS_1.0 };
    watched.answered_by(last, Instant::now());
    let silence = watched.prober.longest_outage(began).expect("there were answers throughout");
    pace::log_line(&format!(
        "{moves} moves; dark for at most {:?}, the slowest answer took {slowest:?}",
        silence.duration
    ));
    assert!(silence.duration <= scaled(Duration::from_secs(1)), "dark for {silence:?}");
}

#[test]
fn a_move_to_a_node_that_cannot_hold_is_refused() {
    let watched = Watched::start();
    let run = watched.fleet.ctl.run(&["failover", "--to", "rs-1"]);
    assert_ne!(run.code, 0, "a realserver never holds: {}", run.out);
    assert!(run.err.contains("rs-1"), "{}", run.err);
    assert_eq!(watched.fleet.ctl.run(&["failover", "--to", "nobody"]).code, 4, "no such node");
    watched.fleet.wait_until_held_by(LVS_1.0);
}

#[test]
fn an_idle_fleet_keeps_its_holder() {
    let watched = Watched::start();
    let epoch =
        || watched.fleet.ctl.status().and_then(|status| status.vips.first().map(|vip| vip.epoch));
    let before = epoch();
    assert!(before.is_some_and(|epoch| epoch > 0), "{before:?}");
    pace::assert_no_fault_for("the holder stays", Duration::from_secs(5), || {
        let attached = watched.fleet.nodes_with_vip();
        (attached != [LVS_1.0]).then(|| format!("{attached:?} have the VIP"))
    });
    assert_eq!(epoch(), before, "one tenure");
    let held: Ipv4Addr = VIP;
    assert_eq!(watched.capture.responder_runs(held).len(), 1, "one node answers");
}

/// Interface queries wait for the kernel's RTNL lock, which a driver may hold for seconds. Each query opens a socket, so a slow `socket` stands for that.
#[test]
fn slow_interface_queries_do_not_move_the_vip() {
    // strace slows every system call of the thread.
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), "wan", false);
    cluster.boot(true);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(LVS_1.0);
    let holder = &cluster.agents[LVS_1.0];
    let _slow = holder.delay_system_calls("lease", "socket", Duration::from_secs(5));
    pace::assert_no_fault_for("the VIP stays", Duration::from_secs(7), || {
        clients.served_by().filter(|by| by != LVS_1.0)
    });
    clients.wait_until_served_by(LVS_1.0);
}
