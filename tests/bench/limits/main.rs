//! Measures the time and peak memory of each size limit in `docs/reference/limits.md`, at its value and at a tenth.
//!
//! ```text
//! target/debug/limits                 # as root; needs GNU time
//! target/debug/limits consul etcd     # only these cases
//! ```
//!
//! Each run that needs agents starts two directors and a witness in network namespaces. Every program runs under a
//! memory cap (`RLIMIT_DATA`). *CPU* is the sum of all programs, and *peak* the highest resident memory of one. A case
//! that does not reach its result panics. The exit code is 1 if ten times the input costs more than fifteen times the
//! CPU time or the memory. Wall time is only printed, because it depends on the machine's load.

mod discovery;
mod documents;
mod fleet;
mod meter;
mod state;

use std::process::ExitCode;

use clap::Parser;

use self::meter::{Cost, Meter};

#[derive(Parser)]
#[command(about = "Time and memory at each size limit")]
struct Arguments {
    /// The cases to run. Default: all.
    #[arg(value_parser = CASES.map(|case| case.name))]
    cases: Vec<String>,
    /// The memory that each program may allocate, in MiB.
    #[arg(long, default_value_t = 4096)]
    cap: u64,
    /// Divides all sizes, for a quick trial or unoptimised programs.
    #[arg(long, default_value_t = 1)]
    shrink: usize,
}

struct Case {
    name: &'static str,
    limit: usize,
    unit: &'static str,
    run: fn(&mut Meter, usize),
}

const MIB: usize = 1 << 20;
const MAX_RATIO: f64 = 15.0;

#[rustfmt::skip]
const CASES: [Case; 23] = [
    Case { name: "sets",          limit: 64,             unit: "sets",         run: documents::failover_sets },
    Case { name: "routed",        limit: 200,            unit: "addresses",    run: documents::routed_addresses },
    Case { name: "document",      limit: 8 * MIB,        unit: "bytes",        run: documents::services },
    Case { name: "servers",       limit: 250_000,        unit: "real servers", run: documents::listed_servers },
    Case { name: "pools",         limit: 100_000,        unit: "pools",        run: documents::pools },
    Case { name: "input",         limit: 128 * MIB,      unit: "bytes",        run: documents::input_file },
    Case { name: "alias-values",  limit: 4_000_000,      unit: "values",       run: documents::alias_values },
    Case { name: "alias-text",    limit: 128 * MIB,      unit: "bytes",        run: documents::alias_text },
    Case { name: "operators",     limit: 1000,           unit: "certificates", run: state::operators },
    Case { name: "tokens",        limit: 100,            unit: "tokens",       run: state::tokens },
    Case { name: "history",       limit: 200,            unit: "revisions",    run: state::history },
    Case { name: "snapshot",      limit: 64 * MIB,       unit: "bytes",        run: state::snapshot },
    Case { name: "snapshot-file", limit: 1024 * MIB - 1, unit: "bytes",        run: state::snapshot_file },
    Case { name: "file",          limit: 500_000,        unit: "real servers", run: discovery::file },
    Case { name: "file-yaml",     limit: 500_000,        unit: "real servers", run: discovery::yaml_file },
    Case { name: "file-size",     limit: 128 * MIB,      unit: "bytes",        run: discovery::labelled_file },
    Case { name: "http",          limit: 64 * MIB,       unit: "bytes",        run: discovery::http },
    Case { name: "wrong-url",     limit: 64 * MIB,       unit: "bytes",        run: discovery::wrong_url },
    Case { name: "consul",        limit: 64 * MIB,       unit: "bytes",        run: discovery::consul },
    Case { name: "etcd",          limit: 64 * MIB,       unit: "bytes",        run: discovery::etcd },
    Case { name: "nacos",         limit: 64 * MIB,       unit: "bytes",        run: discovery::nacos },
    Case { name: "kubernetes",    limit: 256 * MIB,      unit: "bytes",        run: discovery::kubernetes },
    Case { name: "push",          limit: 8 * MIB,        unit: "bytes",        run: discovery::push },
];

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let is_selected =
        |case: &&Case| arguments.cases.is_empty() || arguments.cases.contains(&case.name.into());
    let mut exit_code = ExitCode::SUCCESS;
    println!("| case | size | wall | CPU | peak of an agent | peak of lvsctl |");
    println!("|---|---|---|---|---|---|");
    for case in CASES.iter().filter(is_selected) {
        let limit = case.limit / arguments.shrink;
        let [tenth, full] = [limit.div_ceil(10), limit].map(|size| {
            let mut meter = Meter::new(arguments.cap);
            (case.run)(&mut meter, size);
            let cost = meter.finish();
            print_cost(case, size, &cost);
            cost
        });
        let ratios = [
            full.wall.div_duration_f64(tenth.wall),
            full.cpu.div_duration_f64(tenth.cpu),
            f64::from(full.agent_kib) / f64::from(tenth.agent_kib),
            f64::from(full.ctl_kib) / f64::from(tenth.ctl_kib),
        ];
        let cells =
            ratios.map(|it| if it.is_finite() { format!("{it:.1}") } else { String::new() });
        println!("| {} | ratio | {} |", case.name, cells.join(" | "));
        if ratios[1..].iter().any(|ratio| ratio.is_finite() && *ratio > MAX_RATIO) {
            exit_code = ExitCode::FAILURE;
        }
    }
    exit_code
}

fn print_cost(case: &Case, size: usize, cost: &Cost) {
    let memory = |kib: u32| if kib == 0 { String::new() } else { format!("{} MiB", kib >> 10) };
    println!(
        "| {} | {size} {} | {:.2} s | {:.2} s | {} | {} |",
        case.name,
        case.unit,
        cost.wall.as_secs_f64(),
        cost.cpu.as_secs_f64(),
        memory(cost.agent_kib),
        memory(cost.ctl_kib),
    );
}

/// Returns the address of a real server. All have the same length, so that sizes can be computed.
fn server_address(number: usize) -> String {
    let octet = |place: u32| 100 + number / 150_usize.pow(place) % 150;
    format!("10.{}.{}.{}", octet(2), octet(1), octet(0))
}

/// Returns a text of exactly `size` bytes, and the number of items in it. As many items as fit are joined by
/// `separator`, and replace the `@` in `frame`. The items must have the same length.
fn fill(
    size: usize,
    frame: &str,
    separator: &str,
    item: impl Fn(usize) -> String,
) -> (String, usize) {
    let count = (size - frame.len()) / (item(0).len() + separator.len());
    let items: Vec<String> = (0..count).map(item).collect();
    let text = frame.replace('@', &items.join(separator));
    let padding = " ".repeat(size - text.len());
    (text + &padding, count)
}
