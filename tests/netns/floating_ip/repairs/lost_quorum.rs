//! The manual's procedure for a lost quorum: one of three machines goes on alone, and the other two return.

use std::assert_matches;
use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::cluster::NewClients;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::probe::{Echo, probe_once};

use super::{A, B, Pair, fenced_blocks, guide_code_blocks, recovery_steps, section};

const WITNESS: &str = RS_1.0;
/// The address that is added on the survivor.
const ADDED_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);

/// A fleet of three in which [`B`] has gone on alone, and has accepted a change.
struct Scene {
    _echoes: [Echo; 2],
    fleet: Pair,
}

impl Scene {
    fn start() -> Self {
        let fleet = Pair::start(&[LVS_1, LVS_2, RS_1]);
        let site = &fleet.site;
        let echoes = [A, B].map(|name| Echo::start(site.lab.node(name)));
        site.run_commands(&guide_code_blocks("## Add a third voter", "sh")[0]);
        let survivor = site.machine(B);
        survivor.retry_until_ok("lvsctl status | grep '^policy  *strict'");
        fleet.move_vip_to(A);

        site.lab.unplug(WITNESS);
        site.lab.unplug(A);
        survivor.retry_until_ok("lvsctl status | grep 'made sure.*powered off.*force-new-fleet'");
        assert_eq!(probe_once(site.lab.node(CLIENT.0), VIP), None);
        site.run_commands(&recovery_steps("### Go on with one director"));
        fleet.wait_until_served_by(B);
        survivor.run_ok(&format!("lvsctl vip set www 'addresses=[{VIP},{ADDED_VIP}]'"));
        let scene = Self { _echoes: echoes, fleet };
        scene.wait_until_added_vip_is_served_by(B);
        scene
    }

    fn wait_until_added_vip_is_served_by(&self, name: &str) {
        eventually("the added address is served", Duration::from_secs(30), || {
            probe_once(self.fleet.site.lab.node(CLIENT.0), ADDED_VIP).filter(|by| by == name)
        });
    }

    fn boot(&mut self, name: &str) {
        self.fleet.site.reboot(name, |site| site.lab.plug(name));
    }

    fn wait_until_superseded(&self, name: &str) {
        self.fleet.site.machine(name).retry_until_ok("lvsctl status | grep '(superseded)'");
    }

    /// Asserts that only the survivor answers ARP requests and clients while `steps` run.
    fn assert_survivor_serves_during(&mut self, steps: impl FnOnce(&mut Self)) {
        let capture = self.fleet.site.lab.start_capture();
        let new_clients = NewClients::start(self.fleet.site.lab.node(CLIENT.0), VIP);
        let first_request = self.fleet.client.requests().len();
        steps(self);
        new_clients.wait_until_served_by(B);
        let runs = capture.responder_runs(VIP);
        assert_matches!(&runs[..], [(name, _)] if name == B, "{runs:?}");
        let requests = self.fleet.client.requests().split_off(first_request);
        let results = requests.into_iter().map(|it| it.result);
        let unexpected: Vec<_> = results.filter(|result| result.as_deref() != Ok(B)).collect();
        assert!(unexpected.is_empty(), "{unexpected:?}");
    }

    fn rejoin(&self, name: &str) {
        let text =
            section(include_str!("../../../../docs/recovery.md"), "### When the others return");
        let blocks = fenced_blocks(text.expect("the page has the section"), Some("sh"));
        let steps = blocks.iter().find(|it| it.contains(&format!("# on {name}")));
        self.fleet.site.run_commands(steps.expect("the section has steps for the machine"));
    }

    /// Asserts that the fleet survives the loss of the survivor, and that its change is in effect then.
    fn assert_fleet_is_whole(&self) {
        let site = &self.fleet.site;
        site.machine(B).retry_until_ok("lvsctl status | grep '^policy  *strict'");
        site.machine(B).retry_until_ok("lvsctl node can-stop lvs-2");
        site.lab.unplug(B);
        self.fleet.wait_until_served_by(A);
        self.wait_until_added_vip_is_served_by(A);
    }
}

#[test]
fn director_returns_and_rejoins_before_the_witness() {
    let mut scene = Scene::start();
    scene.assert_survivor_serves_during(|scene| {
        for name in [A, WITNESS] {
            scene.boot(name);
            scene.wait_until_superseded(name);
            scene.rejoin(name);
        }
    });
    scene.assert_fleet_is_whole();
}

/// Both run with their old disks before either rejoins, so they are a majority of the old fleet.
#[test]
fn witness_returns_before_the_director() {
    let mut scene = Scene::start();
    scene.assert_survivor_serves_during(|scene| {
        let order = [WITNESS, A];
        order.iter().for_each(|name| scene.boot(name));
        order.iter().for_each(|name| scene.wait_until_superseded(name));
        order.iter().for_each(|name| scene.rejoin(name));
    });
    scene.assert_fleet_is_whole();
}

#[test]
fn both_return_together_and_serve_only_until_they_reach_the_survivor() {
    let mut scene = Scene::start();
    scene.fleet.site.lab.split_off(&[A, WITNESS, CLIENT.0]);
    scene.boot(WITNESS);
    scene.boot(A);
    scene.fleet.wait_until_served_by(A);
    scene.fleet.site.machine(A).retry_until_ok("lvsctl vip set www garp.repeat=7");

    // The client keeps its ARP cache, which points to the returned director.
    scene.fleet.site.lab.clear_switch_filter();
    scene.wait_until_superseded(A);
    scene.wait_until_superseded(WITNESS);
    scene.fleet.wait_until_served_by(B);
    scene.assert_survivor_serves_during(|scene| {
        scene.rejoin(WITNESS);
        scene.rejoin(A);
    });
    let document = scene.fleet.site.machine(A).run_ok("lvsctl get");
    assert!(!document.contains("repeat: 7"), "{document}");
    scene.assert_fleet_is_whole();
}
