//! Compares VIP downtime of keepalived and lvsmesh when the holder fails or hands over. One client on the same switch
//! sends 1,000 UDP probes and 1,000 ARP requests per second. Runs in network namespaces and needs no IPVS.
//!
//! ```text
//! cargo build --workspace --bins --features bench    # or with --release, and then target/release below
//! target/debug/failover                    # needs root, keepalived and nftables; ten rounds, about 15 minutes
//! target/debug/failover --pair --hogs 2    # two directors with `no_quorum: auto`, and no witness
//! target/debug/failover --hogs 10          # also ten minutes with 24 busy processes; with --rounds 0, only that
//! target/debug/failover --quick-hogs 10    # as --hogs, with a 60 ms promise and 10 ms adverts; --realtime, --nice
//! target/debug/failover --quick-stalls 40  # stall all daemons for 40 to 320 ms, 40 times; timing as --quick-hogs
//! ```
//!
//! keepalived runs on two separate machines, lvsmesh on two director-only nodes and a witness. Each has its own VIP.
//!
//! *Dark* is the downtime: the longest gap between two UDP replies or between two ARP replies. Both count because a
//! client that has cached the old holder's MAC may be served while a new client is not. *Lost* counts unanswered
//! datagrams. *Twice* counts ARP requests that two machines answered.
//!
//! Exits with 1 if a threshold is missed. Thresholds are ratios, not milliseconds, so that a slow machine does not fail
//! them. See `MAX_DOWNTIME_RATIOS` and [`check_thresholds`].
#![expect(clippy::print_stdout, reason = "a benchmark reports")]

mod stress;

use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::watcher::{ClaimKind, Mark, Observations, Watcher};
use lvsmesh_tests::{Lab, eventually, link, timing};
use nix::sys::signal::Signal;
use stress::{Stress, run_stress_test};

const KEEPALIVED_1: (&str, Ipv4Addr) = ("old-1", Ipv4Addr::new(192, 168, 3, 104));
const KEEPALIVED_2: (&str, Ipv4Addr) = ("old-2", Ipv4Addr::new(192, 168, 3, 105));
const KEEPALIVED_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 200);

/// The fastest timing, as promise/lease/heartbeat in ms. The lease is the longest that this promise allows, and the
/// heartbeat interval is shorter than its default.
const FASTEST_TIMING: &str = "60/47/5";
/// keepalived's advert interval in seconds for the comparison with `FASTEST_TIMING`.
const FASTEST_ADVERT_INTERVAL: &str = "0.01";

const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Parser)]
struct Options {
    /// Failovers to measure; 0 runs only the stress tests.
    #[arg(long, default_value_t = 10)]
    rounds: usize,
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
    /// Report only.
    #[arg(long)]
    no_gate: bool,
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
}

/// Result of one round.
#[derive(Clone, Copy, Debug)]
struct Measurement {
    downtime: Duration,
    lost_datagrams: u64,
    double_answers: usize,
}

/// One row of the result table.
struct Row {
    label: String,
    rounds: Vec<Measurement>,
}

impl Row {
    fn new(what: impl Into<String>) -> Self {
        Self { label: what.into(), rounds: Vec::new() }
    }

    fn add_round(&mut self, round: Measurement) {
        println!(
            "  {}: dark {:.1} ms, lost {}, twice {}",
            self.label,
            as_millis(round.downtime),
            round.lost_datagrams,
            round.double_answers
        );
        self.rounds.push(round);
    }

    fn median_downtime_ms(&self) -> f64 {
        let mut downtimes: Vec<_> = self.rounds.iter().map(|round| round.downtime).collect();
        downtimes.sort();
        let middle = downtimes.len() / 2;
        // With an even count, average the two middle values.
        let lower = if downtimes.len().is_multiple_of(2) {
            downtimes[middle - 1]
        } else {
            downtimes[middle]
        };
        as_millis(lower + downtimes[middle]) / 2.0
    }

    fn max_downtime_ms(&self) -> f64 {
        self.rounds.iter().map(|round| as_millis(round.downtime)).fold(0.0, f64::max)
    }

    fn median_lost_datagrams(&self) -> u64 {
        let mut lost: Vec<_> = self.rounds.iter().map(|round| round.lost_datagrams).collect();
        lost.sort_unstable();
        lost[lost.len() / 2]
    }

    fn total_double_answers(&self) -> usize {
        self.rounds.iter().map(|round| round.double_answers).sum()
    }
}

fn as_millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

fn build_lab() -> Lab {
    // Double answers are counted and printed.
    Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, KEEPALIVED_1, KEEPALIVED_2]).allow_double_answers(&[
        LVS_1.0,
        LVS_2.0,
        KEEPALIVED_1.0,
        KEEPALIVED_2.0,
    ])
}

