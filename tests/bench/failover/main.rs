//! Compares VIP downtime of keepalived and lvsmesh when the holder fails or hands over. One client on the same switch
//! sends 1,000 UDP probes and 1,000 ARP requests per second. Runs in network namespaces and needs no IPVS.
//!
//! ```text
//! cargo build --workspace --bins --features bench    # or with --release, and then target/release below
//! target/debug/failover                    # needs root, keepalived and nftables; ten rounds, about 20 minutes
//! target/debug/failover --rounds 3 paused  # only the cases whose EVENT/PROFILE contains this text
//! target/debug/failover --pair --hogs 2    # two directors with `no_quorum: auto`, and no witness
//! target/debug/failover --five             # five directors
//! target/debug/failover --attach address --no-gate    # the VIP on the holder's interface, which loses datagrams
//! target/debug/failover --sets             # one VIP of an active/active pair: a dead host and a planned move
//! target/debug/failover --hogs 10          # also ten minutes with 24 busy processes; with --rounds 0, only that
//! target/debug/failover --quick-hogs 10    # as --hogs, with a 60 ms promise and 10 ms adverts; --realtime, --nice
//! target/debug/failover --quick-stalls 40  # stall all daemons for 40 to 320 ms, 40 times; timing as --quick-hogs
//! ```
//!
//! keepalived runs on two separate machines, lvsmesh on two director-only nodes and a witness. Each has its own VIP.
//! If `LVSMESH_BASELINE` names the directory of another `lvs-agent`, a second fleet runs it, and the two take turns.
//!
//! *Dark* is the downtime: the longest gap between two UDP replies or between two ARP replies. Both count because a
//! client that has cached the old holder's MAC may be served while a new client is not. *Lost* counts unanswered
//! datagrams. *Twice* counts ARP requests that two machines answered. *Scripts* counts the notify script calls of all
//! rounds on both directors; for keepalived, the state changes that would each cause one.
//!
//! Exits with 1 if a threshold is missed. Thresholds are ratios, not milliseconds, so that a slow machine does not fail
//! them. See [`Case`] and [`check_thresholds`].
mod results;
mod sets;
mod stress;

use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_core::model::Attach;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, LVS_3, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions, RECORD_NOTIFY_CALLS};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::process::compared_releases;
use lvsmesh_tests::watcher::{ClaimKind, Mark, Observations, Watcher};
use lvsmesh_tests::{Lab, eventually, link, timing};
use nix::sys::signal::Signal;
use results::{Comparison, Measurement, Row, check_thresholds, print_table};
use stress::{Stress, run_stress_test};

const KEEPALIVED_1: (&str, Ipv4Addr) = ("old-1", Ipv4Addr::new(192, 168, 3, 104));
const KEEPALIVED_2: (&str, Ipv4Addr) = ("old-2", Ipv4Addr::new(192, 168, 3, 105));
const LVS_4: (&str, Ipv4Addr) = ("lvs-4", Ipv4Addr::new(192, 168, 3, 106));
const LVS_5: (&str, Ipv4Addr) = ("lvs-5", Ipv4Addr::new(192, 168, 3, 107));
const DIRECTOR: &[&str] = &["director"];
const FIVE_DIRECTORS: [(&str, &[&str]); 5] = [
    (LVS_1.0, DIRECTOR),
    (LVS_2.0, DIRECTOR),
    (LVS_3.0, DIRECTOR),
    (LVS_4.0, DIRECTOR),
    (LVS_5.0, DIRECTOR),
];
const KEEPALIVED_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 200);

/// The fastest timing, as promise/lease/heartbeat in ms. The lease is the longest that this promise allows, and the
/// heartbeat interval is shorter than its default.
const FASTEST_TIMING: &str = "60/47/5";
/// keepalived's advert interval in seconds for the comparison with `FASTEST_TIMING`.
const FASTEST_ADVERT_INTERVAL: &str = "0.01";

/// Longer than the standby of a pair waits with default timing, and shorter than keepalived's backup does.
const PAUSE: Duration = Duration::from_millis(500);

