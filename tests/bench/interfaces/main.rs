//! Measures the CPU time of each `lvsctl` command, `/metrics`, SNMP and the web UI's stream at three sizes, with all
//! real servers healthy and with all failed. Needs root and curl.
//!
//! ```text
//! target/debug/interfaces                                            # everything
//! target/debug/interfaces groups --only status --only 'vip set'      # a short run
//! target/debug/interfaces servers --sizes 200,2000 --health failed --only 'web UI'
//! ```
//!
//! Each size has a new fleet with two directors and the `wan` profile. A figure is the CPU time of the client and of
//! both directors' agents until they are idle again, less the agents' idle share. Quick commands are repeated, and the
//! least time counts. For the web UI, it is the agents' time for each second that a browser is open.
//!
//! *Growth* is the factor for ten times the size, up to the largest size. The exit code is 1 if it exceeds 15, or if a
//! command fails. `LVSMESH_BASELINE` adds the rows of another release, which do not affect the exit code.
//!
//! Without IPVS, the commands that read its table are left out, and no director holds VIPs that have a service.

mod clients;
mod commands;
mod fleet;
mod meter;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use lvsmesh_tests::Lab;
use lvsmesh_tests::process::compared_releases;

use self::clients::{Clients, Cost};
use self::commands::{EXCLUDED, Need, SEQUENCES, is_command};
use self::fleet::{Dimension, Health, SizedFleet};
use self::meter::Meter;

const MAX_GROWTH: f64 = 15.0;
/// Smaller figures are mostly the noise of the agents' idle share, so the growth is computed from at least this.
const NOISE_MS: f64 = 2.0;
const MAX_RUNS: usize = 3;
const METRICS: &str = "/metrics";
const SNMP: &str = "SNMP";
const WEB_UI: &str = "web UI";

#[derive(Parser)]
#[command(about = "CPU time of every interface by the size of the fleet")]
struct Options {
    /// What grows. Default: each in turn.
    dimensions: Vec<Dimension>,
    /// The sizes. Default: up to 10,000 real servers, 1,000 VIP groups and 40 nodes.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..))]
    sizes: Vec<u32>,
    /// Only with this result of the health checks.
    #[arg(long)]
    health: Option<Health>,
    /// Only the rows that start with these words, and the commands that prepare or undo them.
    #[arg(long, value_name = "WORDS")]
    only: Vec<String>,
    /// How long the web UI stays open.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// A sequence of commands runs up to three times, until it has taken this many milliseconds.
    #[arg(long, default_value_t = 100)]
    repeat_ms: u64,
    /// Take the mean of this many runs instead. The least time is too low where the idle share is large and uneven.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    mean_of: Option<u8>,
}

impl Options {
    fn selects(&self, row: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|words| is_command(row, words))
    }
}

/// The cost at each size, of one interface in one release.
struct Row {
    interface: &'static str,
    release: &'static str,
    costs: BTreeMap<u32, Cost>,
}

impl Row {
    /// Compares the largest size with the next one that is at most a tenth of it, or else with the smallest.
    fn growth(&self) -> Option<f64> {
        let (&large, large_cost) = self.costs.last_key_value()?;
        let tenth = self.costs.range(..=large / 10).next_back();
        let (&small, small_cost) =
            tenth.or(self.costs.first_key_value()).filter(|(size, _)| **size < large)?;
        let ratio =
            large_cost.as_ref().ok()?.max(NOISE_MS) / small_cost.as_ref().ok()?.max(NOISE_MS);
        Some(ratio.powf((f64::from(large) / f64::from(small)).log10().recip()))
    }

    fn misses_aim(&self) -> bool {
        self.costs.values().any(Result::is_err) || self.growth() > Some(MAX_GROWTH)
    }
}

/// Returns the least of each cost in up to [`MAX_RUNS`] runs, or with `--mean-of` its mean, or its first failure.
fn repeat(options: &Options, mut run: impl FnMut() -> Vec<Cost>) -> Vec<Cost> {
    let repeat_until = Instant::now() + Duration::from_millis(options.repeat_ms);
    let mut costs = run();
    if let Some(runs) = options.mean_of {
        for _ in 1..runs {
            costs = costs.into_iter().zip(run()).map(|(sum, new)| Ok(sum? + new?)).collect();
        }
        return costs.into_iter().map(|sum| Ok(sum? / f64::from(runs))).collect();
    }
    for _ in (1..MAX_RUNS).take_while(|_| Instant::now() < repeat_until) {
        costs = costs.into_iter().zip(run()).map(|(old, new)| Ok(old?.min(new?))).collect();
    }
    costs
}

