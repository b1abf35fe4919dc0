//! The work that the copy of the connections adds on the holder, beside a fleet with `connections: drop`.
//!
//! It includes the CPU time of the holder's agent and of the kernel's master sync daemon. The holder's part of an
//! exchange is what that costs through the VIP, less what it costs directly. A batch runs at full speed. Each
//! time is the least of all rounds, because the agents' periodic work falls into some batches.

use std::io;
use std::time::{Duration, Instant};

use lvsmesh_tests::cpu_usage::CpuMeter;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{Fleet, eventually};

use super::{Endpoints, Path, TIMEOUT, Workload, start_fleet};

const BATCH_LEN: usize = 1000;
/// The time after a batch in which its records are sent.
const AFTERMATH: Duration = Duration::from_millis(250);

/// Returns the CPU seconds that all master sync daemons have used. They are threads of the kernel.
fn sync_daemon_seconds() -> io::Result<f64> {
    let seconds = |process: std::path::PathBuf| {
        let read = |file: &str| std::fs::read_to_string(process.join(file)).ok();
        read("comm").filter(|name| name.starts_with("ipvs-m:"))?;
        Some(read("schedstat")?.split(' ').next()?.parse::<f64>().ok()? / 1e9)
    };
    Ok(std::fs::read_dir("/proc")?.flatten().filter_map(|it| seconds(it.path())).sum())
}

/// The CPU seconds of one batch.
struct Work {
    packets: f64,
    daemon: f64,
    agent: f64,
}

impl Work {
    const MAX: Self = Self { packets: f64::MAX, daemon: f64::MAX, agent: f64::MAX };

    const fn min(&self, other: &Self) -> Self {
        Self {
            packets: self.packets.min(other.packets),
            daemon: self.daemon.min(other.daemon),
            agent: self.agent.min(other.agent),
        }
    }
}

fn measure(fleet: &Fleet, endpoints: &Endpoints<'_>, workload: Workload) -> io::Result<Work> {
    let daemon_before = sync_daemon_seconds()?;
    let (agent, started_at) = (CpuMeter::start(&fleet.lab.node(LVS_1.0).namespace), Instant::now());
    let packets = endpoints.measure(workload, BATCH_LEN)?;
    std::thread::sleep(AFTERMATH);
    let agent = agent.read().0.percent_of_a_core / 100.0 * started_at.elapsed().as_secs_f64();
    Ok(Work { packets, daemon: sync_daemon_seconds()? - daemon_before, agent })
}

fn print_rows(copying: &Fleet, dropping: &Fleet, path: Path, rounds: usize) -> io::Result<()> {
    let [with_copy, without_copy] = [copying, dropping].map(|fleet| {
        eventually("the VIP serves", TIMEOUT, || Endpoints::open(&fleet.lab, path, VIP.into()).ok())
    });
    let direct = Endpoints::open(&dropping.lab, Path::Dr, RS_1.1.into())?;
    for workload in [Workload::Datagram, Workload::Bulk, Workload::Connection, Workload::Query] {
        let (mut ends, mut with, mut without) = (f64::MAX, Work::MAX, Work::MAX);
        for _ in 0..rounds.max(1) {
            ends = ends.min(direct.measure(workload, BATCH_LEN)?);
            with = with.min(&measure(copying, &with_copy, workload)?);
            without = without.min(&measure(dropping, &without_copy, workload)?);
        }
        let in_kernel = with.packets + with.daemon - without.packets - without.daemon;
        // What the agent does at rest is no cost of the traffic.
        let in_agent = with.agent - without.agent;
        let (added, holder) = (in_kernel + in_agent, without.packets - ends);
        let shares =
            [added / without.packets, added / holder, in_kernel / holder, in_agent / holder];
        let cells = shares.map(|share| format!("{:.1} %", share * 100.0));
        println!("| {path:?} | {workload:?} | {} |", cells.join(" | "));
    }
    Ok(())
}

pub(super) fn print_table(paths: &[Path], rounds: usize) -> io::Result<()> {
    println!(
        "| path | workload | of the whole exchange | of the holder's part | in its kernel | in its agent |"
    );
    println!("|---|---|---|---|---|---|");
    for &path in paths {
        let copying = start_fleet(path, "");
        let dropping = start_fleet(path, ", ipvs: { connections: drop }");
        copying.wait_for_status("the standby has the connections", TIMEOUT, |status| {
            let copy = status.node(LVS_2.0).and_then(|it| it.connections.as_ref());
            copy.is_some_and(|it| it.state == "complete")
        });
        // In a thread of its own, because it changes its namespace.
        copying.client().namespace.run_inside(|| print_rows(&copying, &dropping, path, rounds))?;
    }
    Ok(())
}
