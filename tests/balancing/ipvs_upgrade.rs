//! Rolling upgrades from the previous release, while clients keep connections open through IPVS.

mod past;
mod way_back;

use std::net::SocketAddr;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_core::version::OLDEST;
use lvsmesh_tests::agent::previous_release;
use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::copy_site::{A, B, HASHED_PORT, Shape, Site};
use lvsmesh_tests::document::{self, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::{Fleet, Lab, eventually, scaled, timing};
use nix::sys::signal::Signal;
use serde_json::Value;

/// The name of the fleets in `tests/upgrade/stored`.
const FLEET: &str = "reference";
/// A release whose stored fleet has cluster version 10.
const VERSION_10_RELEASE: &str = "a70289e";
const CONNECTION_COUNT: usize = 60;
const TIMEOUT: Duration = Duration::from_mins(1);

/// The reference deployment, in which the standby is also a real server.
struct Upgrade {
    connections: Connections,
    /// The last octet of each connection's real server, or `None` once it has broken.
    servers: Vec<Option<u8>>,
    /// The most connections that one planned move has broken in the previous release.
    allowed_losses: usize,
    fleet: Fleet,
}

impl Upgrade {
    /// Starts the previous release, opens the connections, and moves the VIP away from `lvs-1` and back.
    fn start(stored_release: Option<&'static str>) -> Self {
        Lab::require_ipvs();
        let options = Options {
            fleet_name: FLEET,
            stored_release,
            release_directory: Some(previous_release()),
            ..Options::default()
        };
        let fleet = Fleet::start_on(reference_lab(), &options);
        for name in [LVS_2.0, RS_1.0] {
            start_tcp_echo(fleet.lab.node(name), 80);
        }
        let document = Document {
            extra_fleet_keys: ", failback: never, ipvs: { connections: keep }".to_owned(),
            ..Document::reference("0s")
        };
        // Cluster version 11 scales the weights of `mh`, so they differ.
        let yaml = (document.to_yaml().replacen(document::FLEET, FLEET, 1))
            .replace("scheduler: wlc", "scheduler: mh, flags: [mh-fallback, mh-port]")
            .replacen("weight: 3", "weight: 2", 1);
        let _applied = fleet.ctl.apply(&yaml, &[]).expect_success();
        // A stored fleet has a drain.
        let _undrained = fleet.ctl.run(&["undrain", &RS_1.1.to_string()]).expect_success();
        wait_until_ready(&fleet);
        fleet.ctl.fail_over(&["--to", LVS_1.0]);
        fleet.wait_until_held_by(LVS_1.0);

        let mut connections = open(&fleet);
        let servers = connections.probe_servers();
        assert!(servers.iter().all(Option::is_some), "{servers:?}");
        assert!(servers.iter().any(|server| *server != servers[0]), "{servers:?}");
        let mut upgrade = Self { connections, servers, allowed_losses: 0, fleet };
        for name in [LVS_2.0, LVS_1.0] {
            upgrade.move_to(name);
            upgrade.allowed_losses = upgrade.allowed_losses.max(upgrade.count_new_losses());
        }
        assert!(upgrade.allowed_losses < CONNECTION_COUNT / 4, "the comparison needs survivors");
        upgrade
    }

    fn count_new_losses(&mut self) -> usize {
        let now = self.connections.probe_servers();
        timing::log_line(&format!("servers of the connections: {now:?}"));
        let before = std::mem::replace(&mut self.servers, now);
        before
            .iter()
            .zip(&self.servers)
            .filter(|(before, now)| before.is_some() && before != now)
            .count()
    }

    /// Asserts that a step has broken no more than a planned move does, and that new connections work.
    fn check_traffic(&mut self, step: &str) {
        timing::log_line(&format!("after {step}"));
        let losses = self.count_new_losses();
        assert!(losses <= self.allowed_losses, "{step} has broken {losses} connections");
        assert!(open(&self.fleet).probe_servers().iter().all(Option::is_some), "after {step}");
    }

    fn move_to(&self, name: &str) {
        self.fleet.ctl.fail_over(&["--to", name]);
        self.fleet.wait_until_held_by(name);
    }

    /// Restarts each node with the programs in `release`, or with this build, as the upgrade guide describes.
    fn restart(&mut self, names: &[&str], release: Option<&Path>) {
        for name in names {
            eventually("the holder could stop", TIMEOUT, || {
                let holder = self.fleet.wait_for_holder();
                (self.fleet.ctl.run(&["node", "can-stop", &holder]).code == 0).then_some(())
            });
            let agent = self.fleet.agent_mut(name);
            assert!(agent.stop_with(Signal::SIGTERM).success());
            agent.set_release(release);
            agent.start();
            wait_until_ready(&self.fleet);
            self.check_traffic(&format!("the restart of {name} with {release:?}"));
        }
    }

    fn upgrade_with_the_leader_first(&mut self) {
        self.restart(&[LVS_1.0], None);
        self.move_to(LVS_1.0);
        self.check_traffic("the move to the upgraded director");
        self.restart(&[RS_1.0, LVS_2.0], None);
        self.finish();
    }

    fn upgrade_with_the_leader_last(&mut self) {
        self.restart(&[RS_1.0, LVS_2.0, LVS_1.0], None);
        self.finish();
    }

    /// Waits until the cluster version is raised, and then lets each director serve.
    fn finish(&mut self) {
        eventually("the cluster version is raised", TIMEOUT, || {
            (self.cluster_version() == OLDEST).then_some(())
        });
        wait_until_ready(&self.fleet);
        for name in [LVS_2.0, LVS_1.0] {
            self.move_to(name);
            self.check_traffic(&format!("the move to {name} after the upgrade"));
        }
    }

    fn cluster_version(&self) -> Value {
        let status = self.fleet.ctl.run(&["upgrade", "status", "-o", "json"]).expect_success();
        serde_json::from_str::<Value>(&status).expect("it is JSON")["cluster_version"].take()
    }
}

fn open(fleet: &Fleet) -> Connections {
    let address = SocketAddr::from((VIP, 80));
    Connections::open(fleet.client(), address, CONNECTION_COUNT, scaled(Duration::from_secs(2)))
}

fn wait_until_ready(fleet: &Fleet) {
    fleet.wait_for_status("both servers get traffic", TIMEOUT, |status| {
        status.services.first().is_some_and(|service| service.ready == 2)
    });
    fleet.wait_until_converged();
    fleet.wait_for_holder();
}

#[test]
fn version_11_is_upgraded_with_the_leader_last_goes_back_and_is_upgraded_with_the_leader_first() {
    let mut upgrade = Upgrade::start(None);
    assert_eq!(upgrade.cluster_version(), 11);
    upgrade.upgrade_with_the_leader_last();
    upgrade.restart(&[RS_1.0, LVS_2.0, LVS_1.0], Some(&previous_release()));
    upgrade.move_to(LVS_1.0);
    upgrade.check_traffic("the move after the downgrade");
    upgrade.upgrade_with_the_leader_first();
}

#[test]
fn version_10_is_upgraded_with_the_leader_first() {
    let mut upgrade = Upgrade::start(Some(VERSION_10_RELEASE));
    assert_eq!(upgrade.cluster_version(), 10);
    upgrade.upgrade_with_the_leader_first();
}

#[test]
fn version_10_is_upgraded_with_the_leader_last() {
    let mut upgrade = Upgrade::start(Some(VERSION_10_RELEASE));
    assert_eq!(upgrade.cluster_version(), 10);
    upgrade.upgrade_with_the_leader_last();
}

#[test]
fn finalizing_copies_the_connections_that_are_already_open() {
    let mut site = Site::start_release(Shape::default(), Some(previous_release()));
    site.connect();
    site.forget_clients(|port, _| port != HASHED_PORT);
    for name in [RS_1.0, "rs-2", B, A] {
        site.wait_until_holder_can_stop(A);
        let agent = site.fleet.agent_mut(name);
        assert!(agent.stop_with(Signal::SIGTERM).success());
        agent.set_release(None);
        agent.start();
        site.wait_until_ready();
    }
    site.move_to(B);
    site.connect();
    assert_eq!(site.shell(B, "ipvsadm -L --daemon"), "", "cluster version 11 has no copy");

    // The hashed connections stay idle, so only the first holder has their entries.
    site.lvsctl("upgrade finalize --yes");
    site.wait_for_copy(A, "complete");
    sleep(Duration::from_secs(12));
    site.assert_all_clients_keep_their_servers("finalizing");
    assert_eq!(site.move_to(A), "");
    site.assert_all_clients_keep_their_servers("the first move after finalizing");
}
