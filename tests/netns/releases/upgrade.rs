//! Fleets and clients of released versions beside this one. `tests/upgrade/build` builds the releases.

mod clients;
mod rolling;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_tests::capture::Capture;
use lvsmesh_tests::ctl::{CtlOutput, Lvsctl};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Fleet, Lab, eventually, pace};
use nix::sys::signal::Signal;
use serde_json::Value;

/// Real servers first, the first holder last.
const NODES: [&str; 3] = [RS_1.0, LVS_2.0, LVS_1.0];

/// Sends the ARP requests. It deletes its neighbour entry for each, which drops the datagrams queued behind that entry, so it cannot be the client.
const ASKER: (&str, Ipv4Addr) = ("asker", Ipv4Addr::new(192, 168, 3, 11));

/// Under the `wan` profile, a failover that waits for the holder's lease to expire loses about 2,000 requests, at one per millisecond. This tells a
/// planned move from that.
const PLANNED_MOVE: u64 = 1000;

/// The programs of `previous` (feature level 5), `level4`, `level3` or `oldest` (2).
fn release(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(name);
    assert!(directory.join("lvs-agent").exists(), "run `tests/upgrade/build {name}` first");
    directory
}

/// A VIP and a pool, which a kernel without IPVS can have. `fleet`, `pool`: more keys, each after a comma.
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

/// With a key of level 4, between two of level 3. Nothing listens on that port.
fn with_url_file(pool: &str) -> Document {
    let hook = |path: &str| format!("{{ url: 'http://127.0.0.1:9/{path}' }}");
    let file = "{ url_file: /etc/lvsmesh/secrets/chat }";
    document(
        &format!(", notifications: {{ webhooks: [{}, {file}, {}] }}", hook("a"), hook("b")),
        pool,
    )
}

const URL_FILE: &str = "fleet.notifications.webhooks[1].url_file";

fn json(ctl: &Lvsctl, command: &[&str]) -> Value {
    let text = ctl.run(&[command, &["-o", "json"]].concat()).expect_success();
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{command:?}: {error}\n{text}"))
}

#[track_caller]
fn assert_refused(run: &CtlOutput, parts: &[&str]) {
    assert_eq!(run.code, 1, "{}{}", run.out, run.err);
    for part in parts {
        assert!(run.err.contains(part), "{part} is not in: {}", run.err);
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
    fn start(release: &Path) -> Self {
        let options = Options {
            profile: "wan".to_owned(),
            release_directory: Some(release.to_owned()),
            ..Options::default()
        };
        let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, ASKER]), &options);
        fleet.apply(&document("", ""));
        let echoes =
            fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();
        let capture = fleet.lab.capture();
        let prober = Prober::start(fleet.client(), VIP);
        let arp = ArpProber::start(fleet.lab.node(ASKER.0), VIP, Duration::from_millis(10));
        let upgrade = Self { prober, _capture: capture, _arp: arp, _echoes: echoes, fleet };
        upgrade.fleet.wait_until_converged();
        upgrade.holder();
        upgrade
    }

    /// Waits for an answer from the VIP, and returns who gave it.
    fn holder(&self) -> String {
        eventually("somebody answers for the VIP", Duration::from_secs(20), || {
            self.prober.current_responder(Duration::from_millis(200))
        })
    }

    /// This version's lvsctl, asking that node alone.
    fn ctl(&self, name: &str) -> Lvsctl {
        let endpoints = vec![format!("{}:7400", self.fleet.lab.node(name).address)];
        Lvsctl { endpoints, ..self.fleet.ctl.clone() }
    }

    /// The cluster version, as that node has it.
    fn version_at(&self, name: &str) -> Value {
        json(&self.ctl(name), &["upgrade", "status"])["cluster_version"].clone()
    }

    /// Runs a step, and returns how many of the requests sent meanwhile got no answer.
    fn lost_during(&mut self, step: impl FnOnce(&mut Self)) -> u64 {
        let first = self.prober.sent_count();
        step(self);
        let last = self.prober.sent_count();
        let caught_up = pace::poll_until(Duration::from_secs(20), || {
            self.prober.replies_after(last + 500).first().map(drop)
        });
        assert!(caught_up.is_some(), "the VIPs go down for the VIP");
        let answers = self.prober.replies_after(first);
        (last - first)
            .saturating_sub(answers.iter().filter(|it| it.question <= last).count() as u64)
    }

    /// Restarts a node with those programs, as the package does. That costs no request, or a planned move if it holds the VIP.
    fn install(&mut self, name: &str, release: Option<&Path>) {
        let (held, revision) = (self.holder() == name, self.fleet.wait_until_converged());
        let lost = self.lost_during(|upgrade| {
            let agent = upgrade.fleet.agent_mut(name);
            let status = agent.stop_with(Signal::SIGTERM);
            assert!(status.success(), "a clean stop is a success: {status}");
            agent.set_release(release);
            agent.start();
            assert_eq!(upgrade.fleet.wait_until_converged(), revision, "after {name}");
            // An agent that has just started promises nothing for one lease, and the next node must not stop before it does.
            std::thread::sleep(Duration::from_secs(3));
        });
        let version = if release.is_some() { "a release" } else { "this version" };
        pace::log_line(&format!("{name} to {version}, holder {held}: {lost} requests lost"));
        assert!(lost <= if held { PLANNED_MOVE } else { 0 }, "{name}, holder {held}: {lost} lost");
    }

    fn install_everywhere(&mut self, release: Option<&Path>) {
        for name in NODES {
            self.install(name, release);
        }
    }

    /// Moves the VIP, and with it the leadership, to that node.
    fn lead(&self, name: &str) {
        let _moved = self.fleet.ctl.run(&["failover", "--to", name]).expect_success();
    }
}
