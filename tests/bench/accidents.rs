//! Downtime of keepalived and lvsmesh in the same accidents, on the same topology, in turns. Needs root.
//!
//! ```sh
//! cargo build --workspace --bins --features bench && target/debug/accidents [--rounds N] [PART-OF-A-NAME]...
//! ```
//!
//! Prints a Markdown table with the median downtime for new clients. Exits with 1 if lvsmesh is down where keepalived serves, except under
//! `strict` without a majority, if it answers twice under `strict`, or if `status` contradicts the clients.
//! Where the kernel has no IPVS, the rows that need it run in `tests/vm/boot`.

use std::io::{self, Write as _};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use lvsmesh_tests::accidents::{ACCIDENTS, Accident, TABLE_ACCIDENTS};
use lvsmesh_tests::cluster::{Cluster, Software};
use lvsmesh_tests::{Lab, pace};

const STRICT: Software = Software::Lvsmesh("strict");
const CONTENDERS: [Software; 3] =
    [Software::Keepalived, STRICT, Software::Lvsmesh("vrrp-fallback")];

/// Set in the virtual machine, which continues the table.
const NESTED: &str = "LVSMESH_NO_HEADER";

/// How long clients are watched after the accident; longer while they are not served.
const WATCHED: (Duration, Duration) = (Duration::from_secs(6), Duration::from_secs(20));

/// What clients saw in one round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Seen {
    /// They were not served at the end.
    down: bool,
    downtime: Duration,
    double_answers: usize,
    /// `status` contradicted the clients.
    misreported: bool,
}

fn round(accident: &Accident, software: Software) -> Seen {
    let mut cluster = Cluster::new(software, pace::profile(), true);
    let clients = accident.stage(&mut cluster);
    let (capture, began) = (cluster.lab.capture(), Instant::now());
    (accident.happen)(&mut cluster);
    while began.elapsed() < if clients.are_served() { WATCHED.0 } else { WATCHED.1 } {
        std::thread::sleep(Duration::from_millis(100));
    }
    let double_answers = capture.answered_twice(accident.vip).len();
    let (down, downtime) = (!clients.are_served(), clients.downtime(began));
    let misreported = accident.contradiction(&cluster, &clients).is_some();
    Seen { down, downtime, double_answers, misreported }
}

/// The median downtime; down if any round was, and all double answers.
fn summary(mut rounds: Vec<Seen>) -> Seen {
    rounds.sort();
    Seen {
        down: rounds.iter().any(|seen| seen.down),
        downtime: rounds[rounds.len() / 2].downtime,
        double_answers: rounds.iter().map(|seen| seen.double_answers).sum(),
        misreported: rounds.iter().any(|seen| seen.misreported),
    }
}

fn cell(Seen { down, downtime, double_answers, misreported }: Seen) -> String {
    let time = if down { "down".to_owned() } else { format!("{:.2} s", downtime.as_secs_f64()) };
    let time = if misreported { format!("{time}, misreported") } else { time };
    if double_answers == 0 { time } else { format!("{time}, {double_answers} answered twice") }
}

fn main() -> io::Result<ExitCode> {
    let mut names: Vec<String> = std::env::args().skip(1).collect();
    let mut rounds = 1;
    if names.first().is_some_and(|first| first == "--rounds") {
        let given = names.get(1).and_then(|count| count.parse().ok()).filter(|count| *count > 0);
        rounds = given
            .ok_or_else(|| io::Error::other("invalid --rounds: expected a positive number"))?;
        names.drain(..2);
    }
    let mut out = io::stdout();
    if std::env::var_os(NESTED).is_none() {
        writeln!(out, "| accident | keepalived | `strict` | `vrrp-fallback` |\n|---|---|---|---|")?;
    }
    let mut failed = false;
    let chosen = |accident: &&Accident| {
        names.is_empty() || names.iter().any(|name| accident.name.contains(name))
    };
    let (here, elsewhere) =
        if Lab::has_ipvs() { (TABLE_ACCIDENTS, &[][..]) } else { (&[][..], TABLE_ACCIDENTS) };
    for accident in ACCIDENTS.iter().chain(here).filter(chosen) {
        let all: Vec<[Seen; 3]> =
            (0..rounds).map(|_| CONTENDERS.map(|software| round(accident, software))).collect();
        let seen = [0, 1, 2].map(|column| summary(all.iter().map(|round| round[column]).collect()));
        let [keepalived, strict, fallback] = seen;
        failed |= strict.double_answers > 0
            || strict.misreported
            || fallback.misreported
            || (!keepalived.down && (fallback.down || (strict.down && accident.majority)));
        let name = accident.name.replace('_', " ").replace("standbys", "standby's");
        writeln!(out, "| {name} | {} |", seen.map(cell).join(" | "))?;
    }
    let elsewhere: Vec<&str> = elsewhere.iter().filter(chosen).map(|it| it.name).collect();
    if !elsewhere.is_empty() {
        let mut boot = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/vm/boot"));
        boot.env(NESTED, "1").args(["--limit", "7200"]).arg(std::env::current_exe()?);
        failed |= !boot.args(["--rounds", &rounds.to_string()]).args(elsewhere).status()?.success();
    }
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
