//! Reports a split brain: two machines answer for one address.
//!
//! [`Capture`](crate::capture::Capture) and [`Prober`](crate::probe::Prober) check every answer as it arrives, so a test needs no assertion of
//! its own, and no other failure or timeout can come first. `tests/verdict` fails every run whose output contains [`MARKER`].

use std::io::Write as _;
use std::sync::OnceLock;

/// Starts every report of a split brain.
pub const MARKER: &str = "SPLIT-BRAIN";

/// Fails the test with a split brain that the test itself has found.
///
/// # Panics
///
/// Always.
#[track_caller]
pub fn fail(what: &str) -> ! {
    announce(&test_name(), what);
    panic!("{MARKER}: {what}");
}

/// Receives the double answers that a background thread observes, and fails the test that created it.
#[derive(Debug)]
pub(crate) struct Detector {
    test: String,
    tolerated: Vec<String>,
    first: OnceLock<String>,
}

impl Detector {
    /// A double answer is ignored if both machines are among `tolerated`.
    pub(crate) fn new(tolerated: &[String]) -> Self {
        Self { test: test_name(), tolerated: tolerated.to_vec(), first: OnceLock::new() }
    }

    /// Records that these machines all answered one request. The first such report is printed at once.
    pub(crate) fn double_answer(&self, request: &str, machines: &[String]) {
        if machines.iter().all(|machine| self.tolerated.contains(machine)) {
            return;
        }
        self.first.get_or_init(|| {
            let what = format!("{} answered {request}", machines.join(" and "));
            announce(&self.test, &what);
            what
        });
    }

    /// Fails the test if a double answer was recorded, unless the test is failing already.
    pub(crate) fn conclude(&self) {
        if let Some(what) = self.first.get()
            && !std::thread::panicking()
        {
            panic!("{MARKER}: {what}");
        }
    }
}

/// The test harness names each test's thread after the test.
fn test_name() -> String {
    std::thread::current().name().unwrap_or("unnamed thread").to_owned()
}

/// Bypasses the harness's output capture, which loses the report if the test program never ends.
fn announce(test: &str, what: &str) {
    let line = format!("\n{MARKER} in {test}: {what}\n");
    let _unwritable = std::io::stderr().write_all(line.as_bytes());
}
