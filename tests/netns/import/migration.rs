//! A running pair of keepalived is replaced by a fleet, under traffic; and gets its VIP back.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use lvsmesh_tests::capture::Capture;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Lab, eventually, link, pace, scaled};

const OLD_1: (&str, Ipv4Addr) = ("old-1", Ipv4Addr::new(192, 168, 3, 104));
const OLD_2: (&str, Ipv4Addr) = ("old-2", Ipv4Addr::new(192, 168, 3, 105));

struct Site {
    capture: Capture,
    prober: Prober,
    _asking: ArpProber,
    _echoes: Vec<Echo>,
    // After the observers, which must not see the teardown.
    fleet: Fleet,
    old: Vec<Keepalived>,
}

/// When a step began, by the clock and by the last datagram before it.
#[derive(Clone, Copy)]
struct Moment {
    at: Instant,
    asked: u64,
}

impl Site {
    /// A pair of keepalived that has the VIP, and a fleet beside it that has no document yet.
    fn start() -> Self {
        Self::start_with([(OLD_1.0, 150), (OLD_2.0, 100)])
    }

    /// The same with the pair on those machines, and with those priorities.
    fn start_with(pair: [(&str, u8); 2]) -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, OLD_1, OLD_2]);
        // A frozen keepalived answers beside its backup.
        let lab = lab.tolerating(&[OLD_1.0, OLD_2.0]);
        let fleet = Fleet::start_on(lab, &Options::default());
        let old: Vec<Keepalived> = pair
            .into_iter()
            // One after the other, or both may be master for a moment.
            .zip(["MASTER", "BACKUP"])
            .map(|((name, priority), state)| {
                let instance = Instance { priority, ..Instance::backup(2, "1", &[VIP.into()]) };
                let started = Keepalived::start(&fleet.lab, fleet.lab.node(name), &[instance]);
                started.wait_for_state(state, Duration::from_secs(20));
                started
            })
            .collect();
        let echoes = fleet.lab.nodes().iter().map(Echo::start).collect();
        let capture = fleet.lab.capture();
        let prober = Prober::start(fleet.client(), VIP);
        let asking = ArpProber::start(fleet.client(), VIP, Duration::from_millis(10));
        let site = Self { capture, prober, _asking: asking, _echoes: echoes, fleet, old };
        site.answered_by(pair[0].0, Instant::now());
        site
    }

    fn answered_by(&self, name: &str, since: Instant) {
        eventually(&format!("{name} answers for the VIP"), Duration::from_secs(20), || {
            let last = self.prober.replies().pop()?;
            let arp = self.capture.responder_runs(VIP).pop()?;
            (last.by == name && last.at >= since && arp.0 == name && arp.1 > 3).then_some(())
        });
    }

    fn now(&self) -> Moment {
        Moment { at: Instant::now(), asked: self.prober.sent_count() }
    }

    /// How many of the datagrams since then were not answered, but for those that are under way.
    fn lost(&self, since: Moment) -> usize {
        let answers = self.prober.replies_after(since.asked);
        let newest = answers.iter().map(|answer| answer.question).max().unwrap_or(since.asked);
        usize::try_from(newest - since.asked).expect("a test asks less often") - answers.len()
    }

    /// One step is over: `name` answers, and the VIP was dark for no longer than one failover of keepalived.
    fn moved(&self, step: &str, name: &str, since: Moment) {
        self.answered_by(name, since.at);
        let lost = self.lost(since);
        let since = since.at;
        let silence = self.prober.longest_outage(since).expect("there were answers before");
        pace::log_line(&format!("{step}: dark for {:?}, {lost} datagrams lost", silence.duration));
        // Three adverts and the skew of priority 100; the kernel and this machine need their time, too.
        let most = scaled(Duration::from_millis(3610 + 1000));
        assert!(silence.duration <= most, "{step}: dark for {silence:?}");
    }

    /// The first step: a fleet that holds its lease and says nothing.
    fn beside(&self) {
        let extra_vrrp_keys = ", coexist: yield".to_owned();
        self.fleet.apply(&Document { extra_vrrp_keys, ..Document::vip_only() });
        let said = |status: &lvsmesh_tests::ctl::Status| {
            status.all_warnings().contains("192.168.3.104 with priority 150; yielding to it")
        };
        self.fleet.wait_for_status("the status names the pair", Duration::from_secs(20), said);
        assert_eq!(self.fleet.nodes_with_vip(), Vec::<String>::new());
        assert!(
            !self
                .capture
                .recent_adverts(Duration::from_secs(60))
                .iter()
                .any(|seen| { seen.sender == LVS_1.0 || seen.sender == LVS_2.0 })
        );
    }

    /// Another answers for the VIP and does not advertise it: the fleet says so, and is silent for so many seconds.
    fn claims_nothing(&self, seconds: u64) {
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
        pace::assert_no_fault_for(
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

    fn command(&self, arguments: &[&str]) -> Moment {
        let at = self.now();
        let _printed = self.fleet.ctl.run(arguments).expect_success();
        at
    }
}

#[test]
fn a_fleet_takes_the_place_of_a_running_pair_and_a_datagram_a_millisecond_counts_the_cost() {
    let mut site = Site::start();
    let began = site.now();
    site.beside();
    let silence = site.prober.longest_outage(began.at).expect("it answers");
    let lost = site.lost(began);
    pace::log_line(&format!(
        "a fleet beside the pair: dark for {:?}, {lost} lost",
        silence.duration
    ));
    site.answered_by(OLD_1.0, Instant::now());

    let at = site.command(&["vip", "take", "web"]);
    site.moved("taken", LVS_1.0, at);
    for old in &site.old {
        old.wait_for_state("BACKUP", Duration::from_secs(10));
    }
    assert_eq!(site.fleet.nodes_with_vip(), [LVS_1.0]);

    // One after the other goes, and nobody notices.
    let at = site.now();
    while let Some(old) = site.old.pop() {
        old.stop();
    }
    site.moved("the pair stopped", LVS_1.0, at);
    let at = site.now();
    site.fleet.kill(LVS_1.0);
    site.moved("the first holder killed", LVS_2.0, at);
    let answering: Vec<_> =
        site.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
    assert_eq!(answering, [OLD_1.0, LVS_1.0, LVS_2.0], "who answers ARP changes twice");
}

#[test]
fn a_frozen_keepalived_keeps_its_vip_for_as_long_as_its_kernel_answers() {
    let mut site = Site::start();
    site.old[0].freeze();
    // Its backup takes over, and both kernels answer: that is keepalived's own doing, and what the fleet does not join in.
    site.old[1].wait_for_state("MASTER", Duration::from_secs(20));
    eventually("the backup has the VIP, too", Duration::from_secs(10), || {
        let node = &site.fleet.lab.node(OLD_2.0).namespace;
        link::has_address(node, "eth0", VIP).then_some(())
    });
    site.old[1].freeze();
    let extra_vrrp_keys = ", coexist: contest".to_owned();
    let mut document = Document { extra_vrrp_keys, ..Document::vip_only() };
    site.fleet.apply(&document);
    site.claims_nothing(5);
    // Neither under another configuration, nor when another node has the lease.
    document.advert_interval = "2s";
    site.fleet.apply(&document);
    site.claims_nothing(3);
    let leader = site.fleet.wait_for_status("somebody leads", Duration::from_secs(10), |status| {
        [LVS_1.0, LVS_2.0].contains(&status.leader.as_str())
    });
    site.fleet.kill(&leader.leader);
    site.claims_nothing(5);
    for (name, _) in [OLD_1, OLD_2] {
        assert!(site.fleet.nodes_with_vip().is_empty());
        link::delete_address(&site.fleet.lab.node(name).namespace, "eth0", VIP);
    }
    site.answered_by(&site.fleet.wait_for_holder(), Instant::now());
}

#[test]
fn a_pair_gets_its_vip_back() {
    let site = Site::start();
    site.beside();
    let at = site.command(&["vip", "take", "web", "--priority", "200"]);
    site.moved("taken", LVS_1.0, at);
    let at = site.command(&["vip", "yield", "web"]);
    site.moved("given back", OLD_1.0, at);
    site.old[0].wait_for_state("MASTER", Duration::from_secs(10));
    assert_eq!(site.fleet.nodes_with_vip(), Vec::<String>::new());
    let answering: Vec<_> =
        site.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
    assert_eq!(answering, [OLD_1.0, LVS_1.0, OLD_1.0]);
}

/// As most pairs are: the agents are started where keepalived runs. Its adverts come from members' addresses, and its VIP is on a member's interface.
#[test]
fn a_pair_on_the_directors_themselves_is_replaced_one_machine_at_a_time() {
    // The fleet's is 200, and an import gives it the master's own.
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
        pace::assert_no_fault_for("nothing changes", Duration::from_secs(5), || {
            let last = site.prober.replies().pop()?;
            (last.by != LVS_1.0).then(|| format!("{last:?}"))
        });

        // The backup goes first: it would not hear an agent on its own machine.
        site.old.pop().expect("the backup").stop();
        let at = site.command(&["vip", "take", "web"]);
        site.moved("taken from another director's keepalived", LVS_2.0, at);
        site.old[0].wait_for_state("BACKUP", Duration::from_secs(10));
        let at = site.now();
        site.old.pop().expect("the master of before").stop();
        site.moved("the pair stopped", LVS_2.0, at);
        let at = site.command(&["failover", "--to", LVS_1.0]);
        site.moved("moved back", LVS_1.0, at);
        let answering: Vec<_> =
            site.capture.responder_runs(VIP).into_iter().map(|(node, _)| node).collect();
        assert_eq!(answering, [LVS_1.0, LVS_2.0, LVS_1.0], "who answers ARP changes twice");
    }
}
