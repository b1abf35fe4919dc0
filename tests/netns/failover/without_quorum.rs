//! Each `no_quorum` policy, for two directors with and without a witness. No ARP request may be answered twice.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_core::vrrp::no_quorum_fallback::MIN_QUORUM_TIMEOUT;
use lvsmesh_tests::cluster::Topology;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::watcher::{Claim, ClaimKind, Mark, Watcher};
use lvsmesh_tests::{eventually, scaled};

/// Longer than the takeover of an unheld VIP: VRRP's master-down interval at one advert per second, plus twenty probes.
const MAX_TAKEOVER_TIME: Duration = Duration::from_secs(9);

/// A `no_quorum` policy and its expected behaviour in a fleet of two directors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Policy {
    keyword: &'static str,
    /// Whether the holder keeps the VIP without a quorum.
    holder_keeps_vip: bool,
    /// Whether the standby takes over without a quorum.
    standby_takes_over: bool,
}

const STRICT: Policy =
    Policy { keyword: "strict", holder_keeps_vip: false, standby_takes_over: false };
const STICKY: Policy =
    Policy { keyword: "sticky", holder_keeps_vip: true, standby_takes_over: false };
const FALLBACK: Policy =
    Policy { keyword: "vrrp-fallback", holder_keeps_vip: true, standby_takes_over: true };
const AUTO: Policy = Policy { keyword: "auto", holder_keeps_vip: true, standby_takes_over: true };

struct Site {
    watcher: Watcher,
    _echoes: Vec<Echo>,
    fleet: Fleet,
    policy: Policy,
    start_mark: Mark,
}

impl Site {
    fn start(policy: Policy, topology: Topology, arbiter: Ipv4Addr) -> Self {
        Self::start_with_attach("responder", policy, topology, arbiter)
    }

    fn start_with_attach(
        attach: &'static str,
        policy: Policy,
        topology: Topology,
        arbiter: Ipv4Addr,
    ) -> Self {
        let fleet = Fleet::start_on(
            reference_lab(),
            &Options {
                without_witness: topology == Topology::Pair,
                dedicated_directors: true,
                ..Options::default()
            },
        );
        let document = Document {
            attach,
            extra_fleet_keys: format!(", no_quorum: {}", policy.keyword),
            extra_vip_keys: format!("\n    arbiters: [{arbiter}]"),
            ..Document::vip_only()
        };
        fleet.apply(&document);
        fleet.wait_until_converged();
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        let watcher = Watcher::start(&fleet.lab, fleet.client(), VIP);
        let start_mark = watcher.mark();
        let site = Self { watcher, _echoes: echoes, fleet, policy, start_mark };
        site.wait_until_answered_by(LVS_1.0);
        site
    }

    /// Waits until the node `name` answers a new request.
    fn wait_until_answered_by(&self, name: &str) {
        let mark = self.watcher.mark();
        eventually(&format!("{name} answers"), Duration::from_secs(40), || {
            (self.watcher.answered_by(mark)? == name).then_some(())
        });
    }

    /// Asserts that all nodes stop claiming the VIP and that none takes over. To lose less traffic, the former holder
    /// still serves clients that have cached its MAC address.
    fn assert_vip_stays_down(&self) {
        eventually("the VIPs go down", Duration::from_secs(20), || {
            self.watcher.is_silent_for(Duration::from_secs(1)).then_some(())
        });
        let mark = self.watcher.mark();
        sleep(scaled(MAX_TAKEOVER_TIME));
        assert_eq!(self.watcher.since(mark).claim_runs(), vec![], "{:?}", self.policy);
    }

    /// Asserts that the node `name`, and no other, keeps answering.
    fn assert_keeps_answering(&self, name: &str) {
        let mark = self.watcher.mark();
        sleep(scaled(MAX_TAKEOVER_TIME));
        assert_eq!(arp_responders(&self.watcher, mark), [name], "{:?}", self.policy);
        self.wait_until_answered_by(name);
    }

    /// Waits until the status reports `name` as the holder, with the given authority, and a quorum only under a lease.
    fn wait_for_holder(&self, name: &str, authority: &str) {
        let expects_quorum = authority == "lease";
        let description = format!("{name} holds by {authority}");
        self.fleet.wait_for_status(&description, Duration::from_secs(40), |status| {
            let vip = status.vips.first();
            let held = vip.is_some_and(|vip| vip.holder == name && vip.authority == authority);
            let warned = status.warnings.iter().any(|line| line.starts_with("DEGRADED"));
            held && status.quorum == expects_quorum && warned == (authority != "lease")
        });
    }

