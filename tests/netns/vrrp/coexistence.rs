//! Coexistence with a real keepalived that starts before or after the fleet: both VRRP versions and address families,
//! by multicast and by unicast.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP, VIP_V6};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::{Lab, eventually, link, timing};
use nix::sys::signal::Signal;

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));

/// VRRP settings that the fleet and keepalived share.
struct VrrpSettings {
    version: u8,
    ipv6: bool,
    unicast: bool,
    /// The advert interval, in the document's syntax and in keepalived's.
    interval: (&'static str, &'static str),
}

impl VrrpSettings {
    fn vip(&self) -> IpAddr {
        if self.ipv6 { VIP_V6.into() } else { VIP.into() }
    }

    fn address(&self, ipv4: Ipv4Addr) -> IpAddr {
        if self.ipv6 { ipv6_address(ipv4).into() } else { ipv4.into() }
    }

    fn instance(&self) -> Instance {
        let directors = [LVS_1, LVS_2].map(|(_, address)| self.address(address));
        Instance {
            unicast: self.unicast.then(|| (self.address(PEER.1), directors.to_vec())),
            ..Instance::backup(self.version, self.interval.1, &[self.vip()])
        }
    }

    fn document(&self) -> Document {
        let peers = if self.unicast {
            // The fleet has only its members' IPv4 addresses, so list their IPv6 addresses explicitly.
            let mut listed = vec![self.address(PEER.1)];
            if self.ipv6 {
                listed.extend([LVS_1, LVS_2].map(|(_, address)| self.address(address)));
            }
            let listed: Vec<_> = listed.iter().map(|address| format!("'{address}'")).collect();
            format!(", peers: unicast, unicast_peers: [{}]", listed.join(", "))
        } else {
            String::new()
        };
        Document {
            addresses: format!("'{}'", self.vip()),
            vrrp_version: self.version,
            advert_interval: self.interval.0,
            extra_vrrp_keys: format!(", coexist: contest{peers}"),
            ..Document::vip_only()
        }
    }

    /// Asserts that the fleet preempts a keepalived master with no request answered twice, and that a restarted
    /// keepalived stays backup.
    fn assert_preempts_keepalived(&self) {
        let machines = [LVS_1, LVS_2, RS_1, CLIENT, PEER];
        let lab = if self.ipv6 { Lab::dual_stack(&machines) } else { Lab::new(&machines) };
        let fleet = Fleet::start_on(lab, &Options::default());
        let first = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[self.instance()]);
        first.wait_for_state("MASTER", Duration::from_secs(20));
        let capture = fleet.lab.start_capture();
        let arp_prober = ArpProber::start(fleet.client(), self.vip(), Duration::from_millis(10));

        fleet.apply(&self.document());
        eventually("the fleet has the VIP", Duration::from_secs(30), || {
            (fleet.nodes_with_address(self.vip()).len() == 1).then_some(())
        });
        first.wait_for_state("BACKUP", Duration::from_secs(10));
        let peer = &fleet.lab.node(PEER.0).namespace;
        assert!(!link::has_address(peer, "eth0", self.vip()), "{}", first.output());
        // Longer than three advert intervals plus the skew time, so keepalived would take over if it rejected the
        // adverts.
        timing::assert_no_fault_for("keepalived stays BACKUP", Duration::from_secs(5), || {
            let states = first.state_history();
            (states.last().map(String::as_str) != Some("BACKUP")).then(|| first.output())
        });
        eventually("the new holder is asked and answers", Duration::from_secs(10), || {
            let (node, count) = capture.responder_runs(self.vip()).pop()?;
            (node != PEER.0 && count > 10).then_some(())
        });
        first.stop();

        let second = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[self.instance()]);
        second.wait_for_state("BACKUP", Duration::from_secs(20));
        timing::assert_no_fault_for("keepalived stays BACKUP", Duration::from_secs(5), || {
            (second.state_history() != ["BACKUP"]).then(|| second.output())
        });
        drop(arp_prober);
        assert_eq!(fleet.nodes_with_address(self.vip()).len(), 1);
    }
}

