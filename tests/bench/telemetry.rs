//! Measures the cost of traces, metrics and logs, also with an unreachable or unresponsive OTLP receiver.
//!
//! ```text
//! cargo build --workspace --bins --features bench
//! OTEL_METRIC_EXPORT_INTERVAL=5000 target/debug/telemetry     # root; three rounds, about six minutes
//! ```
//!
//! Four fleets of two directors and a witness alternate, so that background load affects them equally. Each gets two
//! changes per second for 20 s. *Processor* (share of one core) and *memory* (resident at the end) are totals of the
//! three agents. The holder's agent is then killed. *Dark* is the downtime for a client that sends 1,000 datagrams per
//! second.
use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::document::{CLIENT, Document, RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::lab::Lab;
use lvsmesh_tests::peers::OtlpReceiver;
use lvsmesh_tests::probe::{Echo, Prober};

const WORKLOAD_DURATION: Duration = Duration::from_secs(20);
const CHANGE_INTERVAL: Duration = Duration::from_millis(500);
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);
const UNUSED_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 250);

#[derive(Parser)]
#[command(about = "What telemetry costs, with a receiver and with one that is dead or mute")]
struct Arguments {
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// State of the OTLP receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiverMode {
    Disabled,
    Working,
    Unreachable,
    /// Accepts connections but never responds.
    Unresponsive,
}

impl ReceiverMode {
    const ALL: [Self; 4] = [Self::Disabled, Self::Working, Self::Unreachable, Self::Unresponsive];

    const fn name(self) -> &'static str {
        match self {
            Self::Disabled => "off",
            Self::Working => "on",
            Self::Unreachable => "on, the receiver is dead",
            Self::Unresponsive => "on, the receiver never answers",
        }
    }
}

/// A receiver that accepts connections and never responds.
#[derive(Debug)]
struct UnresponsiveReceiver;

impl UnresponsiveReceiver {
    fn start(lab: &Lab) -> Self {
        let bind = || TcpListener::bind((CLIENT.1, 4317));
        let listener = lab.node(CLIENT.0).namespace.run_inside(bind).expect("the port is free");
        // The thread runs until the benchmark exits.
        drop(std::thread::spawn(move || {
            let connections: Vec<_> = listener.incoming().collect();
            drop(connections);
        }));
        Self
    }
}

struct Measurement {
    cpu_percent: f64,
    resident_mib: f64,
    downtime_ms: f64,
}

fn main() {
    let rounds = Arguments::parse().rounds;
    let mut results = ReceiverMode::ALL.map(|mode| (mode, Vec::new()));
    for _ in 0..rounds {
        for (mode, measurements) in &mut results {
            let measurement = measure_telemetry_cost(*mode);
            println!(
                "  {}: {:.1} % of a core, {:.1} MiB, dark {:.0} ms",
                mode.name(),
                measurement.cpu_percent,
                measurement.resident_mib,
                measurement.downtime_ms
            );
            measurements.push(measurement);
        }
    }
    println!("\n{:32}  processor     memory    dark", "telemetry");
    for (mode, measurements) in &results {
        let median = |field: fn(&Measurement) -> f64| {
            let mut values: Vec<f64> = measurements.iter().map(field).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };
        println!(
            "{:32}  {:7.1} %  {:5.1} MiB  {:3.0} ms",
            mode.name(),
            median(|measurements| measurements.cpu_percent),
            median(|measurements| measurements.resident_mib),
            median(|measurements| measurements.downtime_ms)
        );
    }
}

fn measure_telemetry_cost(mode: ReceiverMode) -> Measurement {
    let lab = reference_lab();
    let (mut receiver, mut unresponsive) = (None, None);
    let otlp_endpoint = match mode {
        ReceiverMode::Disabled => None,
        ReceiverMode::Working => {
            let started = receiver.insert(OtlpReceiver::start(&lab, lab.node(CLIENT.0)));
            Some(started.grpc_endpoint.clone())
        }
        ReceiverMode::Unreachable => Some(format!("http://{UNUSED_ADDRESS}:4317")),
        ReceiverMode::Unresponsive => {
            unresponsive = Some(UnresponsiveReceiver::start(&lab));
            Some(format!("http://{}:4317", CLIENT.1))
        }
    };
    let mut fleet = Fleet::start_on(lab, &Options { otlp_endpoint, ..Options::default() });
    // lvsctl's own telemetry is not measured.
    fleet.ctl.otlp_endpoint = None;
    fleet.apply(&document_with_weight(1));
    let _first = fleet.wait_for_holder();
    let _echoes: Vec<Echo> =
        fleet.node_names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();

    let (before, started_at) = (total_cpu_time(&fleet), Instant::now());
    for weight in 2.. {
        fleet.apply(&document_with_weight(weight));
        std::thread::sleep(CHANGE_INTERVAL);
        if started_at.elapsed() >= WORKLOAD_DURATION {
            break;
        }
    }
    let cpu_used = total_cpu_time(&fleet) - before;
    let cpu_percent = cpu_used.as_secs_f64() / started_at.elapsed().as_secs_f64() * 100.0;
    let resident_kib =
        fleet.node_names().into_iter().map(|name| fleet.agent(&name).process().resident_kib());
    let resident_kib = resident_kib.sum::<u32>();

    let prober = Prober::start(fleet.client(), VIP);
    // On a busy machine the holder may have changed.
    let holder = fleet.wait_for_holder();
    let wait_for_reply = |is_expected_node: &dyn Fn(&str) -> bool, since: Instant| {
        eventually("somebody answers for the VIP", WAIT_TIMEOUT, || {
            let last = prober.replies().pop()?;
            (is_expected_node(&last.by) && last.at >= since).then_some(())
        });
    };
    wait_for_reply(&|name| name == holder, Instant::now() + Duration::from_millis(300));
    let since = Instant::now();
    let _killed = fleet.kill(&holder);
    wait_for_reply(&|name| name != holder, since);
    wait_for_reply(&|name| name != holder, Instant::now() + Duration::from_millis(300));
    let outage = prober.longest_outage(since).expect("there were answers before and after");
    drop((receiver, unresponsive));
    Measurement {
        cpu_percent,
        resident_mib: f64::from(resident_kib) / 1024.0,
        downtime_ms: outage.duration.as_secs_f64() * 1000.0,
    }
}

/// Returns a document with a VIP and a pool, whose weight can change even on a kernel without IPVS.
fn document_with_weight(weight: u32) -> Document {
    let pools_and_services = format!(
        "pools: [{{ name: rack, real_servers: [{{ address: {}, port: 80, weight: {weight} }}] }}]\n",
        RS_1.1
    );
    Document { pools_and_services, ..Document::vip_only() }
}

fn total_cpu_time(fleet: &Fleet) -> Duration {
    fleet.node_names().iter().map(|name| fleet.agent(name).process().cpu_time()).sum()
}
