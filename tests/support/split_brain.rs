//! Reports a split brain, in which two machines answer for one address.
//!
//! [`Capture`](crate::capture::Capture) and [`Prober`](crate::probe::Prober) check every answer as it arrives, so a
//! test needs no assertion of its own, and no other failure or timeout can come first. `tests/runner/verdict` fails
//! every run whose output contains [`MARKER`].

use std::io::Write as _;
use std::sync::OnceLock;

/// Prefix of every split-brain report.
pub const MARKER: &str = "SPLIT-BRAIN";

/// Fails the test with a split brain that the test itself has detected.
#[track_caller]
pub fn fail(description: &str) -> ! {
    print_report(&current_test_name(), description);
    panic!("{MARKER}: {description}");
}

/// Collects reports from background threads that two machines answered one request, and fails its test on any.
#[derive(Debug)]
pub(crate) struct Detector {
    test_name: String,
    tolerated_machines: Vec<String>,
    first_report: OnceLock<String>,
}

impl Detector {
    /// Creates a detector that ignores a request answered by several machines if they are all in `tolerated`.
    pub(crate) fn new(tolerated: &[String]) -> Self {
        Self {
            test_name: current_test_name(),
            tolerated_machines: tolerated.to_vec(),
            first_report: OnceLock::new(),
        }
    }

    /// Records that these machines all answered one request. The first report is printed immediately.
    pub(crate) fn record_double_answer(&self, request: &str, machines: &[String]) {
        if machines.iter().all(|machine| self.tolerated_machines.contains(machine)) {
            return;
        }
        self.first_report.get_or_init(|| {
            let description = format!("{} answered {request}", machines.join(" and "));
            print_report(&self.test_name, &description);
            description
        });
    }

    /// Fails the test if a double answer was recorded, unless the test is failing already.
    pub(crate) fn assert_no_split_brain(&self) {
        if let Some(description) = self.first_report.get()
            && !std::thread::panicking()
        {
            panic!("{MARKER}: {description}");
        }
    }
}

/// Returns the current test's name, which the test harness gives to the test's thread.
fn current_test_name() -> String {
    std::thread::current().name().unwrap_or("unnamed thread").to_owned()
}

/// Writes directly to stderr, because the harness's output capture loses the report if the test program never exits.
fn print_report(test: &str, description: &str) {
    let line = format!("\n{MARKER} in {test}: {description}\n");
    let _unwritable = std::io::stderr().write_all(line.as_bytes());
}
