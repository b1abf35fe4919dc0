//! Compares keepalived and lvsmesh with thousands of addresses on one interface. Needs root.
//!
//! ```text
//! target/debug/many_addresses                               # 4,000 addresses, in both families
//! target/debug/many_addresses --addresses 400 --only ipv4
//! ```
//!
//! The addresses are in groups of 220, with `attach: address` and default timing. Three voters have
//! `no_quorum: strict`, and a pair `auto`. keepalived has an instance for each group, and adverts every second.
//!
//! The holder is cut off and killed. *Failover* is the time until the switch has seen the successor announce every
//! address. *Leases lost* counts those that expired on a live director, from the first claim to the end.
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use lvsmesh_core::lease::Loss;
use lvsmesh_tests::capture::{Capture, Frame};
use lvsmesh_tests::cpu_usage::CpuMeter;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions};
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::many_addresses::{ADVERTISED_COUNT, GROUP_SIZE, ManyAddresses};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::{Lab, timing};

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
/// Longer than the announcements after a claim.
const SETTLING_TIME: Duration = Duration::from_secs(8);
const IDLE_TIME: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Parser)]
struct Options {
    #[arg(long, default_value_t = 4_000)]
    addresses: u16,
    /// Measure only this address family.
    #[arg(long)]
    only: Option<Family>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Family {
    Ipv4,
    Ipv6,
}

struct Measurement {
    idle_percent: f64,
    /// `None` if the addresses were not announced within the timeout.
    failover: Option<Duration>,
}

impl Measurement {
    fn print(&self, label: &str, leases_lost: &str, keepalived: &Self) {
        let failover =
            self.failover.map_or("none".to_owned(), |it| format!("{:.1} s", it.as_secs_f64()));
        let ratio =
            self.failover.zip(keepalived.failover).map(|(own, other)| own.div_duration_f64(other));
        let ratio = ratio.map_or_default(|it| format!("{it:.2}"));
        println!("| {label} | {failover} | {ratio} | {leases_lost} | {:.1} % |", self.idle_percent);
    }
}

fn wait_until_served_by(lab: &Lab, addresses: &ManyAddresses, name: &str) -> Option<()> {
    timing::poll_until(TIMEOUT, || addresses.are_served_by(lab, name).then_some(()))
}

/// Returns when the second director has announced the last of the addresses.
fn wait_until_announced(capture: &Capture, addresses: &ManyAddresses) -> Option<Instant> {
    let mut missing: BTreeSet<IpAddr> = addresses.0.iter().copied().collect();
    let mut seen_count = 0;
    timing::poll_until(TIMEOUT, || {
        let frames = capture.frames_after(seen_count);
        seen_count += frames.len();
        assert_eq!(capture.dropped_frames(), 0, "the capture has overflowed");
        frames.iter().filter(|it| it.sender == LVS_2.0).find_map(|captured| {
            missing.remove(&announced_address(captured.frame)?);
            missing.is_empty().then_some(captured.captured_at)
        })
    })
}

fn announced_address(frame: Frame) -> Option<IpAddr> {
    match frame {
        Frame::Arp { sender, target, .. } => (sender == target).then_some(sender.into()),
        Frame::Neighbour { target, solicited } => (!solicited).then_some(target.into()),
        Frame::Solicitation { .. } | Frame::Advert { .. } => None,
    }
}

fn measure(lab: &Lab, addresses: &ManyAddresses) -> Measurement {
    let _echoes = DIRECTORS.map(|name| Echo::dual_stack(lab.node(name)));
    let is_served = wait_until_served_by(lab, addresses, LVS_1.0);
    std::thread::sleep(SETTLING_TIME);
    let meter = CpuMeter::start(&lab.node(LVS_1.0).namespace);
    std::thread::sleep(IDLE_TIME);
    let idle_percent = meter.read().0.percent_of_a_core;
    let capture = lab.start_capture();
    let failed_at = Instant::now();
    // Nothing cleans up on the failed machine, because it shares the kernel's locks with its successor.
    lab.pause(&[LVS_1.0], || {
        lab.cut_off(LVS_1.0);
        lab.node(LVS_1.0).namespace.kill_processes();
    });
    let announced_at = is_served.and_then(|()| wait_until_announced(&capture, addresses));
    let failover = announced_at.map(|it| it - failed_at);
    std::thread::sleep(SETTLING_TIME);
    Measurement { idle_percent, failover }
}

fn measure_keepalived(addresses: &ManyAddresses) -> Measurement {
    let lab = ManyAddresses::lab().allow_double_answers(&DIRECTORS);
    let start = |name: &str, priority: u8| {
        let instance = |(group, vrid): (&[IpAddr], u8)| {
            let (vips, excluded) = group.split_at(group.len().min(ADVERTISED_COUNT));
            let name = format!("g{vrid}").leak();
            Instance {
                name,
                vrid,
                priority,
                excluded_vips: excluded.to_vec(),
                ..Instance::backup(3, "1", vips)
            }
        };
        let instances: Vec<Instance> =
            addresses.0.chunks(GROUP_SIZE).zip(1..).map(instance).collect();
        Keepalived::start(&lab, lab.node(name), &instances)
    };
    let _master = start(LVS_1.0, 150);
    // A master that is still adding its addresses sends no adverts.
    let has_all = || (addresses.found_on(&lab, LVS_1.0).len() == addresses.0.len()).then_some(());
    let _may_time_out = timing::poll_until(TIMEOUT, has_all);
    std::thread::sleep(SETTLING_TIME);
    let _backup = start(LVS_2.0, 100);
    measure(&lab, addresses)
}

/// Returns the measurement, and the number of expired leases.
fn measure_fleet(
    addresses: &ManyAddresses,
    has_witness: bool,
    has_gateway: bool,
) -> (Measurement, usize) {
    let lab = ManyAddresses::lab();
    for name in DIRECTORS.iter().filter(|_| has_gateway) {
        lab.run_on(name, &format!("ip route add default via {}", RS_1.1));
        lab.run_on(name, &format!("ip route add default via {}", ipv6_address(RS_1.1)));
    }
    let options = FleetOptions {
        timing_profile: "default".to_owned(),
        dedicated_directors: true,
        without_witness: !has_witness,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    let count_expiries = || -> usize {
        let log = DIRECTORS.map(|name| fleet.agent(name).read_log()).concat();
        log.matches(&Loss::Expired.to_string()).count()
            + log.matches("the lease expired and was renewed").count()
    };
    let before = count_expiries();
    let document = addresses.document(if has_witness { "strict" } else { "auto" });
    let _applied = fleet.ctl.apply(&document, &["--timeout", "60s"]).expect_success();
    (measure(&fleet.lab, addresses), count_expiries() - before)
}

fn main() {
    let options = Options::parse();
    timing::enable_realtime_probes();
    for family in [Family::Ipv4, Family::Ipv6] {
        if options.only.is_some_and(|only| only != family) {
            continue;
        }
        let addresses = match family {
            Family::Ipv4 => ManyAddresses::ipv4(options.addresses),
            Family::Ipv6 => ManyAddresses::ipv6(options.addresses),
        };
        println!("\n{family:?}, {} addresses\n", options.addresses);
        println!(
            "| | failover | to keepalived | leases lost | idle holder's CPU |\n|---|---|---|---|---|"
        );
        let keepalived = measure_keepalived(&addresses);
        keepalived.print("keepalived", "", &keepalived);
        for (label, has_witness, has_gateway) in [
            ("Three voters", true, true),
            ("A pair", false, true),
            ("A pair without a gateway", false, false),
        ] {
            let (measurement, leases_lost) = measure_fleet(&addresses, has_witness, has_gateway);
            measurement.print(label, &leases_lost.to_string(), &keepalived);
        }
    }
}
