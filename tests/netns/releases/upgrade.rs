//! Compatibility with fleets and clients of the previous release, which `tests/upgrade/build` builds.

mod clients;
mod defaults;
mod rolling;

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use lvsmesh_core::state::State;
use lvsmesh_proto::backup;
use lvsmesh_proto::convert::hash_state;
use lvsmesh_tests::agent::previous_release;
use lvsmesh_tests::capture::Capture;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Fleet, Lab, eventually, timing};
use nix::sys::signal::Signal;
use serde_json::Value;

/// The name of the fleets in `tests/upgrade/stored`.
const FLEET: &str = "reference";

/// Nodes in upgrade order: real servers first, the initial holder last.
const NODES: [&str; 3] = [RS_1.0, LVS_2.0, LVS_1.0];

/// The machine that sends ARP probes. It cannot be the client, because each probe deletes the neighbour entry, which
/// drops the datagrams queued on that entry.
const ARP_CLIENT: (&str, Ipv4Addr) = ("asker", Ipv4Addr::new(192, 168, 3, 11));

/// Maximum number of requests that a planned failover may lose, at one request per millisecond. Under the `wan`
/// profile, a failover that waits for the lease to expire loses about 2,000.
const MAX_PLANNED_FAILOVER_LOSS: u64 = 1000;

/// Returns a document with a VIP and a pool, which needs no IPVS. `fleet` and `pool` are extra keys, each preceded by a
/// comma.
fn document(fleet: &str, pool: &str) -> Document {
    let pools_and_services = format!(
        "pools: [{{ name: web, real_servers: [{{ address: {}, port: 80 }}]{pool} }}]\n",
        RS_1.1
    );
    Document {
        attach: "responder",
        extra_fleet_keys: fleet.to_owned(),
        pools_and_services,
        ..Document::vip_only()
    }
}

/// Applies a document under the name of the stored fleets.
fn apply(fleet: &Fleet, document: &Document) {
    let yaml = document.to_yaml().replacen(lvsmesh_tests::document::FLEET, FLEET, 1);
    let _applied = fleet.ctl.apply(&yaml, &[]).expect_success();
}

pub(super) fn run_json(ctl: &Lvsctl, command: &[&str]) -> Value {
    let text = ctl.run(&[command, &["-o", "json"]].concat()).expect_success();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{command:?}: {error}\n{text}"))
}

/// Returns the state of the first endpoint's own replica.
fn replica(ctl: &Lvsctl) -> State {
    let file = ctl.directory.join("own.snapshot");
    let _saved =
        ctl.run(&["snapshot", "save", "--stale", &file.to_string_lossy()]).expect_success();
    backup::decode(&std::fs::read(file).expect("it was saved")).expect("it is whole").state
}

/// Compares the nodes' replicas once they have applied the same entries.
pub(super) fn assert_replicas_agree(nodes: &[Lvsctl]) {
    let states = eventually("the replicas are at one index", Duration::from_secs(30), || {
        let states: Vec<State> = nodes.iter().map(replica).collect();
        states.iter().all(|state| state.applied() == states[0].applied()).then_some(states)
    });
    for state in &states {
        assert_eq!(hash_state(state), hash_state(&states[0]));
        assert_eq!(state.history(), states[0].history());
    }
}

/// A fleet whose nodes change their version while a client sends requests to the VIP.
struct Upgrade {
    prober: Prober,
    _capture: Capture,
    _arp: ArpProber,
    _echoes: Vec<Echo>,
    fleet: Fleet,
}

impl Upgrade {
    /// Starts the previous release. With `stored_release`, the fleet continues one that this release has created, and
    /// has its cluster version.
    fn start(stored_release: Option<&'static str>) -> Self {
        let options = Options {
            fleet_name: FLEET,
            stored_release,
            timing_profile: "wan".to_owned(),
            release_directory: Some(previous_release()),
            ..Options::default()
        };
        let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, ARP_CLIENT]), &options);
        apply(&fleet, &document("", ""));
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        let capture = fleet.lab.start_capture();
        let prober = Prober::start(fleet.client(), VIP);
        let arp = ArpProber::start(fleet.lab.node(ARP_CLIENT.0), VIP, Duration::from_millis(10));
        let upgrade = Self { prober, _capture: capture, _arp: arp, _echoes: echoes, fleet };
        upgrade.fleet.wait_until_converged();
        upgrade.wait_for_holder();
        upgrade
    }

    /// Waits for a reply from the VIP, and returns the name of the node that sent it.
    fn wait_for_holder(&self) -> String {
        eventually("somebody answers for the VIP", Duration::from_secs(20), || {
            self.prober.current_responder(Duration::from_millis(200))
        })
    }

    /// Returns this version's lvsctl, with the node `name` as its only endpoint.
    fn ctl(&self, name: &str) -> Lvsctl {
        self.fleet.ctl_via(name)
    }

    /// Returns the cluster version that the node `name` reports.
    fn cluster_version_at(&self, name: &str) -> Value {
        run_json(&self.ctl(name), &["upgrade", "status"])["cluster_version"].clone()
    }

    fn count_requests_lost_during(&mut self, step: impl FnOnce(&mut Self)) -> u64 {
        let first = self.prober.sent_count();
        step(self);
        let last = self.prober.sent_count();
        let caught_up = timing::poll_until(Duration::from_secs(20), || {
            self.prober.replies_after(last + 500).first().map(drop)
        });
        assert!(caught_up.is_some(), "the VIPs go down for the VIP");
        let answers = self.prober.replies_after(first);
        (last - first)
            .saturating_sub(answers.iter().filter(|it| it.question <= last).count() as u64)
    }

    /// Restarts a node with the binaries in `release`, or this version's if `None`, as the package does. Asserts that
    /// no request is lost, or at most those of a planned failover if the node holds the VIP.
    fn restart_with_release(&mut self, name: &str, release: Option<&Path>) {
        let (was_holder, revision) =
            (self.wait_for_holder() == name, self.fleet.wait_until_converged());
        let lost = self.count_requests_lost_during(|upgrade| {
            let agent = upgrade.fleet.agent_mut(name);
            let status = agent.stop_with(Signal::SIGTERM);
            assert!(status.success(), "a clean stop is a success: {status}");
            agent.set_release(release);
            agent.start();
            assert_eq!(upgrade.fleet.wait_until_converged(), revision, "after {name}");
            // A freshly started agent makes no promise for one lease duration, and the next node must not stop before
            // then.
            std::thread::sleep(Duration::from_secs(3));
        });
        let version = if release.is_some() { "a release" } else { "this version" };
        timing::log_line(&format!(
            "{name} to {version}, holder {was_holder}: {lost} requests lost"
        ));
        assert!(
            lost <= if was_holder { MAX_PLANNED_FAILOVER_LOSS } else { 0 },
            "{name}, holder {was_holder}: {lost} lost"
        );
    }

    fn restart_all_with_release(&mut self, release: Option<&Path>) {
        for name in NODES {
            self.restart_with_release(name, release);
        }
    }

    /// Moves the VIP, and with it the leadership, to the node `name`.
    fn fail_over_to(&self, name: &str) {
        let _moved = self.fleet.ctl.run(&["failover", "--to", name]).expect_success();
    }
}