const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Parser)]
struct Options {
    /// Failovers to measure; 0 runs only the stress tests.
    #[arg(long, default_value_t = 10)]
    rounds: u32,
    /// Minutes to run beside 24 CPU-bound processes.
    #[arg(long, default_value_t = 0)]
    hogs: u64,
    /// Like `--hogs`, at P = 60 ms and with keepalived's adverts at 10 ms.
    #[arg(long, default_value_t = 0)]
    quick_hogs: u64,
    /// Number of simultaneous pauses of the directors, the witness and keepalived, at P = 60 ms and 10 ms adverts.
    #[arg(long, default_value_t = 0)]
    quick_stalls: u64,
    /// Real-time priority for leases and for keepalived.
    #[arg(long)]
    realtime: bool,
    /// Run keepalived at nice -20, like the lease thread.
    #[arg(long, conflicts_with = "realtime")]
    nice: bool,
    /// Two directors with `no_quorum: auto`, beside keepalived at its defaults.
    #[arg(long)]
    pair: bool,
    /// Five directors, which all vote.
    #[arg(long, conflicts_with_all = ["pair", "sets"])]
    five: bool,
    /// How the VIP is attached.
    #[arg(long, default_value = "responder", value_parser = parse_attach)]
    #[arg(conflicts_with_all = ["sets", "hogs", "quick_hogs", "quick_stalls"])]
    attach: Attach,
    /// Measure only a named failover set of a pair, beside one of two keepalived instances.
    #[arg(long, conflicts_with_all = ["pair", "realtime", "nice"])]
    sets: bool,
    /// Report only.
    #[arg(long)]
    no_gate: bool,
    /// Measure only the cases whose EVENT/PROFILE contains one of these texts, such as `paused` or `silent/default`.
    filters: Vec<String>,
}

fn parse_attach(word: &str) -> Result<Attach, &'static str> {
    let known = [Attach::Responder, Attach::Address];
    known.into_iter().find(|it| it.name() == word).ok_or("expected responder or address")
}

impl Options {
    fn fleet_options(&self, profile: &str) -> FleetOptions {
        let options = fleet_options(profile, self.realtime, self.pair);
        FleetOptions { voters: if self.five { &FIVE_DIRECTORS } else { options.voters }, ..options }
    }

    fn selects(&self, event: Event, profile: &str) -> bool {
        let name = format!("{event:?}/{profile}").to_lowercase();
        self.filters.is_empty()
            || self.filters.iter().any(|filter| name.contains(&filter.to_lowercase()))
    }
}

/// The fault or operation that is applied to the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// The switch drops the holder's frames, but the link keeps its carrier.
    Silent,
    /// SIGKILL.
    Killed,
    /// SIGTERM.
    Stopped,
    /// `lvsctl failover`.
    Moved,
    /// Both agents are restarted in turn, each as soon as `can-stop` agrees. keepalived's master is only stopped.
    Restarted,
    /// The directors lose TCP and UDP between them for five seconds.
    Partitioned,
    /// The holder's machine is paused for [`PAUSE`].
    HolderPaused,
    /// Both directors and the witness, if there is one, are paused together.
    AllPaused,
}

impl Event {
    const fn is_pause(self) -> bool {
        matches!(self, Self::HolderPaused | Self::AllPaused)
    }

    /// Whether the standby must end up as the holder.
    const fn must_move_the_vip(self) -> bool {
        matches!(self, Self::Silent | Self::Killed | Self::Stopped | Self::Moved)
    }
}

