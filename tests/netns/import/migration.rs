//! Migration from a running keepalived pair to a fleet under traffic, and back.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

use lvsmesh_tests::capture::Capture;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Lab, eventually, link, scaled, timing};

const OLD_1: (&str, Ipv4Addr) = ("old-1", Ipv4Addr::new(192, 168, 3, 104));
const OLD_2: (&str, Ipv4Addr) = ("old-2", Ipv4Addr::new(192, 168, 3, 105));

struct Site {
    capture: Capture,
    prober: Prober,
    arp_prober: ArpProber,
    _echoes: Vec<Echo>,
    // Declared after the observers, so that they are dropped first and do not see the teardown.
    fleet: Fleet,
    keepalived_pair: Vec<Keepalived>,
}

/// The start of a migration step.
#[derive(Clone, Copy)]
struct Checkpoint {
    started_at: Instant,
    last_probe: u64,
}

impl Site {
    /// Starts a keepalived pair that holds the VIP, and a fleet without a document.
    fn start() -> Self {
        Self::start_with([(OLD_1.0, 150), (OLD_2.0, 100)])
    }

    /// Like [`start`](Self::start), with the given machine and priority for each keepalived.
    fn start_with(pair: [(&str, u8); 2]) -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, OLD_1, OLD_2]);
        // A frozen keepalived answers beside its backup.
        let lab = lab.allow_double_answers(&[OLD_1.0, OLD_2.0]);
        let fleet = Fleet::start_on(lab, &Options::default());
        let keepalived_pair: Vec<Keepalived> = pair
            .into_iter()
            // Start them in sequence, because both could otherwise be master briefly.
            .zip(["MASTER", "BACKUP"])
            .map(|((name, priority), state)| {
                let instance = Instance { priority, ..Instance::backup(2, "1", &[VIP.into()]) };
                let started = Keepalived::start(&fleet.lab, fleet.lab.node(name), &[instance]);
                started.wait_for_state(state, Duration::from_secs(20));
                started
            })
            .collect();
        let echoes = fleet.lab.nodes().iter().map(Echo::start).collect();
        let capture = fleet.lab.start_capture();
        let prober = Prober::start(fleet.client(), VIP);
        let arp_prober = ArpProber::start(fleet.client(), VIP, Duration::from_millis(10));
        let site = Self { capture, prober, arp_prober, _echoes: echoes, fleet, keepalived_pair };
        site.wait_until_answered_by(pair[0].0, Instant::now());
        site
    }

    fn wait_until_answered_by(&self, name: &str, since: Instant) {
        eventually(&format!("{name} answers for the VIP"), Duration::from_secs(20), || {
            let last = self.prober.replies().pop()?;
            let arp = self.capture.responder_runs(VIP).pop()?;
            (last.by == name && last.at >= since && arp.0 == name && arp.1 > 3).then_some(())
        });
    }

    fn checkpoint(&self) -> Checkpoint {
        Checkpoint { started_at: Instant::now(), last_probe: self.prober.sent_count() }
    }

    /// Returns the number of unanswered datagrams since the checkpoint, not counting those in flight.
    fn lost_datagrams(&self, since: Checkpoint) -> usize {
        let answers = self.prober.replies_after(since.last_probe);
        let newest = answers.iter().map(|answer| answer.question).max().unwrap_or(since.last_probe);
        usize::try_from(newest - since.last_probe).expect("a test asks less often") - answers.len()
    }

    /// Asserts that `name` answers after a step, and that the downtime was at most that of one keepalived failover.
    fn assert_moved_to(&self, step: &str, name: &str, since: Checkpoint) {
        self.wait_until_answered_by(name, since.started_at);
        let lost = self.lost_datagrams(since);
        let since = since.started_at;
        let silence = self.prober.longest_outage(since).expect("there were answers before");
        timing::log_line(&format!(
            "{step}: dark for {:?}, {lost} datagrams lost",
            silence.duration
        ));
        // Three advert intervals plus the skew time of priority 100, and a margin for the kernel and this machine.
        let max_downtime = scaled(Duration::from_millis(3610 + 1000));
        assert!(silence.duration <= max_downtime, "{step}: dark for {silence:?}");
    }

    /// The first migration step: applies `coexist: yield`, so that the fleet has its lease but sends no adverts.
    fn apply_yielding_document(&self) {
        let extra_vrrp_keys = ", coexist: yield".to_owned();
        self.fleet.apply(&Document { extra_vrrp_keys, ..Document::vip_only() });
        let is_yielding = |status: &lvsmesh_tests::ctl::Status| {
            status.all_warnings().contains("192.168.3.104 with priority 150; yielding to it")
        };
        self.fleet.wait_for_status(
            "the status names the pair",
            Duration::from_secs(20),
            is_yielding,
        );
        assert_eq!(self.fleet.nodes_with_vip(), Vec::<String>::new());
        assert!(
            !self
                .capture
                .recent_adverts(Duration::from_secs(60))
                .iter()
                .any(|seen| { seen.sender == LVS_1.0 || seen.sender == LVS_2.0 })
        );
    }

    /// While another host answers for the VIP without adverts, asserts that the fleet reports this and does not claim
    /// the VIP for `seconds`.
    fn assert_vip_is_not_claimed(&self, seconds: u64) {
        let attached = || {
            let attached = self.fleet.nodes_with_vip();
            (!attached.is_empty()).then(|| format!("{attached:?}"))
        };
        self.fleet.wait_for_status(
            "the status says who has it",
            Duration::from_secs(30),
            |status| {
                assert_eq!(attached(), None);
                status
                    .all_warnings()
                    .contains("answers ARP or NDP for 192.168.3.100 but sends no VRRP adverts")
            },
        );
        timing::assert_no_fault_for(
            "the fleet claims nothing",
            Duration::from_secs(seconds),
            attached,
        );
        let run = self.fleet.ctl.run(&["status"]);
        assert_eq!(run.code, 3, "{}{}", run.out, run.err);
        assert!(
            run.err.contains("degraded: VIP group web is held but not announced by lvs-"),
            "{}",
            run.err
        );
        assert!(run.err.contains("degraded: "), "{}", run.err);
    }

    fn run_lvsctl(&self, arguments: &[&str]) -> Checkpoint {
        let before = self.checkpoint();
        let _printed = self.fleet.ctl.run(arguments).expect_success();
        before
    }
}

