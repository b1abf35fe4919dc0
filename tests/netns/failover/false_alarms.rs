//! After a pause, a short link failure or a reset sysctl, one director holds the VIP and clients reach it.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::cluster::NewClients;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options, RECORD_NOTIFY_CALLS, reference_lab};
use lvsmesh_tests::lab::PortState;
use lvsmesh_tests::probe::{ArpProber, Echo, probe_once};
use lvsmesh_tests::{Lab, eventually, link, timing};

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
        self.fleet.ctl.fail_over(&["--to", HOLDER]);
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

/// Longer than a burst of announcements under [`short_announcements`].
const BURST_DURATION: Duration = Duration::from_millis(400);

/// Returns a group that is announced only for 300 ms after a claim, so that no routine announcement repairs a cache.
fn short_announcements() -> Document {
    let extra_vip_keys = "\n    garp: { repeat: 5, refresh: 0s }".to_owned();
    Document { extra_vip_keys, ..Document::vip_only() }
}

/// Makes the client keep its neighbour entries, like a router with a long ARP timeout. Only announcements change them.
fn keep_neighbour_entries(lab: &Lab) {
    lab.run_on(CLIENT.0, "echo 3600 >/proc/sys/net/ipv4/neigh/eth0/delay_first_probe_time");
}

/// Drops the holder's frames until the client's cache points to the standby, and asserts that the client then reaches
/// whichever director keeps the VIP.
fn assert_cached_client_is_served_after_split(pair: &Pair) {
    let (lab, client) = (&pair.fleet.lab, pair.fleet.client());
    keep_neighbour_entries(lab);
    // With rare adverts, the standby usually learns of the holder's return from a heartbeat.
    pair.apply(Document { advert_interval: "3s", ..short_announcements() });
    // The standby takes over early only after the holder has answered two of its test probes.
    sleep(Duration::from_secs(2));
    lab.cut_off(HOLDER);
    eventually("the standby announces the VIP", TIMEOUT, || {
        link::neighbour_mac(&client.namespace, VIP).filter(|mac| *mac == lab.node(STANDBY).mac)
    });
    sleep(BURST_DURATION);
    lab.reconnect(HOLDER);
    pair.wait_until_settled();
    // A late announcement by the loser must not have the last word.
    sleep(Duration::from_secs(2));
    pair.wait_until_settled();
}

#[test]
fn client_with_a_cached_mac_reaches_the_holder_after_a_short_split() {
    assert_cached_client_is_served_after_split(&Pair::start(reference_lab(), PROFILE, ""));
}

/// A live migration stops the holder's clock, so the holder returns with a valid lease although the standby has taken
/// over. Here the holder's lease is longer than the standby waits, which has the same effect.
#[test]
fn client_with_a_cached_mac_reaches_a_holder_whose_lease_outlasted_the_split() {
    let mut pair = Pair::start(reference_lab(), "2000/1790/75", "");
    let path = pair.fleet.agent(STANDBY).config_path();
    let config = std::fs::read_to_string(&path).unwrap();
    let impatient = config.replace("2000\nlease_ms = 1790", "400\nlease_ms = 350");
    assert_ne!(impatient, config);
    std::fs::write(&path, impatient).unwrap();
    pair.fleet.agent_mut(STANDBY).restart();
    pair.fleet.wait_for_status("both vote again", TIMEOUT, |status| {
        status.quorum && status.nodes.iter().all(|node| node.reachable && node.raft != "learner")
    });
    assert_cached_client_is_served_after_split(&pair);
}

