//! Runs `lvsctl failover` for tests that expect it to succeed.
//!
//! A director that has just started or recovered is refused for a moment, so the command is repeated after the refusals
//! that are listed here, and after no other. In particular, a move that has begun must succeed at the first attempt.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::time::Duration;

use crate::ctl::{CtlOutput, Lvsctl};
use crate::machine::Machine;
use crate::timing;

/// Parts of the errors that end by themselves, and that leave the VIPs where they are.
const TEMPORARY_REFUSALS: &[&str] = &[
    // An agent has just started or joined.
    "cannot reach",
    "it is unreachable",
    "it is not a voter (yet)",
    "has not passed yet",
    "has not read the kernel state yet",
    // An election is under way.
    "no quorum",
    "no reachable director holds failover set",
    // A repair has not been noticed yet.
    "it cannot win an election",
    "answers on its interface",
    "has no carrier",
    "a tracked ",
    "a mandatory tracked ",
    "it lacks the holder's revision",
];

/// The command's own timeout, which lets a move finish on a busy emulated machine.
const COMMAND_TIMEOUT: &str = "60s";
const REPEAT_TIMEOUT: Duration = Duration::from_secs(60);

impl Lvsctl {
    /// Runs `lvsctl failover` with `arguments`, and returns its output. Panics unless it succeeds.
    #[track_caller]
    pub fn fail_over(&self, arguments: &[&str]) -> String {
        let arguments = [&["--timeout", COMMAND_TIMEOUT, "failover"], arguments].concat();
        repeat_after_temporary_refusals(|| self.run(&arguments))
    }
}

impl Machine {
    /// Runs `lvsctl failover --to DIRECTOR`, and returns its output. Panics unless it succeeds.
    #[track_caller]
    pub fn fail_over_to(&self, director: &str) -> String {
        let script = format!("lvsctl --timeout {COMMAND_TIMEOUT} failover --to {director}");
        repeat_after_temporary_refusals(|| self.run(&script).into())
    }
}

#[track_caller]
fn repeat_after_temporary_refusals(run: impl Fn() -> CtlOutput) -> String {
    let mut refusals: Vec<&str> = Vec::new();
    let mut last = None;
    timing::poll_until(REPEAT_TIMEOUT, || {
        let output: &CtlOutput = last.insert(run());
        let error = output.err.lines().find(|line| line.starts_with("error")).unwrap_or_default();
        let Some(refusal) =
            TEMPORARY_REFUSALS.iter().find(|it| output.code != 0 && error.contains(**it))
        else {
            return Some(());
        };
        timing::log_line(&format!("repeating lvsctl failover: {error}"));
        refusals.push(refusal);
        None
    });
    add_to_tally(refusals.first().copied().unwrap_or_default());
    last.expect("the command has run").expect_success()
}

/// Appends one line for each call to the file `LVSMESH_TALLY`, which `tests/run` sums up: its first refusal, if any.
fn add_to_tally(first_refusal: &str) {
    let Some(path) = std::env::var_os("LVSMESH_TALLY") else { return };
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(format!("{first_refusal}\n").as_bytes()))
        .expect("the tally is writable");
}
