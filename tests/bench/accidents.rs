//! Compares the downtime of keepalived and lvsmesh in the same failure scenarios and topology. Needs root.
//!
//! ```sh
//! cargo build --workspace --bins --features bench && target/debug/accidents [--rounds N] [PART-OF-A-NAME]...
//! ```
//!
//! Prints a Markdown table with the median downtime for new clients. Exits with 1 if lvsmesh is down where keepalived
//! serves (except under `strict` without a majority), if two directors answer one request under `strict`, or if
//! `status` contradicts the clients. On a kernel without IPVS, the rows that need IPVS run in `tests/vm/boot`.

use std::io::{self, Write as _};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use lvsmesh_tests::accidents::{ACCIDENTS, Accident, IPVS_ACCIDENTS};
use lvsmesh_tests::cluster::{Cluster, Software};
use lvsmesh_tests::{Lab, timing};

const STRICT: Software = Software::Lvsmesh("strict");
const COMPARED_SOFTWARE: [Software; 3] =
    [Software::Keepalived, STRICT, Software::Lvsmesh("vrrp-fallback")];

/// Environment variable that is set for the run in the VM, which continues the table without a header.
const NO_HEADER_ENV: &str = "LVSMESH_NO_HEADER";

/// How long clients are observed after the failure: first the time if they are served, then the time if they are not.
const OBSERVATION_TIME: (Duration, Duration) = (Duration::from_secs(6), Duration::from_secs(20));

/// Result of one round, as observed by the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Measurement {
    /// Whether clients were still not served at the end of the round.
    still_down: bool,
    downtime: Duration,
    double_answers: usize,
    /// Whether `lvsctl status` contradicted the clients.
    status_misreported: bool,
}

fn run_round(accident: &Accident, software: Software) -> Measurement {
    // Without a timing key, as installed.
    let profile = Some(timing::profile()).filter(|it| *it != "default").unwrap_or_default();
    let mut cluster = Cluster::allowing_double_answers(software, profile);
    let clients = accident.set_up(&mut cluster);
    let (capture, started_at) = (cluster.lab.start_capture(), Instant::now());
    (accident.inject_fault)(&mut cluster);
    while started_at.elapsed()
        < if clients.recent_clients_served() { OBSERVATION_TIME.0 } else { OBSERVATION_TIME.1 }
    {
        std::thread::sleep(Duration::from_millis(100));
    }
    let double_answers = capture.double_answers(accident.vip).len();
    let (still_down, downtime) = (!clients.recent_clients_served(), clients.downtime(started_at));
    let status_misreported = accident.status_mismatch(&cluster, &clients).is_some();
    Measurement { still_down, downtime, double_answers, status_misreported }
}

/// Combines rounds: median downtime, total double answers, and down or misreported if any round was.
fn summarize_rounds(mut rounds: Vec<Measurement>) -> Measurement {
    rounds.sort();
    Measurement {
        still_down: rounds.iter().any(|round| round.still_down),
        downtime: rounds[rounds.len() / 2].downtime,
        double_answers: rounds.iter().map(|round| round.double_answers).sum(),
        status_misreported: rounds.iter().any(|round| round.status_misreported),
    }
}

fn format_cell(
    Measurement { still_down, downtime, double_answers, status_misreported }: Measurement,
) -> String {
    let time =
        if still_down { "down".to_owned() } else { format!("{:.2} s", downtime.as_secs_f64()) };
    let time = if status_misreported { format!("{time}, misreported") } else { time };
    if double_answers == 0 { time } else { format!("{time}, {double_answers} answered twice") }
}

fn main() -> io::Result<ExitCode> {
    let mut names: Vec<String> = std::env::args().skip(1).collect();
    let mut rounds = 1;
    if names.first().is_some_and(|first| first == "--rounds") {
        let parsed_rounds =
            names.get(1).and_then(|count| count.parse().ok()).filter(|count| *count > 0);
        rounds = parsed_rounds
            .ok_or_else(|| io::Error::other("invalid --rounds: expected a positive number"))?;
        names.drain(..2);
    }
    let mut out = io::stdout();
    if std::env::var_os(NO_HEADER_ENV).is_none() {
        writeln!(out, "| accident | keepalived | `strict` | `vrrp-fallback` |\n|---|---|---|---|")?;
    }
    let mut failed = false;
    let is_selected = |accident: &&Accident| {
        names.is_empty() || names.iter().any(|name| accident.name.contains(name))
    };
    let (run_locally, run_in_vm) =
        if Lab::has_ipvs() { (IPVS_ACCIDENTS, &[][..]) } else { (&[][..], IPVS_ACCIDENTS) };
    for accident in ACCIDENTS.iter().chain(run_locally).filter(is_selected) {
        let results: Vec<[Measurement; 3]> = (0..rounds)
            .map(|_| COMPARED_SOFTWARE.map(|software| run_round(accident, software)))
            .collect();
        let summaries = [0, 1, 2]
            .map(|column| summarize_rounds(results.iter().map(|round| round[column]).collect()));
        let [keepalived, strict, fallback] = summaries;
        failed |= strict.double_answers > 0
            || strict.status_misreported
            || fallback.status_misreported
            || (!keepalived.still_down
                && (fallback.still_down || (strict.still_down && accident.keeps_quorum)));
        let name = accident.name.replace('_', " ").replace("standbys", "standby's");
        writeln!(out, "| {name} | {} |", summaries.map(format_cell).join(" | "))?;
    }
    let run_in_vm: Vec<&str> = run_in_vm.iter().filter(is_selected).map(|it| it.name).collect();
    if !run_in_vm.is_empty() {
        let mut boot = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/vm/boot"));
        boot.env(NO_HEADER_ENV, "1").args(["--limit", "7200"]).arg(std::env::current_exe()?);
        failed |= !boot.args(["--rounds", &rounds.to_string()]).args(run_in_vm).status()?.success();
    }
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
