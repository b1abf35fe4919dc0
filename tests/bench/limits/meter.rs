//! Adds up the time and memory that a fleet and `lvsctl` use in one run.

use std::path::Path;
use std::time::{Duration, Instant};

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::process::binary_path;
use tempfile::TempDir;

use crate::fleet::{CappedFleet, TIMEOUT, prlimit};

#[derive(Default)]
pub(crate) struct Cost {
    pub(crate) wall: Duration,
    pub(crate) cpu: Duration,
    /// The highest peak of an agent, or 0 without a fleet.
    pub(crate) agent_kib: u32,
    /// The highest peak of a measured `lvsctl`, or 0 if none ran.
    pub(crate) ctl_kib: u32,
}

pub(crate) struct Meter {
    cap_bytes: u64,
    fleet: Option<CappedFleet>,
    directory: TempDir,
    started_at: Instant,
    agent_cpu_at_start: Duration,
    cost: Cost,
}

impl Meter {
    pub(crate) fn new(cap_mib: u64) -> Self {
        Self {
            cap_bytes: cap_mib << 20,
            fleet: None,
            directory: tempfile::tempdir().expect("there is a temporary directory"),
            started_at: Instant::now(),
            agent_cpu_at_start: Duration::ZERO,
            cost: Cost::default(),
        }
    }

    pub(crate) fn start_fleet(&mut self) {
        self.fleet = Some(CappedFleet::start(self.cap_bytes));
    }

    pub(crate) fn fleet(&mut self) -> &mut CappedFleet {
        self.fleet.as_mut().expect("the case has started a fleet")
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Writes a file, and returns its path.
    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.path(name);
        std::fs::write(&path, content).expect("the directory is writable");
        path
    }

    /// Ends the preparation. Time counts from here.
    pub(crate) fn start(&mut self) {
        self.agent_cpu_at_start = self.agent_cpu();
        self.started_at = Instant::now();
    }

    fn agent_cpu(&self) -> Duration {
        self.fleet.as_ref().map_or(Duration::ZERO, CappedFleet::cpu_time)
    }

    /// Runs and measures `lvsctl`, against the fleet if there is one.
    pub(crate) fn ctl(&mut self, arguments: &[&str]) -> CtlOutput {
        let report = self.directory.path().join("time");
        // A child of this process would inherit its peak memory.
        let mut command = prlimit(self.cap_bytes);
        command.args(["time", "--quiet", "--format=%U %S %M", "--output"]).arg(&report);
        command.arg(binary_path("lvsctl")).env("HOME", self.directory.path());
        let output = match &self.fleet {
            None => command.args(arguments).output(),
            Some(fleet) => {
                command.arg(format!("--timeout={}s", TIMEOUT.as_secs()));
                command.args(fleet.ctl.command(arguments).get_args());
                fleet.ctl.namespace.run_inside(|| command.output())
            }
        };
        let output = output.expect("prlimit is installed");
        self.add_ctl_cost(&report);
        CtlOutput {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    fn add_ctl_cost(&mut self, report: &Path) {
        let report = std::fs::read_to_string(report).expect("GNU time is installed");
        let [user, system, peak] = report.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("GNU time reported `{report}`");
        };
        let seconds = |text: &str| Duration::from_secs_f64(text.parse().expect("it is a number"));
        self.cost.cpu += seconds(user) + seconds(system);
        self.cost.ctl_kib = self.cost.ctl_kib.max(peak.parse().expect("it is a number"));
    }

    /// Applies a document.
    pub(crate) fn apply(&mut self, document: &str) {
        let file = self.write("document.yaml", document);
        let _printed = self.ctl(&["apply", "--yes", "-f", &file]).expect_success();
    }

    /// Returns the cost since [`Self::start`], once the fleet has replicated all changes.
    pub(crate) fn finish(mut self) -> Cost {
        if let Some(fleet) = &self.fleet {
            fleet.wait_until_replicated();
            self.cost.agent_kib = fleet.peak_kib();
        }
        self.cost.cpu += self.agent_cpu() - self.agent_cpu_at_start;
        self.cost.wall = self.started_at.elapsed();
        self.cost
    }
}
