//! What traces, metrics and logs cost a fleet, and what a receiver that is dead or mute does to it.
//!
//! ```text
//! cargo build --workspace --bins --features bench
//! OTEL_METRIC_EXPORT_INTERVAL=5000 target/debug/telemetry     # root; three rounds, about six minutes
//! ```
//!
//! Four fleets of two directors and a witness take turns, so that whatever else the machine does strikes them alike. Each is changed twice a second for 20 s.
//! *Processor* and *memory* are of its three agents together: time as a share of one core, and what is resident at the end. Then the holder's agent is killed.
//! *Dark* is the longest time without an answer to a client that sends a thousand datagrams a second.
#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::net::{Ipv4Addr, TcpListener};
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::document::{CLIENT, Document, RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options, machines};
use lvsmesh_tests::lab::Lab;
use lvsmesh_tests::peers::Receiver;
use lvsmesh_tests::probe::{Echo, Prober};

/// A fleet is changed for this long.
const BUSY: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);
/// Whatever takes longer has failed.
const LIMIT: Duration = Duration::from_secs(40);
/// No machine has it.
const NOBODY: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 250);

#[derive(Parser)]
#[command(about = "What telemetry costs, with a receiver and with one that is dead or mute")]
struct Arguments {
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// Who takes what agents send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Receiving {
    Nothing,
    All,
    /// Its host is gone.
    Dead,
    /// It takes connections and says nothing.
    Mute,
}

impl Receiving {
    const ALL: [Self; 4] = [Self::Nothing, Self::All, Self::Dead, Self::Mute];

    const fn name(self) -> &'static str {
        match self {
            Self::Nothing => "off",
            Self::All => "on",
            Self::Dead => "on, the receiver is dead",
            Self::Mute => "on, the receiver never answers",
        }
    }
}

/// Takes connections and keeps them.
#[derive(Debug)]
struct Mute;

impl Mute {
    fn start(lab: &Lab) -> Self {
        let bind = || TcpListener::bind((CLIENT.1, 4317));
        let listener = lab.node(CLIENT.0).namespace.inside(bind).expect("the port is free");
        // It ends with the benchmark.
        drop(std::thread::spawn(move || {
            let kept: Vec<_> = listener.incoming().collect();
            drop(kept);
        }));
        Self
    }
}

struct Seen {
    processor: f64,
    resident: f64,
    dark: f64,
}

fn main() {
    let rounds = Arguments::parse().rounds;
    let mut all = Receiving::ALL.map(|receiving| (receiving, Vec::new()));
    for _ in 0..rounds {
        for (receiving, seen) in &mut all {
            let new = measure(*receiving);
            println!(
                "  {}: {:.1} % of a core, {:.1} MiB, dark {:.0} ms",
                receiving.name(),
                new.processor,
                new.resident,
                new.dark
            );
            seen.push(new);
        }
    }
    println!("\n{:32}  processor     memory    dark", "telemetry");
    for (receiving, seen) in &all {
        let middle = |of: fn(&Seen) -> f64| {
            let mut values: Vec<f64> = seen.iter().map(of).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };
        println!(
            "{:32}  {:7.1} %  {:5.1} MiB  {:3.0} ms",
            receiving.name(),
            middle(|seen| seen.processor),
            middle(|seen| seen.resident),
            middle(|seen| seen.dark)
        );
    }
}

fn measure(receiving: Receiving) -> Seen {
    let lab = machines();
    let (mut receiver, mut mute) = (None, None);
    let otlp = match receiving {
        Receiving::Nothing => None,
        Receiving::All => {
            let started = receiver.insert(Receiver::start(&lab, lab.node(CLIENT.0)));
            Some(started.endpoint.clone())
        }
        Receiving::Dead => Some(format!("http://{NOBODY}:4317")),
        Receiving::Mute => {
            mute = Some(Mute::start(&lab));
            Some(format!("http://{}:4317", CLIENT.1))
        }
    };
    let mut fleet = Fleet::start_on(lab, &Options { otlp, ..Options::default() });
    // What lvsctl itself sends is not looked at.
    fleet.ctl.otlp = None;
    fleet.apply(&document(1));
    let _first = fleet.holder();
    let _echoes: Vec<Echo> =
        fleet.names().iter().map(|name| Echo::start(fleet.lab.node(name))).collect();

    let (before, began) = (processor(&fleet), Instant::now());
    for weight in 2.. {
        fleet.apply(&document(weight));
        std::thread::sleep(PAUSE);
        if began.elapsed() >= BUSY {
            break;
        }
    }
    let used = processor(&fleet) - before;
    let processor = used.as_secs_f64() / began.elapsed().as_secs_f64() * 100.0;
    let resident =
        fleet.names().into_iter().map(|name| fleet.agent(&name).process().resident_kib());
    let resident = resident.sum::<u32>();

    let prober = Prober::start(fleet.client(), VIP);
    // On a busy machine it may be another one by now.
    let holder = fleet.holder();
    let answered = |by: &dyn Fn(&str) -> bool, since: Instant| {
        eventually("somebody answers for the VIP", LIMIT, || {
            let last = prober.answers().pop()?;
            (by(&last.by) && last.at >= since).then_some(())
        });
    };
    answered(&|name| name == holder, Instant::now() + Duration::from_millis(300));
    let since = Instant::now();
    let _killed = fleet.kill(&holder);
    answered(&|name| name != holder, since);
    answered(&|name| name != holder, Instant::now() + Duration::from_millis(300));
    let silence = prober.longest_silence(since).expect("there were answers before and after");
    drop((receiver, mute));
    Seen {
        processor,
        resident: f64::from(resident) / 1024.0,
        dark: silence.length.as_secs_f64() * 1000.0,
    }
}

/// A VIP, and a pool that can change on a kernel without IPVS.
fn document(weight: u32) -> Document {
    let rest = format!(
        "pools: [{{ name: rack, real_servers: [{{ address: {}, port: 80, weight: {weight} }}] }}]\n",
        RS_1.1
    );
    Document { rest, ..Document::vip_alone() }
}

fn processor(fleet: &Fleet) -> Duration {
    fleet.names().iter().map(|name| fleet.agent(name).process().processor_time()).sum()
}