    /// Asserts the order in which machines have answered ARP since `start_mark`.
    fn assert_answer_order(&self, order: &[&str]) {
        assert_eq!(arp_responders(&self.watcher, self.start_mark), order, "{:?}", self.policy);
    }

    fn start_agents(&mut self, names: &[&str]) {
        for name in names {
            self.fleet.agent_mut(name).start();
        }
    }

    /// A change needs a majority under each policy.
    fn assert_changes_are_rejected(&self) {
        let document = Document { addresses: "192.168.3.99".into(), ..Document::vip_only() };
        let run = self.fleet.ctl.apply(&document.to_yaml(), &["-m", "without a majority"]);
        assert_eq!(run.code, 6, "{run:?}");
    }
}

/// Returns the nodes that answered ARP requests since `mark`, in order and without consecutive duplicates.
fn arp_responders(watcher: &Watcher, mark: Mark) -> Vec<String> {
    let claims: Vec<Claim> = watcher.since(mark).claims;
    let answers = claims.into_iter().filter(|claim| matches!(claim.way, ClaimKind::Answer(_)));
    let mut runs: Vec<String> = answers.map(|claim| claim.by).collect();
    runs.dedup();
    runs
}

/// Kills and restarts all nodes except the holder, then all nodes except the standby, and checks `policy` each time.
fn lose_and_regain_quorum(attach: &'static str, policy: Policy, topology: Topology) {
    let mut site = Site::start_with_attach(attach, policy, topology, CLIENT.1);
    let others: &[&str] = if topology == Topology::Pair { &[LVS_2.0] } else { &[LVS_2.0, RS_1.0] };
    for name in others {
        site.fleet.kill(name);
    }
    if policy.holder_keeps_vip {
        site.wait_for_holder(LVS_1.0, "sticky");
        site.assert_keeps_answering(LVS_1.0);
        site.assert_changes_are_rejected();
    } else {
        site.assert_vip_stays_down();
    }
    site.start_agents(others);
    if policy.holder_keeps_vip {
        site.wait_for_holder(LVS_1.0, "lease");
        site.assert_answer_order(&[LVS_1.0]);
    } else {
        // Either director may be elected first, so move the VIP manually.
        site.fleet.wait_for_status("somebody holds", Duration::from_secs(40), |status| {
            status.quorum && status.vips.first().is_some_and(|vip| !vip.holder.is_empty())
        });
        let _moved = site.fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
        site.wait_for_holder(LVS_1.0, "lease");
    }
    site.fleet.wait_for_status("all vote", Duration::from_secs(40), |status| {
        status.nodes.iter().all(|node| node.reachable && node.raft != "learner")
    });

    site.start_mark = site.watcher.mark();
    site.wait_until_answered_by(LVS_1.0);
    let lost: &[&str] = if topology == Topology::Pair { &[LVS_1.0] } else { &[RS_1.0, LVS_1.0] };
    // Kill the holder last, so that the standby's last message from the fleet is the holder's.
    for name in lost {
        site.fleet.kill(name);
    }
    if policy.standby_takes_over {
        site.wait_until_answered_by(LVS_2.0);
        site.wait_for_holder(LVS_2.0, "vrrp-fallback");
        site.assert_changes_are_rejected();
        site.start_agents(lost);
        // The fallback holder keeps the VIP when the quorum returns.
        site.wait_for_holder(LVS_2.0, "lease");
        site.assert_keeps_answering(LVS_2.0);
        site.assert_answer_order(&[LVS_1.0, LVS_2.0]);
    } else {
        site.assert_vip_stays_down();
        site.start_agents(lost);
        site.fleet.wait_for_status("somebody holds", Duration::from_secs(40), |status| {
            status.quorum && status.vips.first().is_some_and(|vip| !vip.holder.is_empty())
        });
    }
}

#[test]
fn strict_pair_drops_the_vip_without_quorum() {
    lose_and_regain_quorum("responder", STRICT, Topology::Pair);
}

#[test]
fn sticky_pair_keeps_the_vip_but_does_not_fail_over() {
    lose_and_regain_quorum("responder", STICKY, Topology::Pair);
}

#[test]
fn vrrp_fallback_pair_keeps_the_vip_and_fails_over() {
    lose_and_regain_quorum("responder", FALLBACK, Topology::Pair);
}

#[test]
fn auto_pair_keeps_the_vip_and_fails_over() {
    lose_and_regain_quorum("responder", AUTO, Topology::Pair);
}

#[test]
fn strict_with_witness_drops_the_vip_without_quorum() {
    lose_and_regain_quorum("responder", STRICT, Topology::WithWitness);
}