#[test]
fn fleet_replaces_a_running_keepalived_pair_with_bounded_downtime() {
    let mut site = Site::start();
    let start = site.checkpoint();
    site.apply_yielding_document();
    let silence = site.prober.longest_outage(start.started_at).expect("it answers");
    let lost = site.lost_datagrams(start);
    timing::log_line(&format!(
        "a fleet beside the pair: dark for {:?}, {lost} lost",
        silence.duration
    ));
    site.wait_until_answered_by(OLD_1.0, Instant::now());

    let step_start = site.run_lvsctl(&["vip", "take", "web"]);
    site.assert_moved_to("taken", LVS_1.0, step_start);
    for keepalived in &site.keepalived_pair {
        keepalived.wait_for_state("BACKUP", Duration::from_secs(10));
    }
    assert_eq!(site.fleet.nodes_with_vip(), [LVS_1.0]);

    // Stopping both keepalived instances does not affect clients.
    let step_start = site.checkpoint();
    while let Some(keepalived) = site.keepalived_pair.pop() {
        keepalived.stop();
    }
    site.assert_moved_to("the pair stopped", LVS_1.0, step_start);
    let step_start = site.checkpoint();
    site.fleet.kill(LVS_1.0);
    site.assert_moved_to("the first holder killed", LVS_2.0, step_start);
    let answering: Vec<_> =
        site.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
    assert_eq!(answering, [OLD_1.0, LVS_1.0, LVS_2.0], "who answers ARP changes twice");
}

