//! `attach: responder`: the VIP is on every director's `lo`, and no kernel answers ARP for it. The holder's agent
//! answers while it has the lease.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use lvsmesh_tests::capture::Capture;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP, VIP_V6};
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::netns::Namespace;
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Lab, eventually, link, scaled, timing};
use nix::sys::signal::{Signal, kill};

use super::guard::guard_pid;

/// A fleet whose first director answers for the VIP, with probers and a packet capture.
struct ProbedFleet {
    prober: Prober,
    capture: Capture,
    _arp: ArpProber,
    _echoes: Vec<Echo>,
    fleet: Fleet,
    vip: IpAddr,
}

fn responder_document() -> Document {
    Document { attach: "responder", ..Document::vip_only() }
}

impl ProbedFleet {
    fn start() -> Self {
        let fleet = Fleet::start();
        fleet.apply(&responder_document());
        Self::start_probing(fleet, VIP.into())
    }

    fn start_probing(fleet: Fleet, vip: IpAddr) -> Self {
        let echoes =
            fleet.node_names().iter().map(|name| Echo::dual_stack(fleet.lab.node(name))).collect();
        let capture = fleet.lab.start_capture();
        let prober = Prober::start(fleet.client(), vip);
        let arp = ArpProber::start(fleet.client(), vip, Duration::from_millis(5));
        let probed = Self { prober, capture, _arp: arp, _echoes: echoes, fleet, vip };
        probed.wait_until_answered_by(LVS_1.0, Instant::now());
        probed
    }

    /// Waits until the node `name` answers both datagrams and ARP or NDP, after `since`.
    fn wait_until_answered_by(&self, name: &str, since: Instant) {
        eventually(&format!("{name} answers for the VIP"), Duration::from_secs(20), || {
            let last = self.prober.replies().pop()?;
            let (node, count) = self.capture.responder_runs(self.vip).pop()?;
            (last.by == name && last.at >= since && node == name && count > 3).then_some(())
        });
    }

    /// Waits until the status reports `name` as the only holder, and asserts that no interface has the VIP.
    fn assert_sole_holder(&self, name: &str) {
        self.fleet.wait_for_status(
            &format!("{name} alone is named"),
            Duration::from_secs(20),
            |status| status.vips.iter().all(|vip| vip.holder == name && vip.also_on.is_empty()),
        );
        assert_eq!(self.fleet.nodes_with_address(self.vip), Vec::<String>::new());
    }

    /// Asserts which nodes have answered for the VIP, in order.
    fn assert_answer_order(&self, order: &[&str]) {
        let answering: Vec<_> =
            self.capture.responder_runs(self.vip).into_iter().map(|(node, _)| node).collect();
        assert_eq!(answering, order, "who answers, in order");
    }

    fn assert_failed_over(&self, since: Instant) {
        self.wait_until_answered_by(LVS_2.0, since);
        self.assert_sole_holder(LVS_2.0);
        let silence = self.prober.longest_outage(since).expect("there were answers all along");
        timing::log_line(&format!("responder: dark for {:?}", silence.duration));
        assert!(silence.duration <= scaled(Duration::from_secs(2)), "dark for {silence:?}");
        self.assert_answer_order(&[LVS_1.0, LVS_2.0]);
    }

    fn has_vip_on_lo(&self, name: &str) -> bool {
        link::has_address(self.namespace(name), "lo", self.vip)
    }

    fn namespace(&self, name: &str) -> &Namespace {
        &self.fleet.lab.node(name).namespace
    }
}

#[test]
fn the_holder_alone_answers_for_a_vip_that_every_director_has_on_lo() {
    let probed = ProbedFleet::start();
    probed.fleet.wait_until_converged();
    probed.assert_sole_holder(LVS_1.0);
    for name in [LVS_1.0, LVS_2.0] {
        assert!(probed.has_vip_on_lo(name), "{name}");
    }
    assert!(!probed.has_vip_on_lo(RS_1.0), "there is no service for which it would need the VIP");
    probed.assert_answer_order(&[LVS_1.0]);

    // A VIP that is deleted from a director's `lo` is restored.
    link::delete_address(probed.namespace(LVS_2.0), "lo", VIP);
    eventually("the VIP is back on lo", Duration::from_secs(10), || {
        probed.has_vip_on_lo(LVS_2.0).then_some(())
    });
    probed.fleet.wait_for_status("the repair is told", Duration::from_secs(10), |status| {
        status.node(LVS_2.0).is_some_and(|node| node.drift_repaired == 1)
    });
}

#[test]
fn killed_agent_stops_answering_and_is_replaced() {
    let mut probed = ProbedFleet::start();
    let killed_at = probed.fleet.kill(LVS_1.0);
    probed.assert_failed_over(killed_at);
    assert!(probed.has_vip_on_lo(LVS_1.0), "the address stays; its kernel is quiet");
    // The restarted agent does not answer for the VIP.
    probed.fleet.agent_mut(LVS_1.0).start();
    probed.fleet.wait_until_converged();
    probed.assert_answer_order(&[LVS_1.0, LVS_2.0]);
}

#[test]
fn paused_agent_stops_answering_and_is_killed_by_its_guard() {
    let probed = ProbedFleet::start();
    let stopped_at = Instant::now();
    probed.fleet.agent(LVS_1.0).process().signal(Signal::SIGSTOP);
    probed.assert_failed_over(stopped_at);
    eventually("the guard has done its work", Duration::from_secs(20), || {
        guard_pid(&probed.fleet, LVS_1.0).is_none().then_some(())
    });
    probed.fleet.agent(LVS_1.0).wait_for_log("killing the agent");
    probed.assert_answer_order(&[LVS_1.0, LVS_2.0]);
}

