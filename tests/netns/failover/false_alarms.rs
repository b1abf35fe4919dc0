//! After a pause, a short link failure or a reset sysctl, one director holds the VIP and clients reach it.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::cluster::NewClients;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options, RECORD_NOTIFY_CALLS, reference_lab};
use lvsmesh_tests::probe::{Echo, probe_once};
use lvsmesh_tests::{Lab, eventually, timing};

const HOLDER: &str = LVS_1.0;
const STANDBY: &str = LVS_2.0;
/// The directors' default gateway. It has no agent.
const GATEWAY: Ipv4Addr = RS_1.1;

/// The directors' timing, so that a busy machine does not cause a false alarm of its own.
const PROFILE: &str = "relaxed";
/// Longer than the time after which the standby of a pair takes over under [`PROFILE`].
const PAUSE: Duration = Duration::from_millis(1500);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Two directors with a default gateway, which answer UDP probes and record their notify calls.
struct Pair {
    _echoes: [Echo; 2],
    fleet: Fleet,
}

impl Pair {
    /// Starts the agents, without a VIP group.
    fn start(lab: Lab, timing_profile: &str, extra_config: &str) -> Self {
        for name in [HOLDER, STANDBY] {
            lab.run_on(name, &format!("ip route add default via {GATEWAY}"));
        }
        let options = Options {
            timing_profile: timing_profile.to_owned(),
            dedicated_directors: true,
            without_witness: true,
            extra_config: format!("{RECORD_NOTIFY_CALLS}{extra_config}"),
            ..Options::default()
        };
        let echoes = [HOLDER, STANDBY].map(|name| Echo::start(lab.node(name)));
        Self { _echoes: echoes, fleet: Fleet::start_on(lab, &options) }
    }

    /// Applies `document` with `no_quorum: auto`, and waits until the first director serves and the second stands by.
    fn apply(&self, document: Document) {
        self.fleet.apply(&Document { extra_fleet_keys: ", no_quorum: auto".into(), ..document });
        self.fleet.wait_until_converged();
        eventually("the first director holds", TIMEOUT, || {
            (self.fleet.ctl.run(&["failover", "--to", HOLDER]).code == 0).then_some(())
        });
        assert_eq!(self.wait_until_settled(), HOLDER);
        self.wait_for_last_call(HOLDER, "MASTER");
        self.wait_for_last_call(STANDBY, "BACKUP");
    }

    fn wait_for_last_call(&self, name: &str, state: &str) {
        eventually(&format!("{name} runs its script for {state}"), TIMEOUT, || {
            self.fleet.notify_calls(name).pop().filter(|last| last == state)
        });
    }

    /// Waits until one director has the lease, is the only one with the VIP, and answers the client. Returns its name.
    fn wait_until_settled(&self) -> String {
        eventually("the client reaches the only holder", TIMEOUT, || {
            let status = self.fleet.ctl.status()?;
            let vip = status.vips.first().filter(|vip| vip.authority == "lease" && vip.gated)?;
            let responder = probe_once(self.fleet.client(), VIP)?;
            (responder == vip.holder && self.fleet.nodes_with_vip() == [responder.as_str()])
                .then_some(responder)
        })
    }

    /// Pauses these directors twice, and asserts that the holder goes on serving and that no notify script runs.
    fn assert_pauses_change_nothing(&self, paused: &[&str]) {
        let calls = || [HOLDER, STANDBY].map(|name| self.fleet.notify_calls(name));
        let before = calls();
        // The capture fails the test if both directors answer one request.
        let _capture = self.fleet.lab.start_capture();
        let new_clients = NewClients::start(self.fleet.client(), VIP);
        for _ in 0..2 {
            self.fleet.lab.pause(paused, || sleep(PAUSE));
            assert_eq!(self.wait_until_settled(), HOLDER);
            new_clients.wait_until_served_by(HOLDER);
            timing::assert_no_fault_for("no script runs", Duration::from_secs(2), || {
                let now = calls();
                (now != before).then(|| format!("the calls were {before:?}, and are {now:?}"))
            });
        }
    }
}

#[test]
fn paused_pair_keeps_its_holder_and_runs_no_script() {
    let pair = Pair::start(reference_lab(), PROFILE, "");
    pair.apply(Document::vip_only());
    // The standby resumes first, so that it must wait for the holder.
    pair.assert_pauses_change_nothing(&[STANDBY, HOLDER]);
}

/// The holder is the primary of a database, and its scripts would demote and promote it.
#[test]
fn paused_holder_runs_no_script_if_a_mandatory_item_excludes_the_standby() {
    let lab = reference_lab();
    let [holder_file, standby_file] = [HOLDER, STANDBY].map(|name| lab.directory(name).join("app"));
    std::fs::write(&holder_file, "0").unwrap();
    std::fs::write(&standby_file, "0").unwrap();
    let item = "[track.file.app]\npath = '{directory}/app'\ninterval = '200ms'\nmandatory = true\n";
    let pair = Pair::start(lab, PROFILE, item);
    pair.apply(Document::vip_only());
    std::fs::write(&standby_file, "1").unwrap();
    pair.wait_for_last_call(STANDBY, "FAULT");
    pair.assert_pauses_change_nothing(&[HOLDER]);
}