/// Measures the downtime of one event. `trigger` causes the event; `has_recovered` detects the takeover.
fn measure_event(
    watcher: &Watcher,
    holder: &str,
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
    std::thread::sleep(next_phase_offset());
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
    }
}

/// Returns a different, evenly distributed delay below 1 s on each call, so that events hit periodic timers at all
/// phases.
fn next_phase_offset() -> Duration {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let calls = f64::from(CALLS.fetch_add(1, Ordering::Relaxed));
    // Multiples of the golden ratio are distributed most evenly.
    Duration::from_secs(1).mul_f64((calls * 0.618_033_988_749_895).fract())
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

    /// Applies `event` to the master and measures the downtime.
    fn inject_event(&mut self, event: Event) -> Measurement {
        let lab = self.lab;
        let mut master = Some(self.instances.remove(0));
        let measurement = measure_event(
            &Watcher::start(lab, lab.node(CLIENT.0), KEEPALIVED_VIP),
            KEEPALIVED_1.0,
            || match event {
                Event::Silent => lab.cut_off(KEEPALIVED_1.0),
                Event::Killed => master.take().expect("it runs").kill(),
                Event::Stopped | Event::Moved | Event::Restarted => {
                    let _status = master.take().expect("it runs").stop();
                }
                Event::Partitioned => partition_holder_briefly(lab, KEEPALIVED_1.0),
            },
            |watcher, event_mark| {
                let observations = watcher.since(event_mark);
                observations
                    .claims
                    .iter()
                    .any(|claim| claim.by == KEEPALIVED_2.0 || event == Event::Partitioned)
                    && observations
                        .claims
                        .iter()
                        .filter(|claim| matches!(claim.way, ClaimKind::Answer(_)))
                        .count()
                        > 100
            },
        );
        lab.reconnect(KEEPALIVED_1.0);
        measurement
    }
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

/// Starts a fleet of two directors, plus a witness unless `pair` is set.
fn start_fleet(profile: &str, realtime: bool, pair: bool) -> Fleet {
    let options = FleetOptions {
        timing_profile: profile.to_owned(),
        realtime,
        dedicated_directors: true,
        without_witness: pair,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(build_lab(), &options);
    let policy = if pair { ", no_quorum: auto" } else { "" };
    for name in [LVS_1.0, LVS_2.0].into_iter().filter(|_| pair) {
        // The standby needs a reply from its gateway before it takes over.
        fleet.lab.run_on(name, &format!("ip route add default via {}", RS_1.1));
    }
    fleet.apply(&Document {
        attach: "responder",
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

/// Applies `event` to the fleet's holder and measures the downtime.
fn inject_fleet_event(fleet: &mut Fleet, event: Event) -> Measurement {
    let holder = wait_for_holder(fleet);
    let standby = if holder == LVS_1.0 { LVS_2.0 } else { LVS_1.0 };
    let successor =
        if matches!(event, Event::Restarted | Event::Partitioned) { None } else { Some(standby) };
    let measurement = measure_event(
        &Watcher::start(&fleet.lab, fleet.client(), VIP),
        &holder,
        || match event {
            Event::Silent => fleet.lab.cut_off(&holder),
            Event::Killed => fleet.agent(&holder).process().signal(Signal::SIGKILL),
            Event::Stopped => fleet.agent(&holder).process().signal(Signal::SIGTERM),
            Event::Partitioned => partition_holder_briefly(&fleet.lab, &holder),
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
            watcher.answered_by(event_mark).is_some_and(|by| successor.is_none_or(|it| by == it))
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
        Event::Moved | Event::Restarted | Event::Partitioned => {}
    }
    measurement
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

    let mut rows: Vec<(Row, Row)> = Vec::new();
    let phases: [(&str, &[(Event, &'static str)]); 3] = [
        (
            "default",
            &[
                (Event::Silent, "1"),
                (Event::Silent, "0.1"),
                (Event::Killed, "0.1"),
                (Event::Stopped, "1"),
                (Event::Moved, "0.1"),
            ],
        ),
        ("fast", &[(Event::Silent, "0.05")]),
        (FASTEST_TIMING, &[(Event::Silent, FASTEST_ADVERT_INTERVAL)]),
    ];
    let pair = [Event::Silent, Event::Stopped, Event::Killed, Event::Restarted, Event::Partitioned]
        .map(|it| (it, "1"));
    let phases = if options.pair { vec![("default", &pair[..])] } else { phases.to_vec() };
    for (profile, cases) in phases.into_iter().filter(|_| options.rounds > 0) {
        let mut fleet = start_fleet(profile, options.realtime, options.pair);
        let _echoes: Vec<Echo> = fleet
            .lab
            .nodes()
            .iter()
            .filter(|node| node.name != CLIENT.0)
            .map(Echo::start)
            .collect();
        let first_row = rows.len();
        for (event, interval) in cases {
            rows.push((
                Row::new(format!("{event:?}, keepalived with adverts of {interval} s")),
                Row::new(format!("{event:?}, lvsmesh at {}", format_timing(profile))),
            ));
        }
        for round in 1..=options.rounds {
            println!("{profile}, round {round}");
            for ((event, interval), (keepalived_row, lvsmesh_row)) in
                cases.iter().zip(&mut rows[first_row..])
            {
                let mut pair = KeepalivedPair::start(&fleet.lab, interval, scheduling);
                keepalived_row.add_round(pair.inject_event(*event));
                drop(pair);
                lvsmesh_row.add_round(inject_fleet_event(&mut fleet, *event));
            }
        }
    }
    let mut under_load = Vec::new();
    if options.hogs > 0 {
        under_load.push(run_stress_test(
            Stress::Hogs(options.hogs),
            scheduling,
            "default",
            "1",
            options.pair,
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
            options.pair,
        ));
    }

    println!("load at the end {}", load_average().trim());
    println!("{:56}{:>12}{:>10}{:>8}{:>8}", "", "dark, ms", "longest", "lost", "twice");
    for row in rows.iter().flat_map(|(keepalived_row, lvsmesh_row)| [keepalived_row, lvsmesh_row]) {
        let (median, longest) = (row.median_downtime_ms(), row.max_downtime_ms());
        println!(
            "{:56}{median:>12.1}{longest:>10.1}{:>8}{:>8}",
            row.label,
            row.median_lost_datagrams(),
            row.total_double_answers()
        );
    }
    let passed = check_thresholds(&rows, &under_load, options.pair);
    if passed || options.no_gate { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Maximum ratio of lvsmesh's downtime to keepalived's, for each table row. `None` sets no limit, because in that row
/// keepalived keeps answering, has no such command, or sends six adverts per promise duration.
const MAX_DOWNTIME_RATIOS: [Option<f64>; 7] =
    [Some(0.1), Some(1.0), None, Some(0.25), None, Some(1.0), None];
const PAIR_MAX_DOWNTIME_RATIOS: [Option<f64>; 5] = [Some(0.15), Some(0.25), None, None, None];

/// Prints each threshold and returns whether all are met. Downtime ratios must be within their limits, and no request
/// may be answered twice. Planned events must lose no datagram. Failover after a kill must take at most half as long as
/// after a silent failure. Each run under load must pass [`stress::StressResult::passed`].
fn check_thresholds(rows: &[(Row, Row)], under_load: &[stress::StressResult], pair: bool) -> bool {
    let mut passed = true;
    let mut check = |label: String, is_met: bool| {
        println!("{} {label}", if is_met { "met   " } else { "MISSED" });
        passed &= is_met;
    };
    for ((keepalived_row, lvsmesh_row), max) in rows.iter().zip(if pair {
        PAIR_MAX_DOWNTIME_RATIOS.to_vec()
    } else {
        MAX_DOWNTIME_RATIOS.to_vec()
    }) {
        let ratio = lvsmesh_row.median_downtime_ms() / keepalived_row.median_downtime_ms();
        println!("       {} / {}: {ratio:.3}", lvsmesh_row.label, keepalived_row.label);
        if let Some(max) = max {
            check(
                format!(
                    "{} / {}: {ratio:.3}, at most {max}",
                    lvsmesh_row.label, keepalived_row.label
                ),
                ratio <= max,
            );
        }
        check(
            format!(
                "{}: overlap {}",
                lvsmesh_row.label,
                if lvsmesh_row.total_double_answers() == 0 { "none" } else { "seen" }
            ),
            lvsmesh_row.total_double_answers() == 0,
        );
        if ["Stopped", "Moved", "Restarted"]
            .iter()
            .any(|event| lvsmesh_row.label.starts_with(event))
        {
            let max =
                lvsmesh_row.rounds.iter().map(|result| result.lost_datagrams).max().unwrap_or(0);
            check(
                format!("{}: at most {max} lost in a round, allowed 0", lvsmesh_row.label),
                max == 0,
            );
        }
    }
    if let [(_, silent), _, (_, killed), ..] = rows
        && !pair
    {
        let ratio = killed.median_downtime_ms() / silent.median_downtime_ms();
        check(format!("killed / silent: {ratio:.3}, at most 0.5"), ratio <= 0.5);
    }
    for result in under_load {
        check(result.summary(), result.passed());
    }
    passed
}
