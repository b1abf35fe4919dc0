//! Beside a real keepalived that was there first, and one that comes later: either version, either family, by multicast and by unicast.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP, VIP_V6};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::{Lab, eventually, link, pace};
use nix::sys::signal::Signal;

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));

/// What the fleet and keepalived say alike.
struct Case {
    version: u8,
    ipv6: bool,
    unicast: bool,
    /// The document's, and keepalived's.
    interval: (&'static str, &'static str),
}

impl Case {
    fn vip(&self) -> IpAddr {
        if self.ipv6 { VIP_V6.into() } else { VIP.into() }
    }

    fn address(&self, of: Ipv4Addr) -> IpAddr {
        if self.ipv6 { ipv6_address(of).into() } else { of.into() }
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
            // Of the members only IPv4 addresses are known here.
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

    /// keepalived has the VIP; the fleet, of higher priority, takes it, and nobody is asked twice; then keepalived comes anew, and stays backup.
    fn both_orders(&self) {
        let machines = [LVS_1, LVS_2, RS_1, CLIENT, PEER];
        let lab = if self.ipv6 { Lab::dual_stack(&machines) } else { Lab::new(&machines) };
        let fleet = Fleet::start_on(lab, &Options::default());
        let first = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[self.instance()]);
        first.wait_for_state("MASTER", Duration::from_secs(20));
        let capture = fleet.lab.capture();
        let asking = ArpProber::start(fleet.client(), self.vip(), Duration::from_millis(10));

        fleet.apply(&self.document());
        eventually("the fleet has the VIP", Duration::from_secs(30), || {
            (fleet.nodes_with_address(self.vip()).len() == 1).then_some(())
        });
        first.wait_for_state("BACKUP", Duration::from_secs(10));
        let peer = &fleet.lab.node(PEER.0).namespace;
        assert!(!link::has_address(peer, "eth0", self.vip()), "{}", first.output());
        // Longer than three adverts and its skew: had it not understood one of them, it would have taken over.
        pace::assert_no_fault_for("keepalived stays BACKUP", Duration::from_secs(5), || {
            let states = first.states();
            (states.last().map(String::as_str) != Some("BACKUP")).then(|| first.output())
        });
        eventually("the new holder is asked and answers", Duration::from_secs(10), || {
            let (node, count) = capture.responder_runs(self.vip()).pop()?;
            (node != PEER.0 && count > 10).then_some(())
        });
        first.stop();

        let second = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[self.instance()]);
        second.wait_for_state("BACKUP", Duration::from_secs(20));
        pace::assert_no_fault_for("keepalived stays BACKUP", Duration::from_secs(5), || {
            (second.states() != ["BACKUP"]).then(|| second.output())
        });
        drop(asking);
        assert_eq!(fleet.nodes_with_address(self.vip()).len(), 1);
    }
}

const SECOND: (&str, &str) = ("1s", "1");
const FAST: (&str, &str) = ("300ms", "0.3");

#[test]
fn keepalived_of_version_2_gives_way_and_stays_backup() {
    Case { version: 2, ipv6: false, unicast: false, interval: SECOND }.both_orders();
}

#[test]
fn keepalived_of_version_3_gives_way_and_stays_backup() {
    Case { version: 3, ipv6: false, unicast: false, interval: FAST }.both_orders();
}

#[test]
fn keepalived_over_ipv6_gives_way_and_stays_backup() {
    Case { version: 3, ipv6: true, unicast: false, interval: FAST }.both_orders();
}

#[test]
fn keepalived_of_version_2_by_unicast_gives_way_and_stays_backup() {
    Case { version: 2, ipv6: false, unicast: true, interval: SECOND }.both_orders();
}

#[test]
fn keepalived_of_version_3_by_unicast_gives_way_and_stays_backup() {
    Case { version: 3, ipv6: false, unicast: true, interval: FAST }.both_orders();
}

#[test]
fn keepalived_over_ipv6_by_unicast_gives_way_and_stays_backup() {
    Case { version: 3, ipv6: true, unicast: true, interval: FAST }.both_orders();
}

/// A foreign backup takes over when it hears no adverts, and cannot know that the fleet stands still as a whole. What the holder finds when it goes on is another master.
#[test]
fn a_backup_that_took_the_vip_while_the_fleet_stood_still_is_yielded_to() {
    // The lease must expire before keepalived takes over.
    let options = Options { profile: "default".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]), &options);
    let case = Case { version: 3, ipv6: false, unicast: false, interval: ("100ms", "0.1") };
    let extra_vrrp_keys = String::new();
    fleet.apply(&Document { attach: "responder", extra_vrrp_keys, ..case.document() });
    let backup = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[case.instance()]);
    backup.wait_for_state("BACKUP", Duration::from_secs(20));
    let capture = fleet.lab.capture();
    let _asking = ArpProber::start(fleet.client(), case.vip(), Duration::from_millis(5));
    let answering = |name: &str| {
        eventually(&format!("{name} answers"), Duration::from_secs(20), || {
            let (node, count) = capture.responder_runs(case.vip()).pop()?;
            (node == name && count > 10).then_some(())
        });
    };
    answering(LVS_1.0);

    let all = |signal| {
        for name in fleet.node_names() {
            fleet.agent(&name).process().signal(signal);
        }
    };
    all(Signal::SIGSTOP);
    // Some 360 ms after the last advert. Guards wait for a second.
    backup.wait_for_state("MASTER", Duration::from_secs(10));
    all(Signal::SIGCONT);
    answering(PEER.0);
    fleet.wait_for_status(
        "the status names whom the holder yields to",
        Duration::from_secs(20),
        |status| status.warnings.iter().any(|line| line.contains(&PEER.1.to_string())),
    );
    pace::assert_no_fault_for("keepalived keeps it", Duration::from_secs(2), || {
        (backup.states().last().map(String::as_str) != Some("MASTER")).then(|| backup.output())
    });
    let logged = fleet.agent(LVS_1.0).read_log();
    assert!(logged.contains("the lease expired and was renewed"), "{logged}");
}