/// Spanning tree blocks a switch port for a while after its machine has booted.
#[test]
fn claim_behind_a_blocked_port_is_announced_once_the_gateway_answers() {
    let lab = Lab::new(&[LVS_1, RS_1, CLIENT]);
    let node = lab.node(HOLDER);
    lab.run_on(HOLDER, &format!("ip route add default via {GATEWAY}"));
    lab.set_port_state(HOLDER, PortState { has_carrier: true, forwards_frames: false });
    keep_neighbour_entries(&lab);
    let previous_holder = "lladdr 02:00:00:00:00:99 nud stale";
    lab.run_on(CLIENT.0, &format!("ip neigh replace {VIP} {previous_holder} dev eth0"));
    let _echo = Echo::start(node);

    let settings = Settings {
        roles: vec!["director"],
        tls: None,
        timing_profile: PROFILE.to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    let mut agent = Agent::new(&lab, node, &settings).with_own_ca();
    agent.init(FLEET);
    agent.start();
    let ctl = Lvsctl {
        namespace: node.namespace.clone(),
        endpoints: vec![agent.socket_endpoint()],
        identity: None,
        directory: lab.directory(HOLDER),
        otlp_endpoint: None,
        release_directory: None,
    };
    let extra_fleet_keys = ", no_quorum: vrrp-fallback".to_owned();
    let document = Document { extra_fleet_keys, ..short_announcements() };
    let document = document.to_yaml().replace(&format!(", {STANDBY}]"), "]");
    eventually("the document is applied", TIMEOUT, || {
        (ctl.apply(&document, &[]).code == 0).then_some(())
    });
    eventually("the director claims the VIP", TIMEOUT, || {
        link::has_address(&node.namespace, "eth0", VIP).then_some(())
    });
    // The announcements end, and three probes of the gateway go unanswered.
    sleep(Duration::from_secs(3));

    lab.set_port_state(HOLDER, PortState { has_carrier: true, forwards_frames: true });
    eventually("the client reaches the director", TIMEOUT, || {
        probe_once(lab.node(CLIENT.0), VIP).filter(|by| by == HOLDER)
    });
}

/// With `attach: responder` the VIP is on every director's `lo`, and `sysctl --system` may reset `arp_ignore`.
#[test]
fn standby_does_not_answer_arp_after_arp_ignore_is_reset() {
    const ARP_IGNORE: &str = "/proc/sys/net/ipv4/conf/all/arp_ignore";
    let options = Options {
        timing_profile: PROFILE.to_owned(),
        dedicated_directors: true,
        ..Options::default()
    };
    let fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&Document { attach: "responder", ..Document::vip_only() });
    let capture = fleet.lab.start_capture();
    let _arp_prober = ArpProber::start(fleet.client(), VIP, Duration::from_millis(10));
    // Waits for 50 more replies from `holder`, and returns the other machines that replied meanwhile.
    let other_responders = |holder: &str| -> Vec<String> {
        let start = capture.frame_count();
        eventually(&format!("{holder} answers"), TIMEOUT, || {
            let frames = capture.frames_after(start).into_iter();
            let replies = frames.filter(|seen| seen.frame.is_reply_for(VIP.into()));
            let (own, others): (Vec<String>, Vec<String>) =
                replies.map(|seen| seen.sender).partition(|sender| sender == holder);
            (own.len() >= 50).then_some(others)
        })
    };

    // First a standby that has never held the VIP, then a former holder.
    for (holder, standby) in [(HOLDER, STANDBY), (STANDBY, HOLDER)] {
        fleet.wait_until_converged();
        fleet.ctl.fail_over(&["--to", holder]);
        let namespace = &fleet.lab.node(standby).namespace;
        eventually("the standby has the VIP", TIMEOUT, || {
            link::has_address(namespace, "lo", VIP).then_some(())
        });
        fleet.wait_for_status("the egress filter is active", TIMEOUT, |status| {
            status.vips.iter().all(|vip| vip.holder == holder && vip.gated)
        });
        other_responders(holder);
        // A paused agent cannot repair the sysctl, which leaves only the egress filter.
        fleet.lab.pause(&[standby], || {
            fleet.lab.run_on(standby, &format!("echo 0 >{ARP_IGNORE}"));
            assert_eq!(other_responders(holder), Vec::<String>::new());
        });
        eventually("the agent repairs the sysctl", TIMEOUT, || {
            let value = namespace.run_inside(|| std::fs::read_to_string(ARP_IGNORE)).unwrap();
            (value.trim() == "1").then_some(())
        });
    }
}