/// An event, keepalived's advert interval in seconds, and the maximum ratio of lvsmesh's downtime to keepalived's.
/// There is no maximum where keepalived keeps answering, has no such command, sends six adverts per promise duration,
/// or is down only for the length of a pause.
type Case = (Event, &'static str, Option<f64>);

/// A timing profile, and the cases that share a fleet with it.
type Phase = (&'static str, &'static [Case]);

/// These cases have a fleet of their own, so that its notify script does not disturb the others.
const PAUSES: Phase =
    ("default", &[(Event::HolderPaused, "1", None), (Event::AllPaused, "1", None)]);

const PHASES: &[Phase] = &[
    (
        "default",
        &[
            (Event::Silent, "1", Some(0.08)),
            (Event::Silent, "0.1", Some(1.0)),
            (Event::Killed, "0.1", None),
            (Event::Stopped, "1", Some(0.25)),
            (Event::Moved, "0.1", None),
        ],
    ),
    PAUSES,
    ("fast", &[(Event::Silent, "0.05", Some(1.0))]),
    (FASTEST_TIMING, &[(Event::Silent, FASTEST_ADVERT_INTERVAL, None)]),
];

const PAIR_PHASES: &[Phase] = &[
    (
        "default",
        &[
            (Event::Silent, "1", Some(0.15)),
            (Event::Stopped, "1", Some(0.25)),
            (Event::Killed, "1", None),
            (Event::Moved, "1", None),
            (Event::Restarted, "1", None),
            (Event::Partitioned, "1", None),
        ],
    ),
    PAUSES,
    ("relaxed", &[(Event::Silent, "1", Some(0.5))]),
    ("wan", &[(Event::Silent, "1", Some(1.0))]),
];

fn build_lab() -> Lab {
    // Double answers are counted and printed.
    let machines = [LVS_1, LVS_2, RS_1, CLIENT, KEEPALIVED_1, KEEPALIVED_2, LVS_3, LVS_4, LVS_5];
    Lab::new(&machines).allow_double_answers(&[LVS_1.0, LVS_2.0, KEEPALIVED_1.0, KEEPALIVED_2.0])
}

/// Measures the downtime of one event. `trigger` causes it after `delay`; `has_recovered` detects the takeover.
fn measure_event(
    watcher: &Watcher,
    holder: &str,
    delay: Duration,
    trigger: impl FnOnce(),
    has_recovered: impl Fn(&Watcher, Mark) -> bool,
) -> Measurement {
    let start_mark = watcher.mark();
    eventually("the holder answers for a while", WAIT_TIMEOUT, || {
        let answering = watcher.answered_by(start_mark)? == holder;
        (answering && watcher.since(start_mark).udp_replies.len() > 300).then_some(())
    });
    let mark = watcher.mark();
    // Record some ARP and UDP replies before the event, because the downtime starts at the last of them.
    eventually("the holder still answers", WAIT_TIMEOUT, || {
        let observations = watcher.since(mark);
        (watcher.answered_by(mark).is_some() && observations.udp_replies.len() > 20).then_some(())
    });
    std::thread::sleep(delay);
    trigger();
    let event_mark = watcher.mark();
    eventually("somebody else has taken over", WAIT_TIMEOUT, || {
        has_recovered(watcher, event_mark).then_some(())
    });
    let takeover_mark = watcher.mark();
    // Wait for more replies, so that the probes sent now are not at the end of the measured range.
    eventually("the successor answers for a while", WAIT_TIMEOUT, || {
        (watcher.since(takeover_mark).udp_replies.len() > 200).then_some(())
    });
    let observations = watcher.since(mark);
    let last = observations.udp_replies.last().map_or(0, |answer| answer.question);
    // Ignore the last 50 probes, whose replies may still be in flight.
    let answered =
        observations.udp_replies.iter().filter(|answer| answer.question + 50 <= last).count();
    let sent = mark.udp_probes_up_to(last.saturating_sub(50));
    Measurement {
        downtime: downtime(&observations),
        lost_datagrams: sent.saturating_sub(u64::try_from(answered).unwrap_or(u64::MAX)),
        double_answers: observations.double_answers().len(),
        script_calls: None,
    }
}

/// Returns a different, evenly distributed delay below 1 s for each round, so that events hit periodic timers at all
/// phases.
fn phase_offset(round: u32) -> Duration {
    // Multiples of the golden ratio are distributed most evenly.
    Duration::from_secs(1).mul_f64((f64::from(round) * 0.618_033_988_749_895).fract())
}

/// Returns the longest gap between two ARP replies or between two UDP replies.
fn downtime(observations: &Observations) -> Duration {
    let arp = observations.claims.iter().filter(|claim| matches!(claim.way, ClaimKind::Answer(_)));
    let mut datagrams: Vec<Instant> =
        observations.udp_replies.iter().map(|answer| answer.at).collect();
    datagrams.sort();
    longest_gap(arp.map(|claim| claim.at).collect()).max(longest_gap(datagrams))
}

fn longest_gap(times: Vec<Instant>) -> Duration {
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// CPU scheduling priority of keepalived and lvsmesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scheduling {
    /// The defaults: normal priority for keepalived, nice -20 for lvsmesh's lease threads.
    AsItComes,
    /// Both with nice -20.
    Nice,
    /// Both with the same real-time priority.
    RealTime,
}

/// Two keepalived instances, of which the first is preferred. Dropping the pair stops both and removes the VIP.
struct KeepalivedPair<'a> {
    lab: &'a Lab,
    instances: Vec<Keepalived>,
}