fn measure(options: &Options, fleet: &SizedFleet) -> Vec<(&'static str, Cost)> {
    let clients = Clients { fleet, meter: Meter::calibrate(fleet) };
    let mut costs = Vec::new();
    if options.selects(METRICS) {
        costs.push((METRICS, repeat(options, || vec![clients.scrape_metrics()]).remove(0)));
    }
    if options.selects(SNMP) {
        costs.push((SNMP, repeat(options, || vec![clients.sample_snmp()]).remove(0)));
    }
    if options.selects(WEB_UI) {
        costs.push((WEB_UI, clients.watch_web_ui(Duration::from_secs(options.seconds))));
    }
    for (need, lines) in SEQUENCES {
        if fleet.offers(*need) && lines.iter().any(|line| options.selects(line)) {
            costs
                .extend(lines.iter().copied().zip(repeat(options, || clients.run_sequence(lines))));
        }
    }
    costs
}

fn measure_dimension(options: &Options, dimension: Dimension) -> BTreeMap<Health, Vec<Row>> {
    let default_sizes = dimension.default_sizes();
    let sizes = if options.sizes.is_empty() { &default_sizes[..] } else { &options.sizes[..] };
    let mut tables = BTreeMap::<Health, Vec<Row>>::new();
    for (release, directory) in compared_releases() {
        for &size in sizes {
            let fleet = SizedFleet::start(dimension, size, directory.as_deref());
            let healths = match options.health {
                _ if !fleet.offers(Need::Service) => vec![Health::Healthy],
                Some(health) => vec![health],
                None => vec![Health::Healthy, Health::Failed],
            };
            for health in healths {
                fleet.configure(health);
                for (interface, cost) in measure(options, &fleet) {
                    let row = find_row(tables.entry(health).or_default(), interface, release);
                    row.costs.insert(size, cost);
                }
            }
        }
    }
    tables
}

/// Returns a row, after adding it below those of the same interface if necessary.
fn find_row<'a>(
    rows: &'a mut Vec<Row>,
    interface: &'static str,
    release: &'static str,
) -> &'a mut Row {
    let index = rows.iter().rposition(|row| row.interface == interface);
    if let Some(index) = index.filter(|it| rows[*it].release == release) {
        return &mut rows[index];
    }
    let index = index.map_or(rows.len(), |it| it + 1);
    rows.insert(index, Row { interface, release, costs: BTreeMap::new() });
    &mut rows[index]
}

fn print_table(rows: &[Row]) {
    let sizes: Vec<&u32> = rows.iter().take(1).flat_map(|row| row.costs.keys()).collect();
    let headings: String = sizes.iter().map(|size| format!(" {size} |")).collect();
    println!("| interface | release |{headings} growth |\n|{}", "---|".repeat(sizes.len() + 3));
    for row in rows {
        let cell = |cost: &Cost| match cost {
            Ok(milliseconds) => format!(" {milliseconds:.1} |"),
            Err(failure) => format!(" {failure} |"),
        };
        let cells: String = row.costs.values().map(cell).collect();
        let growth = row.growth().map_or_default(|it| format!("{it:.1}"));
        let mark = if row.misses_aim() { " (!)" } else { "" };
        println!("| `{}` | {} |{cells} {growth}{mark} |", row.interface, row.release);
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    let forgotten = commands::forgotten();
    assert!(forgotten.is_empty(), "these commands are neither run nor excluded: {forgotten:?}");
    let mut exit_code = ExitCode::SUCCESS;
    let dimensions =
        if options.dimensions.is_empty() { &Dimension::ALL[..] } else { &options.dimensions[..] };
    for &dimension in dimensions {
        let tables = measure_dimension(&options, dimension);
        if tables.is_empty() {
            println!("\n{dimension}: `--only` matches nothing that can run here");
            exit_code = ExitCode::FAILURE;
        }
        for (health, rows) in tables {
            println!(
                "\n{dimension}, {}, in ms of CPU time\n",
                format!("{health:?}").to_lowercase()
            );
            print_table(&rows);
            if rows.iter().any(|row| row.release != "baseline" && row.misses_aim()) {
                exit_code = ExitCode::FAILURE;
            }
        }
    }
    if options.only.is_empty() {
        println!("\nNot run:");
        for (command, reason) in EXCLUDED {
            println!("- `{command}`: {reason}");
        }
        if !Lab::has_ipvs() {
            println!("- the commands that need IPVS, which this kernel lacks");
        }
    }
    exit_code
}