#[test]
fn a_frozen_keepalived_keeps_its_vip_for_as_long_as_its_kernel_answers() {
    let mut site = Site::start();
    site.keepalived_pair[0].freeze();
    // The keepalived backup takes over, and both kernels answer. The fleet must not become a third responder.
    site.keepalived_pair[1].wait_for_state("MASTER", Duration::from_secs(20));
    eventually("the backup has the VIP, too", Duration::from_secs(10), || {
        let node = &site.fleet.lab.node(OLD_2.0).namespace;
        link::has_address(node, "eth0", VIP).then_some(())
    });
    site.keepalived_pair[1].freeze();
    let extra_vrrp_keys = ", coexist: contest".to_owned();
    let mut document = Document { extra_vrrp_keys, ..Document::vip_only() };
    site.fleet.apply(&document);
    site.assert_vip_is_not_claimed(5);
    // The fleet claims the VIP neither after a configuration change nor after another node gets the lease.
    document.advert_interval = "2s";
    site.fleet.apply(&document);
    site.assert_vip_is_not_claimed(3);
    let leader = site.fleet.wait_for_status("somebody leads", Duration::from_secs(10), |status| {
        [LVS_1.0, LVS_2.0].contains(&status.leader.as_str())
    });
    site.fleet.kill(&leader.leader);
    site.assert_vip_is_not_claimed(5);
    for (name, _) in [OLD_1, OLD_2] {
        assert!(site.fleet.nodes_with_vip().is_empty());
        link::delete_address(&site.fleet.lab.node(name).namespace, "eth0", VIP);
    }
    site.wait_until_answered_by(&site.fleet.wait_for_holder(), Instant::now());
}

#[test]
fn vip_yield_returns_the_vip_to_the_keepalived_pair() {
    let site = Site::start();
    site.apply_yielding_document();
    let step_start = site.run_lvsctl(&["vip", "take", "web", "--priority", "200"]);
    site.assert_moved_to("taken", LVS_1.0, step_start);
    let step_start = site.run_lvsctl(&["vip", "yield", "web"]);
    site.assert_moved_to("given back", OLD_1.0, step_start);
    site.keepalived_pair[0].wait_for_state("MASTER", Duration::from_secs(10));
    assert_eq!(site.fleet.nodes_with_vip(), Vec::<String>::new());
    let answering: Vec<_> =
        site.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
    assert_eq!(answering, [OLD_1.0, LVS_1.0, OLD_1.0]);
}

/// The usual case: the agents run on keepalived's machines. keepalived's adverts then come from members' addresses, and
/// its VIP is on a member's interface.
#[test]
fn keepalived_on_the_directors_is_replaced_one_machine_at_a_time() {
    // The fleet's priority is 200. An import gives the fleet the same priority as the master.
    for priority in [150, 200] {
        let mut site = Site::start_with([(LVS_1.0, priority), (LVS_2.0, 100)]);
        site.fleet.apply(&Document { attach: "responder", ..Document::vip_only() });
        let status = site.fleet.wait_for_status(
            "the status names the master",
            Duration::from_secs(20),
            |status| {
                let complaints = status.all_warnings();
                complaints
                    .contains(&format!("192.168.3.101 with priority {priority}; yielding to it"))
                    && complaints
                        .contains("another program on this machine has 192.168.3.100 on eth0")
            },
        );
        assert_eq!(status.leader, LVS_2.0, "where nobody else has the VIP");
        timing::assert_no_fault_for("nothing changes", Duration::from_secs(5), || {
            let last = site.prober.replies().pop()?;
            (last.by != LVS_1.0).then(|| format!("{last:?}"))
        });

        // Stop the backup first, because it would not receive adverts from an agent on its own machine.
        site.keepalived_pair.pop().expect("the backup").stop();
        let step_start = site.run_lvsctl(&["vip", "take", "web"]);
        site.assert_moved_to("taken from another director's keepalived", LVS_2.0, step_start);
        site.keepalived_pair[0].wait_for_state("BACKUP", Duration::from_secs(10));
        let step_start = site.checkpoint();
        site.keepalived_pair.pop().expect("the master of before").stop();
        site.assert_moved_to("the pair stopped", LVS_2.0, step_start);
        let step_start = site.run_lvsctl(&["failover", "--to", LVS_1.0]);
        site.assert_moved_to("moved back", LVS_1.0, step_start);
        let answering: Vec<_> =
            site.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
        assert_eq!(answering, [LVS_1.0, LVS_2.0, LVS_1.0], "who answers ARP changes twice");
    }
}