impl<'a> KeepalivedPair<'a> {
    fn start(lab: &'a Lab, interval: &'static str, scheduling: Scheduling) -> Self {
        let version = if interval == "1" { 2 } else { 3 };
        let start = |(name, priority): (&str, u8)| {
            let instance = Instance {
                vrid: 52,
                priority,
                ..Instance::backup(version, interval, &[KEEPALIVED_VIP.into()])
            };
            let globals = match scheduling {
                Scheduling::AsItComes => "",
                Scheduling::Nice => "  vrrp_priority -20\n",
                Scheduling::RealTime => "  vrrp_rt_priority 10\n",
            };
            Keepalived::start_with_globals(lab, lab.node(name), &[instance], globals)
        };
        let instances = vec![start((KEEPALIVED_1.0, 150)), start((KEEPALIVED_2.0, 100))];
        instances[0].wait_for_state("MASTER", WAIT_TIMEOUT);
        instances[1].wait_for_state("BACKUP", WAIT_TIMEOUT);
        Self { lab, instances }
    }

    /// Applies `event` to the master after `delay`, and measures the downtime.
    fn inject_event(&mut self, event: Event, delay: Duration) -> Measurement {
        let lab = self.lab;
        let changes_before = count_state_changes(self.instances.iter());
        let keeps_master = event == Event::Partitioned || event.is_pause();
        let mut master = Some(self.instances.remove(0));
        let measurement = measure_event(
            &Watcher::start(lab, lab.node(CLIENT.0), KEEPALIVED_VIP),
            KEEPALIVED_1.0,
            delay,
            || match event {
                Event::Silent => lab.cut_off(KEEPALIVED_1.0),
                Event::Killed => master.take().expect("it runs").kill(),
                Event::Stopped | Event::Moved | Event::Restarted => {
                    let _status = master.take().expect("it runs").stop();
                }
                Event::Partitioned => partition_holder_briefly(lab, KEEPALIVED_1.0),
                Event::HolderPaused => pause_briefly(lab, &[KEEPALIVED_1.0]),
                Event::AllPaused => pause_briefly(lab, &[KEEPALIVED_2.0, KEEPALIVED_1.0]),
            },
            |watcher, event_mark| {
                let observations = watcher.since(event_mark);
                observations.claims.iter().any(|claim| claim.by == KEEPALIVED_2.0 || keeps_master)
                    && observations
                        .claims
                        .iter()
                        .filter(|claim| matches!(claim.way, ClaimKind::Answer(_)))
                        .count()
                        > 100
            },
        );
        let script_calls = event
            .is_pause()
            .then(|| count_state_changes(master.iter().chain(&self.instances)) - changes_before);
        lab.reconnect(KEEPALIVED_1.0);
        Measurement { script_calls, ..measurement }
    }
}

fn count_state_changes<'a>(instances: impl Iterator<Item = &'a Keepalived>) -> usize {
    instances.map(|instance| instance.state_history().len()).sum()
}

impl Drop for KeepalivedPair<'_> {
    fn drop(&mut self) {
        self.instances.clear();
        for name in [KEEPALIVED_1.0, KEEPALIVED_2.0] {
            let namespace = &self.lab.node(name).namespace;
            namespace.kill_processes();
            if link::has_address(namespace, "eth0", KEEPALIVED_VIP) {
                link::delete_address(namespace, "eth0", KEEPALIVED_VIP);
            }
        }
    }
}

fn partition_holder_briefly(lab: &Lab, holder: &str) {
    lab.cut_control_plane(holder, CLIENT.1);
    std::thread::sleep(Duration::from_secs(5));
    lab.clear_switch_filter();
    std::thread::sleep(Duration::from_secs(2));
}

/// Pauses machines as a hypervisor does, except that their clocks keep running: their processes stop, and their frames
/// are lost. Then waits for the consequences.
fn pause_briefly(lab: &Lab, machines: &[&str]) {
    lab.pause(machines, || {
        machines.iter().for_each(|name| lab.cut_off(name));
        std::thread::sleep(PAUSE);
        machines.iter().for_each(|name| lab.reconnect(name));
    });
    std::thread::sleep(Duration::from_secs(3));
}