const ONE_SECOND: (&str, &str) = ("1s", "1");
const SUBSECOND: (&str, &str) = ("300ms", "0.3");

#[test]
fn keepalived_with_vrrp_v2_is_preempted_and_stays_backup() {
    VrrpSettings { version: 2, ipv6: false, unicast: false, interval: ONE_SECOND }
        .assert_preempts_keepalived();
}

#[test]
fn keepalived_with_vrrp_v3_is_preempted_and_stays_backup() {
    VrrpSettings { version: 3, ipv6: false, unicast: false, interval: SUBSECOND }
        .assert_preempts_keepalived();
}

#[test]
fn keepalived_over_ipv6_is_preempted_and_stays_backup() {
    VrrpSettings { version: 3, ipv6: true, unicast: false, interval: SUBSECOND }
        .assert_preempts_keepalived();
}

#[test]
fn keepalived_with_unicast_vrrp_v2_is_preempted_and_stays_backup() {
    VrrpSettings { version: 2, ipv6: false, unicast: true, interval: ONE_SECOND }
        .assert_preempts_keepalived();
}

#[test]
fn keepalived_with_unicast_vrrp_v3_is_preempted_and_stays_backup() {
    VrrpSettings { version: 3, ipv6: false, unicast: true, interval: SUBSECOND }
        .assert_preempts_keepalived();
}

#[test]
fn keepalived_over_unicast_ipv6_is_preempted_and_stays_backup() {
    VrrpSettings { version: 3, ipv6: true, unicast: true, interval: SUBSECOND }
        .assert_preempts_keepalived();
}

/// A foreign backup takes over when adverts stop, even if the whole fleet is only paused. The resumed holder then finds
/// another master.
#[test]
fn holder_yields_to_a_backup_that_took_over_while_the_fleet_was_paused() {
    // The lease must expire before keepalived takes over.
    let options = Options { timing_profile: "default".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]), &options);
    let settings =
        VrrpSettings { version: 3, ipv6: false, unicast: false, interval: ("100ms", "0.1") };
    let extra_vrrp_keys = String::new();
    fleet.apply(&Document { attach: "responder", extra_vrrp_keys, ..settings.document() });
    let backup = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[settings.instance()]);
    backup.wait_for_state("BACKUP", Duration::from_secs(20));
    let capture = fleet.lab.start_capture();
    let _arp_prober = ArpProber::start(fleet.client(), settings.vip(), Duration::from_millis(5));
    let wait_until_answered_by = |name: &str| {
        eventually(&format!("{name} answers"), Duration::from_secs(20), || {
            let (node, count) = capture.responder_runs(settings.vip()).pop()?;
            (node == name && count > 10).then_some(())
        });
    };
    wait_until_answered_by(LVS_1.0);

    let signal_all = |signal| {
        for name in fleet.node_names() {
            fleet.agent(&name).process().signal(signal);
        }
    };
    signal_all(Signal::SIGSTOP);
    // keepalived takes over about 360 ms after the last advert, well within the guards' timeout of one second.
    backup.wait_for_state("MASTER", Duration::from_secs(10));
    signal_all(Signal::SIGCONT);
    wait_until_answered_by(PEER.0);
    fleet.wait_for_status(
        "the status names whom the holder yields to",
        Duration::from_secs(20),
        |status| status.warnings.iter().any(|line| line.contains(&PEER.1.to_string())),
    );
    timing::assert_no_fault_for("keepalived keeps it", Duration::from_secs(2), || {
        (backup.state_history().last().map(String::as_str) != Some("MASTER"))
            .then(|| backup.output())
    });
    fleet.agent(LVS_1.0).wait_for_log("the lease expired and was renewed");
}