/// The fleet has the master's priority, as after an import, and would otherwise be faster than the backup.
#[test]
fn keepaliveds_own_backup_replaces_its_master_while_the_fleet_yields() {
    let mut site = Site::start_with([(LVS_1.0, 150), (LVS_2.0, 100)]);
    site.fleet.apply(&Document::vip_only());
    site.run_lvsctl(&["vip", "yield", "web", "--priority", "150"]);
    site.fleet.wait_for_status("the fleet yields", Duration::from_secs(20), |status| {
        status.all_warnings().contains("yielding to it")
    });
    let step_start = site.checkpoint();
    site.keepalived_pair.remove(0).stop();
    site.assert_moved_to("the master stopped", LVS_2.0, step_start);
    site.fleet.wait_for_status("the fleet yields again", Duration::from_secs(20), |status| {
        status.all_warnings().contains("192.168.3.102 with priority 100; yielding to it")
    });
}

#[test]
fn keepaliveds_master_runs_no_script_of_the_fleet_and_ignores_its_mandatory_items() {
    let mut site = Site::start_with([(LVS_1.0, 150), (LVS_2.0, 100)]);
    // Not on the client: deleting its neighbour entry can drop a datagram that it is sending.
    let prober = ArpProber::start(site.fleet.lab.node(OLD_1.0), VIP, Duration::from_millis(10));
    drop(std::mem::replace(&mut site.arp_prober, prober));
    for name in [LVS_1.0, LVS_2.0] {
        let calls = site.fleet.lab.directory(name).join("notify-calls");
        let command = ["/bin/sh", "-c", "echo $* >>$0", &calls.to_string_lossy()];
        site.fleet.agent(name).append_config(&format!("[notify]\ncommand = {command:?}\n"));
        site.fleet.set_mandatory_item(name, name == LVS_2.0);
    }
    let start = site.checkpoint();
    site.fleet.apply(&Document { attach: "responder", ..Document::vip_only() });
    eventually("the backup's script runs", Duration::from_secs(20), || {
        site.fleet.notify_calls(LVS_2.0).pop()
    });
    std::thread::sleep(Duration::from_secs(3));
    site.fleet.agent_mut(LVS_1.0).restart();
    site.fleet.wait_until_converged();
    site.wait_until_answered_by(LVS_1.0, Instant::now());
    assert_eq!(site.lost_datagrams(start), 0);
    assert_eq!(site.fleet.notify_calls(LVS_1.0), [""; 0]);
}

/// The kernel drops outgoing packets while it adds the filter's qdisc.
#[test]
fn keepaliveds_master_has_no_egress_filter_until_it_steps_down() {
    let mut site = Site::start_with([(LVS_1.0, 150), (LVS_2.0, 100)]);
    let namespace = site.fleet.lab.node(LVS_1.0).namespace.clone();
    let tc = |arguments: &str| {
        let output =
            namespace.run_inside(|| Command::new("tc").args(arguments.split(' ')).output());
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let wait_for_filter = |step: &str, is_expected: bool| {
        eventually(step, Duration::from_secs(10), || {
            (tc("filter show dev eth0 egress").contains("0x6c76736d") == is_expected).then_some(())
        });
    };
    site.fleet.apply(&Document { attach: "responder", ..Document::vip_only() });
    timing::assert_no_fault_for("no qdisc is added", Duration::from_secs(3), || {
        Some(tc("qdisc show dev eth0")).filter(|qdiscs| qdiscs.contains("clsact"))
    });

    tc("qdisc add dev eth0 clsact");
    site.fleet.lab.run_on(
        LVS_1.0,
        "tc filter add dev eth0 egress prio 1 handle 0x6c76736d bpf bytecode '1,6 0 0 0'",
    );
    site.fleet.agent_mut(LVS_1.0).restart();
    wait_for_filter("an earlier run's filter is removed", false);

    site.keepalived_pair.remove(0).stop();
    wait_for_filter("the filter is attached", true);
}