/// Returns the options for a fleet of two directors, plus a witness unless `pair` is set.
fn fleet_options(profile: &str, realtime: bool, pair: bool) -> FleetOptions {
    FleetOptions {
        timing_profile: profile.to_owned(),
        realtime,
        dedicated_directors: true,
        without_witness: pair,
        ..FleetOptions::default()
    }
}

/// Starts a fleet that serves one VIP.
fn start_fleet(options: &FleetOptions, attach: Attach) -> Fleet {
    let fleet = Fleet::start_on(build_lab(), options);
    let pair = options.without_witness;
    let policy = if pair { ", no_quorum: auto" } else { "" };
    for name in [LVS_1.0, LVS_2.0].into_iter().filter(|_| pair) {
        // The standby needs a reply from its gateway before it takes over.
        fleet.lab.run_on(name, &format!("ip route add default via {}", RS_1.1));
    }
    fleet.apply(&Document {
        attach: attach.name(),
        extra_fleet_keys: policy.to_owned(),
        ..Document::vip_only()
    });
    wait_for_holder(&fleet);
    fleet
}

/// Waits until all nodes have converged and a director holds the lease. Returns the holder's name.
fn wait_for_holder(fleet: &Fleet) -> String {
    let status = fleet.wait_for_status("the fleet is whole", WAIT_TIMEOUT, |status| {
        let all_converged = status.nodes.iter().all(|node| node.reachable && node.converged);
        status.quorum
            && all_converged
            && status.vips.iter().all(|vip| vip.authority == "lease" && vip.gated)
    });
    status.vips[0].holder.clone()
}

/// Applies `event` to the fleet's holder after `delay`, and measures the downtime.
fn inject_fleet_event(fleet: &mut Fleet, event: Event, delay: Duration) -> Measurement {
    let holder = wait_for_holder(fleet);
    let standby = if holder == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    let count_calls =
        |fleet: &Fleet| fleet.notify_calls(LVS_1.0).len() + fleet.notify_calls(LVS_2.0).len();
    let mut calls_before = 0;
    let measurement = measure_event(
        &Watcher::start(&fleet.lab, fleet.client(), VIP),
        &holder,
        delay,
        || match event {
            Event::Silent => fleet.lab.cut_off(&holder),
            Event::Killed => fleet.agent(&holder).process().signal(Signal::SIGKILL),
            Event::Stopped => fleet.agent(&holder).process().signal(Signal::SIGTERM),
            Event::Partitioned => partition_holder_briefly(&fleet.lab, &holder),
            Event::HolderPaused | Event::AllPaused => {
                calls_before = count_calls(fleet);
                // The holder resumes last, so that the others must wait for it.
                let mut paused = fleet.node_names();
                paused.retain(|name| event == Event::AllPaused && *name != holder);
                paused.push(holder.clone());
                pause_briefly(&fleet.lab, &paused.iter().map(String::as_str).collect::<Vec<_>>());
            }
            Event::Restarted => {
                for name in [holder.as_str(), standby] {
                    eventually("it can be stopped", WAIT_TIMEOUT, || {
                        (fleet.ctl.run(&["node", "can-stop", name]).code == 0).then_some(())
                    });
                    fleet.agent_mut(name).restart();
                }
            }
            Event::Moved => {
                let _moved = fleet.ctl.run(&["failover", "--to", standby]).expect_success();
            }
        },
        |watcher, event_mark| {
            watcher
                .answered_by(event_mark)
                .is_some_and(|by| !event.must_move_the_vip() || by != holder)
        },
    );
    match event {
        Event::Silent => fleet.lab.reconnect(&holder),
        Event::Killed | Event::Stopped => {
            let agent = fleet.agent_mut(&holder);
            eventually("the agent has ended", WAIT_TIMEOUT, || {
                agent.restart_if_exited().then_some(())
            });
        }
        Event::HolderPaused | Event::AllPaused => {
            wait_for_holder(fleet);
        }
        Event::Moved | Event::Restarted | Event::Partitioned => {}
    }
    let script_calls = event.is_pause().then(|| count_calls(fleet) - calls_before);
    Measurement { script_calls, ..measurement }
}