#[test]
fn sticky_with_witness_keeps_the_vip_but_does_not_fail_over() {
    lose_and_regain_quorum("responder", STICKY, Topology::WithWitness);
}

#[test]
fn vrrp_fallback_with_witness_keeps_the_vip_and_fails_over() {
    lose_and_regain_quorum("responder", FALLBACK, Topology::WithWitness);
}

#[test]
fn auto_with_witness_keeps_the_vip_and_fails_over() {
    lose_and_regain_quorum("responder", AUTO, Topology::WithWitness);
}

/// With `attach: address` the kernel answers ARP, and the address needs a lifetime although there is no lease.
#[test]
fn vrrp_fallback_pair_fails_over_with_attach_address() {
    lose_and_regain_quorum("address", FALLBACK, Topology::Pair);
}

#[test]
fn sticky_with_witness_keeps_the_vip_with_attach_address() {
    lose_and_regain_quorum("address", STICKY, Topology::WithWitness);
}

#[test]
fn strict_with_witness_drops_the_vip_with_attach_address() {
    lose_and_regain_quorum("address", STRICT, Topology::WithWitness);
}

/// Plain VRRP fails this case: the agents cannot reach each other, although the segment itself is intact.
#[test]
fn control_plane_partition_does_not_create_two_holders() {
    let site = Site::start(FALLBACK, Topology::WithWitness, CLIENT.1);
    site.fleet.lab.cut_control_plane(LVS_1.0, CLIENT.1);
    // The old holder keeps the VIP without a quorum, but only until the new holder announces itself.
    site.wait_until_answered_by(LVS_2.0);
    site.assert_keeps_answering(LVS_2.0);
    site.assert_answer_order(&[LVS_1.0, LVS_2.0]);
    site.fleet.agent(LVS_1.0).wait_for_log("holding the VIPs without a quorum");

    // The old holder receives the new holder's adverts, so it never takes over, however long it lacks a quorum.
    sleep(scaled(MIN_QUORUM_TIMEOUT));
    site.assert_keeps_answering(LVS_2.0);
    site.fleet.lab.clear_switch_filter();
    site.fleet.wait_for_status("all three answer", Duration::from_secs(40), |status| {
        status.quorum && status.nodes.iter().all(|node| node.reachable)
    });
    site.assert_keeps_answering(LVS_2.0);
    site.assert_answer_order(&[LVS_1.0, LVS_2.0]);
}

/// The policy lets both directors hold the VIP, but the isolated director reaches no arbiter and releases it.
#[test]
fn isolated_holder_is_replaced_and_releases_the_vip() {
    let site = Site::start(FALLBACK, Topology::Pair, CLIENT.1);
    site.fleet.lab.cut_off(LVS_1.0);
    site.wait_until_answered_by(LVS_2.0);
    site.wait_for_holder(LVS_2.0, "vrrp-fallback");
    site.assert_answer_order(&[LVS_1.0, LVS_2.0]);
    site.fleet.agent(LVS_1.0).wait_for_log("released the VIPs that were held");
    site.fleet.lab.reconnect(LVS_1.0);
    // lvs-1 may campaign before it receives an advert from lvs-2, and then gets the VIP back.
    let status =
        site.fleet.wait_for_status("somebody holds by lease", Duration::from_secs(40), |status| {
            status.quorum
                && status
                    .vips
                    .first()
                    .is_some_and(|vip| vip.authority == "lease" && !vip.holder.is_empty())
        });
    let holder = status.vips[0].holder.as_str();
    site.wait_for_holder(holder, "lease");
    site.wait_until_answered_by(holder);
    site.assert_keeps_answering(holder);
    let mut order = vec![LVS_1.0, LVS_2.0, holder];
    order.dedup();
    site.assert_answer_order(&order);
}

#[test]
fn director_without_reachable_arbiter_neither_keeps_nor_takes_the_vip() {
    // No host has the arbiter's address.
    let mut site = Site::start(FALLBACK, Topology::Pair, Ipv4Addr::new(192, 168, 3, 250));
    site.fleet.kill(LVS_2.0);
    site.assert_vip_stays_down();
    site.start_agents(&[LVS_2.0]);
    site.fleet.wait_for_status("somebody holds", Duration::from_secs(40), |status| {
        status.quorum && status.vips.first().is_some_and(|vip| vip.authority == "lease")
    });
    site.fleet.kill(LVS_1.0);
    let warning = "no quorum; will take over if no host answers ARP or NDP for the VIP and an arbiter is reachable";
    site.fleet.wait_for_status("it says what it waits for", Duration::from_secs(40), |status| {
        status.warnings.iter().any(|line| line.contains(warning))
    });
    site.assert_vip_stays_down();
}
