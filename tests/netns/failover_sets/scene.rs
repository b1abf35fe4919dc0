//! Three directors with three VIP groups, and a client that sends numbered datagrams to each.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_tests::capture::Capture;
use lvsmesh_tests::concurrency::{Limit, Permit};
use lvsmesh_tests::ctl::{CtlOutput, Status};
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, LVS_3, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Fleet, Lab, timing};

use super::{A, B, C};

pub(super) const DIRECTORS: [&str; 3] = [A, B, C];
const TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// With debug builds, a scene keeps about a third of a CPU busy. On an overloaded machine the agents' high-priority
/// lease threads starve their gRPC servers, so that no fleet ever reports itself healthy.
static SCENES: Limit = Limit::new(2);

/// The directors' default gateway. It also sends the ARP requests, which on the client would drop queued datagrams.
const GATEWAY: (&str, Ipv4Addr) = ("gateway", Ipv4Addr::new(192, 168, 3, 1));
const VOTERS: &[(&str, &[&str])] = &[(A, &["director"]), (B, &["director"]), (C, &["director"])];
const RECORD_GROUP_AND_STATE: &str =
    "[notify]\ncommand = ['/bin/sh', '-c', 'echo $1 $2 >>{directory}/notify-calls']\n";

#[derive(Clone, Copy, Debug)]
pub(super) struct Group {
    /// The position in [`GROUPS`], and that of the preferred director in [`DIRECTORS`].
    pub(super) index: usize,
    pub(super) name: &'static str,
    pub(super) address: Ipv4Addr,
    /// With `address`, even the shortest release loses datagrams.
    attach: &'static str,
}

/// In the default set.
pub(super) const WEB: Group = Group { index: 0, name: "web", address: VIP, attach: "address" };
pub(super) const DB: Group =
    Group { index: 1, name: "db", address: Ipv4Addr::new(192, 168, 3, 110), attach: "address" };
pub(super) const MAIL: Group =
    Group { index: 2, name: "mail", address: Ipv4Addr::new(192, 168, 3, 120), attach: "responder" };
pub(super) const GROUPS: [Group; 3] = [WEB, DB, MAIL];

/// Returns a document in which each of the `named` groups has its own set, and prefers its own director.
pub(super) fn document(fleet_keys: &str, named: &[Group]) -> String {
    let group = |Group { index, name, address, attach }: Group| {
        let (mut preference, mut set) = (DIRECTORS, String::new());
        if named.iter().any(|it| it.index == index) {
            preference.rotate_left(index);
            set = format!(", failover_set: {name}");
        }
        format!(
            "  - {{ name: {name}, addresses: [{address}], interface: eth0, attach: {attach}, preference: [{}], \
             vrrp: {{ vrid: {} }}{set} }}\n",
            preference.join(", "),
            51 + index
        )
    };
    format!("fleet: {{ name: {FLEET}, {fleet_keys} }}\nvips:\n{}", GROUPS.map(group).concat())
}

pub(super) fn build_lab() -> Lab {
    let lab = Lab::new(&[LVS_1, LVS_2, LVS_3, GATEWAY, CLIENT]);
    for name in DIRECTORS {
        lab.run_on(name, &format!("ip route add default via {}", GATEWAY.1));
    }
    lab
}

/// A point in time, from which lost datagrams and script calls are counted.
pub(super) struct Mark {
    /// The number of datagrams sent to each group.
    sent: [u64; 3],
    /// The number of script calls on each director.
    calls: [usize; 3],
}

/// The test fails if two machines answer one request.
pub(super) struct Scene {
    probers: [Prober; 3],
    _arp_probers: [ArpProber; 3],
    _capture: Capture,
    _echoes: [Echo; 3],
    pub(super) fleet: Fleet,
    /// Dropped last, after the agents have exited.
    _permit: Permit<'static>,
}

impl Scene {
    /// Starts three sets, each on its preferred director.
    pub(super) fn start(lab: Lab, fleet_keys: &str) -> Self {
        // A busy machine must not cause a failover of its own.
        let scene = Self::start_with(lab, "relaxed", None, &document(fleet_keys, &[DB, MAIL]));
        scene.place(DIRECTORS);
        scene
    }

