//! A VIP that keeps its prefix is fenced like any other, and never takes an address of the machine with it.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Fleet, Lab, eventually};
use nix::sys::signal::Signal;

use super::guard::kill_with_guard;
use crate::sites::output_of;

const TIMEOUT: Duration = Duration::from_secs(30);
const PUBLIC_VIP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 5);
const BOTH_VIPS: &str = "203.0.113.5/29, 203.0.113.6/29";
const OWN_ADDRESS: &str = "203.0.113.2/29";

struct Routers {
    _echoes: [Echo; 2],
    fleet: Fleet,
}

fn document(addresses: &str) -> Document {
    Document { addresses: addresses.to_owned(), ..Document::vip_only() }
}

impl Routers {
    /// Starts a fleet whose VIPs are in a subnet in which only the client has an address. `lvs-1` holds them.
    fn start() -> Self {
        let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT]);
        lab.run_on(CLIENT.0, "ip address add 203.0.113.1/29 dev eth0");
        lab.run_on(LVS_1.0, "echo 0 | tee /proc/sys/net/ipv4/conf/*/promote_secondaries");
        let echoes = [LVS_1, LVS_2].map(|(name, _)| Echo::start(lab.node(name)));
        let options = Options { dedicated_directors: true, ..Options::default() };
        let routers = Self { _echoes: echoes, fleet: Fleet::start_on(lab, &options) };
        routers.fleet.apply(&document(BOTH_VIPS));
        routers.move_to_first();
        routers
    }

    fn move_to_first(&self) {
        self.fleet.wait_until_converged();
        self.fleet.ctl.fail_over(&["--to", LVS_1.0]);
        self.wait_for_addresses(&["203.0.113.5/29", "203.0.113.6/32"]);
        self.wait_until_served_by(LVS_1.0);
    }

    /// Returns the addresses of `lvs-1` in the VIPs' subnet, sorted.
    fn addresses(&self) -> Vec<String> {
        let listed = output_of(&self.fleet.lab, LVS_1.0, "ip -brief -4 address show dev eth0");
        let public = listed.split_whitespace().filter(|it| it.starts_with("203.0.113."));
        let mut addresses: Vec<String> = public.map(str::to_owned).collect();
        addresses.sort();
        addresses
    }

    fn wait_for_addresses(&self, expected: &[&str]) {
        eventually(&format!("lvs-1 has {expected:?}"), TIMEOUT, || {
            (self.addresses() == expected).then_some(())
        });
    }

    fn wait_until_served_by(&self, name: &str) {
        eventually(&format!("{name} answers"), TIMEOUT, || {
            probe_once(self.fleet.client(), PUBLIC_VIP).filter(|it| it == name)
        });
    }

    fn own_address(&self, verb: &str) {
        self.fleet.lab.run_on(LVS_1.0, &format!("ip address {verb} {OWN_ADDRESS} dev eth0"));
    }
}

#[test]
fn prefix_follows_the_vips_and_the_machines_own_address() {
    let routers = Routers::start();
    routers.own_address("add");
    routers.wait_for_addresses(&[OWN_ADDRESS, "203.0.113.5/32", "203.0.113.6/32"]);
    routers.own_address("del");
    routers.wait_for_addresses(&["203.0.113.5/29", "203.0.113.6/32"]);
    routers.wait_until_served_by(LVS_1.0);

    routers.fleet.apply(&document("203.0.113.6/29"));
    routers.wait_for_addresses(&["203.0.113.6/29"]);
    let extra_vip_keys = "\n    keep_prefix: false".to_owned();
    routers.fleet.apply(&Document { extra_vip_keys, ..document("203.0.113.6/29") });
    routers.wait_for_addresses(&["203.0.113.6/32"]);
    eventually("the subnet keeps a route", TIMEOUT, || {
        let routes = output_of(&routers.fleet.lab, LVS_1.0, "ip route show 203.0.113.0/29");
        routes.contains("src 203.0.113.6").then_some(())
    });
}

#[test]
fn release_and_guard_remove_the_vip_and_leave_a_late_own_address() {
    let mut routers = Routers::start();
    let _capture = routers.fleet.lab.start_capture();
    routers.fleet.ctl.fail_over(&["--to", LVS_2.0]);
    routers.wait_until_served_by(LVS_2.0);
    assert_eq!(routers.addresses(), [""; 0]);

    routers.move_to_first();
    routers.fleet.agent(LVS_1.0).process().signal(Signal::SIGSTOP);
    routers.own_address("add");
    routers.fleet.kill(LVS_1.0);
    routers.wait_until_served_by(LVS_2.0);
    // The guard relinquishes the lease only after the removal.
    assert_eq!(routers.addresses(), [OWN_ADDRESS]);
}

#[test]
fn vip_that_outlives_the_guard_is_fenced_and_expires_without_a_late_own_address() {
    let mut routers = Routers::start();
    let _capture = routers.fleet.lab.start_capture();
    kill_with_guard(&mut routers.fleet, LVS_1.0);
    routers.own_address("add");
    routers.wait_until_served_by(LVS_2.0);
    routers.fleet.lab.run_on(CLIENT.0, "ip neighbour flush dev eth0");
    routers.wait_until_served_by(LVS_2.0);
    routers.wait_for_addresses(&[OWN_ADDRESS]);
}

#[test]
fn withdraw_and_the_next_agent_remove_a_leftover_vip() {
    let mut routers = Routers::start();
    kill_with_guard(&mut routers.fleet, LVS_1.0);
    routers.fleet.agent_mut(LVS_1.0).start();
    routers.fleet.agent(LVS_1.0).wait_for_log("removed a VIP that the previous agent left behind");
    routers.move_to_first();

    kill_with_guard(&mut routers.fleet, LVS_1.0);
    routers.fleet.agent(LVS_1.0).run_subcommand_ok(&["withdraw"]);
    assert_eq!(routers.addresses(), [""; 0]);
}