/// The responder fences itself: a paused agent does not answer for the VIP even without a guard, nor after it resumes.
#[test]
fn paused_agent_without_a_guard_does_not_answer_after_it_resumes() {
    let probed = ProbedFleet::start();
    let guard = guard_pid(&probed.fleet, LVS_1.0).expect("a director has a guard");
    // A stopped guard can neither act nor be restarted.
    kill(guard, Signal::SIGSTOP).unwrap();
    let stopped_at = Instant::now();
    let agent = probed.fleet.agent(LVS_1.0).process();
    agent.signal(Signal::SIGSTOP);
    probed.wait_until_answered_by(LVS_2.0, stopped_at);
    probed.assert_answer_order(&[LVS_1.0, LVS_2.0]);
    agent.signal(Signal::SIGCONT);
    let resumed_at = Instant::now();
    eventually("many have asked since", Duration::from_secs(20), || {
        let answer_count =
            probed.prober.replies().iter().filter(|answer| answer.at > resumed_at).count();
        (answer_count > 1000).then_some(())
    });
    probed.assert_failed_over(stopped_at);
}

/// Simulates a hypervisor that pauses its virtual machines. On resume no promise has been renewed, but no node has
/// failed.
#[test]
fn pausing_the_whole_fleet_does_not_change_the_holder() {
    let options = Options { timing_profile: "default".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&responder_document());
    let probed = ProbedFleet::start_probing(fleet, VIP.into());
    let epoch = || probed.fleet.ctl.status().map(|status| status.vips[0].epoch);
    let before = epoch();
    let signal_all = |signal| {
        // Resume the holder last, so that the other nodes must wait for it.
        for name in [LVS_2.0, RS_1.0, LVS_1.0] {
            probed.fleet.agent(name).process().signal(signal);
        }
    };
    for _ in 0..5 {
        signal_all(Signal::SIGSTOP);
        // Twice the promise duration, and half the guard's timeout.
        std::thread::sleep(Duration::from_millis(400));
        signal_all(Signal::SIGCONT);
        probed.wait_until_answered_by(LVS_1.0, Instant::now());
    }
    assert_eq!(epoch(), before, "one tenure");
    probed.assert_answer_order(&[LVS_1.0]);
    eventually("each renewal is logged", Duration::from_secs(10), || {
        let logged = probed.fleet.agent(LVS_1.0).read_log();
        (logged.matches("the lease expired and was renewed").count() >= 5).then_some(())
    });
}

#[test]
fn partitioned_former_holder_does_not_answer_after_it_reconnects() {
    let probed = ProbedFleet::start();
    let cut_at = Instant::now();
    probed.fleet.lab.cut_off(LVS_1.0);
    probed.assert_failed_over(cut_at);
    probed.fleet.lab.reconnect(LVS_1.0);
    probed.fleet.wait_until_converged();
    probed.assert_answer_order(&[LVS_1.0, LVS_2.0]);
}

#[test]
fn manual_failover_changes_the_responder() {
    let probed = ProbedFleet::start();
    let requested_at = Instant::now();
    let _moved = probed.fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    probed.assert_failed_over(requested_at);
}

#[test]
fn vip_stays_on_lo_after_a_clean_stop_and_is_removed_on_leave() {
    let mut probed = ProbedFleet::start();
    let stopped_at = Instant::now();
    assert!(probed.fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM).success());
    probed.assert_failed_over(stopped_at);
    assert!(probed.has_vip_on_lo(LVS_1.0));
    let arp_ignore = || {
        let read = || std::fs::read_to_string("/proc/sys/net/ipv4/conf/all/arp_ignore");
        probed.namespace(LVS_1.0).run_inside(read).unwrap().trim().to_owned()
    };
    assert_eq!(arp_ignore(), "1");
    probed.fleet.agent(LVS_1.0).run_subcommand_ok(&["leave", "--yes"]);
    assert!(!probed.has_vip_on_lo(LVS_1.0));
    assert_eq!(arp_ignore(), "0");
    probed.assert_answer_order(&[LVS_1.0, LVS_2.0]);
}

#[test]
fn only_the_holders_agent_answers_neighbour_solicitations() {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
    let fleet = Fleet::start_on(lab, &Options::default());
    fleet.apply(&Document { addresses: format!("{VIP}, '{VIP_V6}'"), ..responder_document() });
    let mut probed = ProbedFleet::start_probing(fleet, VIP_V6.into());
    probed.assert_sole_holder(LVS_1.0);
    let killed_at = probed.fleet.kill(LVS_1.0);
    probed.assert_failed_over(killed_at);
}

/// Changing `attach` on a VIP in use causes at most a short downtime, and never two answers.
#[test]
fn attach_mode_can_be_changed_while_the_vip_is_in_use() {
    let probed = ProbedFleet::start();
    let changed_at = Instant::now();
    probed.fleet.apply(&Document::vip_only());
    probed.fleet.wait_until_held_by(LVS_1.0);
    eventually("no lo has the VIP", Duration::from_secs(20), || {
        [LVS_1.0, LVS_2.0].iter().all(|name| !probed.has_vip_on_lo(name)).then_some(())
    });
    probed.fleet.apply(&responder_document());
    probed.fleet.wait_until_converged();
    probed.wait_until_answered_by(LVS_1.0, Instant::now());
    probed.assert_sole_holder(LVS_1.0);
    let silence = probed.prober.longest_outage(changed_at).expect("there were answers all along");
    timing::log_line(&format!("changing how the VIP is attached: dark for {:?}", silence.duration));
    assert!(silence.duration <= scaled(Duration::from_secs(2)), "dark for {silence:?}");
    probed.assert_answer_order(&[LVS_1.0]);
}