/// Formats a timing profile: its name, or its promise, lease and heartbeat interval.
fn format_timing(profile: &str) -> String {
    match profile.split('/').collect::<Vec<_>>()[..] {
        [promise, lease, heartbeat] => {
            format!("P = {promise} ms, L = {lease}, a beat each {heartbeat}")
        }
        _ => profile.to_owned(),
    }
}

/// Measures the cases of a phase that `options` select. In each round, keepalived and the releases take turns.
fn run_phase(
    (profile, cases): Phase,
    options: &Options,
    scheduling: Scheduling,
) -> Vec<Comparison> {
    let is_selected = |(event, ..): &Case| options.selects(*event, profile);
    let cases: Vec<Case> = cases.iter().copied().filter(is_selected).collect();
    if cases.is_empty() || options.rounds == 0 {
        return Vec::new();
    }
    let has_pauses = cases.iter().any(|(event, ..)| event.is_pause());
    let releases = compared_releases();
    let mut fleets = Vec::new();
    let mut echoes = Vec::new();
    for (_, directory) in &releases {
        let fleet_options = FleetOptions {
            release_directory: directory.clone(),
            extra_config: if has_pauses { RECORD_NOTIFY_CALLS.to_owned() } else { String::new() },
            ..options.fleet_options(profile)
        };
        let fleet = start_fleet(&fleet_options, options.attach);
        echoes
            .extend(fleet.lab.nodes().iter().filter(|node| node.name != CLIENT.0).map(Echo::start));
        fleets.push(fleet);
    }
    let timing = format_timing(profile);
    let empty_rows = |&(event, interval, max_ratio): &Case| Comparison {
        event,
        max_ratio,
        keepalived: Row::new(format!("{event:?}, keepalived with adverts of {interval} s")),
        releases: releases
            .iter()
            .map(|(release, _)| Row::new(format!("{event:?}, {release} at {timing}")))
            .collect(),
    };
    let mut comparisons: Vec<Comparison> = cases.iter().map(empty_rows).collect();
    for round in 1..=options.rounds {
        println!("{profile}, round {round}");
        let delay = phase_offset(round);
        for (&(event, interval, _), comparison) in cases.iter().zip(&mut comparisons) {
            let mut pair = KeepalivedPair::start(&fleets[0].lab, interval, scheduling);
            comparison.keepalived.add_round(pair.inject_event(event, delay));
            drop(pair);
            let mut turns: Vec<_> = fleets.iter_mut().zip(&mut comparison.releases).collect();
            if round.is_multiple_of(2) {
                turns.reverse();
            }
            for (fleet, row) in turns {
                row.add_round(inject_fleet_event(fleet, event, delay));
            }
        }
    }
    drop(echoes);
    comparisons
}

fn main() -> ExitCode {
    let options = Options::parse();
    timing::enable_realtime_probes();
    let scheduling = match (options.realtime, options.nice) {
        (true, _) => Scheduling::RealTime,
        (false, true) => Scheduling::Nice,
        (false, false) => Scheduling::AsItComes,
    };
    let load_average = || std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    println!(
        "{} rounds, {scheduling:?}; load at the start {}",
        options.rounds,
        load_average().trim()
    );

    let phases = if options.pair { PAIR_PHASES } else { PHASES };
    let comparisons: Vec<Comparison> = if options.sets {
        sets::run(&options)
    } else {
        phases.iter().flat_map(|phase| run_phase(*phase, &options, scheduling)).collect()
    };
    let mut under_load = Vec::new();
    if options.hogs > 0 {
        under_load.push(run_stress_test(
            Stress::Hogs(options.hogs),
            scheduling,
            "default",
            "1",
            &options,
        ));
    }
    let fastest_timing_runs = [
        (options.quick_hogs, Stress::Hogs as fn(u64) -> Stress),
        (options.quick_stalls, Stress::Stalls),
    ];
    for (amount, stress) in fastest_timing_runs.into_iter().filter(|(amount, _)| *amount > 0) {
        under_load.push(run_stress_test(
            stress(amount),
            scheduling,
            FASTEST_TIMING,
            FASTEST_ADVERT_INTERVAL,
            &options,
        ));
    }

    println!("load at the end {}", load_average().trim());
    print_table(&comparisons);
    let passed = check_thresholds(&comparisons, &under_load, options.pair);
    if passed || options.no_gate { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