    pub(super) fn start_with(
        lab: Lab,
        timing_profile: &str,
        release_directory: Option<PathBuf>,
        document: &str,
    ) -> Self {
        let options = Options {
            timing_profile: timing_profile.to_owned(),
            voters: VOTERS,
            release_directory,
            extra_config: RECORD_GROUP_AND_STATE.to_owned(),
            ..Options::default()
        };
        let permit = SCENES.acquire();
        let fleet = Fleet::start_on(lab, &options);
        let _applied = fleet.ctl.apply(document, &[]).expect_success();
        let (lab, arp_interval) = (&fleet.lab, Duration::from_millis(50));
        let probers = GROUPS
            .map(|it| Prober::start_with_interval(PROBE_INTERVAL, fleet.client(), it.address));
        let arp_probers =
            GROUPS.map(|it| ArpProber::start(lab.node(GATEWAY.0), it.address, arp_interval));
        let (capture, echoes) =
            (lab.start_capture(), DIRECTORS.map(|it| Echo::start(lab.node(it))));
        Self {
            probers,
            _arp_probers: arp_probers,
            _capture: capture,
            _echoes: echoes,
            fleet,
            _permit: permit,
        }
    }

    /// Runs an `lvsctl` command through the agent of `node`.
    pub(super) fn run(&self, node: &str, command: &str) -> CtlOutput {
        self.fleet.ctl_via(node).run(&command.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    pub(super) fn run_ok(&self, node: &str, command: &str) -> String {
        let output = self.run(node, command);
        assert_eq!(output.code, 0, "`{command}` on {node}: {output:#?}\n{}", self.describe());
        output.out
    }

    /// Repeats a command until it exits with `code`.
    #[track_caller]
    pub(super) fn wait_for_exit_code(&self, node: &str, command: &str, code: i32) -> CtlOutput {
        self.wait_for(&format!("`{command}` on {node} exits with {code}"), || {
            let output = self.run(node, command);
            if output.code == code { Ok(output) } else { Err(format!("{output:#?}")) }
        })
    }

    /// Polls until `poll` succeeds. Panics with its last error and the state of the fleet.
    #[track_caller]
    pub(super) fn wait_for<T>(
        &self,
        description: &str,
        mut poll: impl FnMut() -> Result<T, String>,
    ) -> T {
        let mut last = String::new();
        let found = timing::poll_until(TIMEOUT, || poll().map_err(|error| last = error).ok());
        let Some(found) = found else {
            panic!("not in time: {description}: {last}\n{}", self.describe())
        };
        found
    }

    fn describe(&self) -> String {
        let responders = GROUPS.map(|group| (group.name, self.responder(group)));
        let calls = DIRECTORS.map(|name| (name, self.fleet.notify_calls(name)));
        let [status, events] = ["status", "events"].map(|command| self.run(C, command).out);
        format!("answered by {responders:?}\nscript calls {calls:?}\non {C}:\n{status}{events}")
    }

    /// Returns the director that currently answers the client.
    pub(super) fn responder(&self, group: Group) -> Option<String> {
        self.probers[group.index].current_responder(Duration::from_millis(300))
    }

    /// Waits until one of `directors` answers the client, and has run its script for `MASTER`.
    #[track_caller]
    pub(super) fn wait_until_served_by(&self, group: Group, directors: &[&str]) {
        self.wait_for(&format!("one of {directors:?} serves {}", group.name), || {
            let name = self.responder(group).ok_or("nobody answers")?;
            let state = self.last_state(&name, group);
            let is_served = directors.contains(&name.as_str()) && state == "MASTER";
            if is_served { Ok(()) } else { Err(format!("{name} answers, in state {state:?}")) }
        });
    }

    /// Returns the states in a director's script calls for `group`, without its first `skipped` calls for any group.
    fn states(&self, director: &str, group: Group, skipped: usize) -> Vec<String> {
        let (calls, prefix) = (self.fleet.notify_calls(director), format!("{} ", group.name));
        let states = calls.iter().skip(skipped).filter_map(|call| call.strip_prefix(&prefix));
        states.map(str::to_owned).collect()
    }

    fn last_state(&self, director: &str, group: Group) -> String {
        self.states(director, group, 0).pop().unwrap_or_default()
    }

    /// Waits until `status` exits with 0 and all nodes have converged. Returns the holder of each group.
    #[track_caller]
    pub(super) fn wait_until_healthy(&self) -> [String; 3] {
        self.wait_for("the fleet is healthy", || {
            let output = self.run(C, "status -o json");
            let status: Status = serde_json::from_str(&output.out).unwrap_or_default();
            let has_converged =
                status.nodes.iter().all(|it| it.converged && it.revision == status.revision);
            if output.code != 0 || !has_converged {
                return Err(format!("exit code {}, converged: {has_converged}", output.code));
            }
            Ok(GROUPS.map(|group| {
                let vip = status.vips.iter().find(|vip| vip.name == group.name);
                vip.map_or_default(|vip| vip.holder.clone())
            }))
        })
    }

    /// Waits until the client, the scripts and `status` agree on the `holders`, and any director could be stopped.
    #[track_caller]
    pub(super) fn wait_until_settled(&self, holders: [&str; 3]) {
        for (group, holder) in GROUPS.into_iter().zip(holders) {
            self.wait_until_served_by(group, &[holder]);
            for standby in DIRECTORS.into_iter().filter(|name| *name != holder) {
                self.wait_for(&format!("{standby} is a backup for {}", group.name), || {
                    let state = self.last_state(standby, group);
                    if state == "BACKUP" { Ok(()) } else { Err(state) }
                });
            }
        }
        for name in DIRECTORS {
            self.wait_for_exit_code(C, &format!("node can-stop {name}"), 0);
        }
        assert_eq!(self.wait_until_healthy(), holders, "{}", self.describe());
    }

    /// Moves the groups that are elsewhere to their `holders`, and waits until the fleet has settled.
    #[track_caller]
    pub(super) fn place(&self, holders: [&str; 3]) {
        let current = self.wait_until_healthy();
        for (group, to) in GROUPS.into_iter().zip(holders) {
            if current[group.index] != to {
                self.fleet.ctl_via(C).fail_over(&["--vip", group.name, "--to", to]);
            }
        }
        self.wait_until_settled(holders);
    }

    pub(super) fn mark(&self) -> Mark {
        Mark {
            sent: self.probers.each_ref().map(Prober::sent_count),
            calls: DIRECTORS.map(|name| self.fleet.notify_calls(name).len()),
        }
    }

    /// Asserts that at most `max` of the datagrams since `mark` get no answer. An answer may be late.
    #[track_caller]
    pub(super) fn assert_loses_at_most(&self, max: usize, mark: &Mark, group: Group) {
        let prober = &self.probers[group.index];
        let (first, last) = (mark.sent[group.index], prober.sent_count());
        self.wait_for(&format!("{} loses at most {max} datagrams", group.name), || {
            let answered: BTreeSet<u64> =
                prober.replies_after(first).iter().map(|reply| reply.question).collect();
            let lost: Vec<u64> = (first + 1..=last).filter(|it| !answered.contains(it)).collect();
            if lost.len() <= max {
                return Ok(());
            }
            Err(format!("of {first} to {last}, {} are lost: {lost:?}", lost.len()))
        });
    }

    /// Asserts that `holder` has answered every datagram since `mark`, and that none of `directors` has run a script
    /// for the group.
    #[track_caller]
    pub(super) fn assert_undisturbed(
        &self,
        mark: &Mark,
        group: Group,
        holder: &str,
        directors: &[&str],
    ) {
        self.assert_loses_at_most(0, mark, group);
        let replies = self.probers[group.index].replies_after(mark.sent[group.index]);
        let stray = replies.iter().find(|reply| reply.by != holder);
        assert!(stray.is_none(), "{} left {holder}: {stray:?}\n{}", group.name, self.describe());
        for (name, skipped) in DIRECTORS.into_iter().zip(mark.calls) {
            let states = self.states(name, group, skipped);
            assert!(
                states.is_empty() || !directors.contains(&name),
                "{name} ran its script for {} with {states:?}\n{}",
                group.name,
                self.describe()
            );
        }
    }
}
