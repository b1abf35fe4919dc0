//! Retries and verdicts of the test runner. Its scripts `turn` and `verdict` run one test of this binary, with injected
//! faults.

use std::fs::{read_to_string, write};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::split_brain::MARKER;
use lvsmesh_tests::{Lab, eventually, link};
use nix::sys::signal::{Signal, raise};

const SUBJECT_TEST: &str = "harness::verdict::one_machine_answers_for_its_address";
const RETRY_LIST: &str = "# A reason.\nnetns harness::verdict::one_machine\n";

/// Environment variable with the path of a file that has one line of faults for each remaining attempt of the subject
/// test.
const FAULTS_VARIABLE: &str = "LVSMESH_FAULTS";

/// Removes this attempt's line from the faults file and returns it.
fn pop_faults() -> String {
    let Some(file) = std::env::var_os(FAULTS_VARIABLE) else { return String::new() };
    let attempts = read_to_string(&file).expect("the file was written");
    let (current, rest) = attempts.split_once('\n').expect("no more attempts than expected");
    write(&file, rest).expect("the file is writable");
    current.to_owned()
}

/// Fixture that the other tests in this file run with injected faults. The capture itself must detect double answers.
#[test]
fn one_machine_answers_for_its_address() {
    let faults = pop_faults();
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]);
    let capture = lab.start_capture();
    let _prober = ArpProber::start(lab.node(CLIENT.0), VIP, Duration::from_millis(10));
    let add_vip_and_wait = |name: &str| {
        link::add_address(&lab.node(name).namespace, "eth0", VIP);
        eventually(&format!("{name} answers"), Duration::from_secs(20), || {
            let runs = capture.responder_runs(VIP).into_iter().filter(|(node, _)| node == name);
            (runs.map(|(_, count)| count).sum::<usize>() > 5).then_some(())
        });
    };
    add_vip_and_wait(LVS_1.0);
    if faults.contains("double") {
        add_vip_and_wait(LVS_2.0);
    }
    if faults.contains("timeout") {
        eventually("what never happens", Duration::ZERO, || None::<()>);
    }
    if faults.contains("hang") {
        // `tests/vm/boot` prints this line when the kernel hangs. The test binary then exits without a result.
        std::io::stderr().write_all(b"\nwatchdog: BUG: soft lockup\n").expect("stderr is open");
        raise(Signal::SIGKILL).expect("a process may kill itself");
    }
}

/// The outcome of running the subject test.
#[derive(Debug)]
struct RunOutcome {
    succeeded: bool,
    attempts: usize,
    output: String,
}

impl RunOutcome {
    /// Runs the subject test as `tests/run` does. `faults` are injected in the first and the second attempt.
    fn run_subject(retry_list: &str, faults: [&str; 2]) -> Self {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let file = |name: &str| directory.path().join(name);
        let write_file = |name: &str, text: &str| write(file(name), text).expect("it is writable");
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR"));
        let program = std::env::current_exe().expect("a running program has a file");
        let line = format!("{} {} {SUBJECT_TEST}\n", scripts.display(), program.display());
        write_file("tests", &line);
        write_file("lane", &line);
        write_file("retry", retry_list);
        write_file("faults", &(faults.join("\n") + "\n"));

        let steps = r#"cd "$0/runner"; ./turn 1 "$1/lane" >"$1/lane.log" 2>&1; ./verdict "$1/retry" "$1" lane 2>&1"#;
        let mut command = Command::new("bash");
        command
            .args(["-c", steps])
            .arg(scripts)
            .arg(directory.path())
            .env(FAULTS_VARIABLE, file("faults"));
        let output = command.output().expect("bash can be started");
        let unused = read_to_string(file("faults")).expect("it was written").lines().count();
        Self {
            succeeded: output.status.success(),
            attempts: faults.len() - unused,
            output: String::from_utf8_lossy(&output.stdout).into_owned(),
        }
    }

    #[track_caller]
    fn assert_summary(&self, retried: usize, passed: usize, failed: usize) {
        let summary = format!("{retried} retried\n{passed} passed, {failed} failed\n");
        assert!(self.output.ends_with(&summary), "expected\n{summary}got\n{}", self.output);
        assert_eq!((self.attempts, self.succeeded), (1 + retried, failed == 0), "{self:#?}");
    }
}

#[test]
fn split_brain_fails_the_test_run_even_if_a_retry_would_pass() {
    for faults in ["double", "double timeout", "double hang"] {
        let run = RunOutcome::run_subject(RETRY_LIST, [faults, ""]);
        run.assert_summary(0, 0, 1);
        assert!(
            run.output.contains(&format!("{MARKER} in {SUBJECT_TEST}: ")),
            "{faults}: {run:#?}"
        );
    }
}

#[test]
fn test_on_the_retry_list_is_retried_once_and_counted_as_retried() {
    RunOutcome::run_subject(RETRY_LIST, ["", ""]).assert_summary(0, 1, 0);
    let run = RunOutcome::run_subject(RETRY_LIST, ["timeout", ""]);
    run.assert_summary(1, 1, 0);
    assert!(run.output.contains(&format!("retried: {SUBJECT_TEST}\n")), "{run:#?}");
    RunOutcome::run_subject(RETRY_LIST, ["timeout", "timeout"]).assert_summary(1, 0, 1);
    RunOutcome::run_subject(RETRY_LIST, ["timeout", "double"]).assert_summary(1, 0, 1);
}

#[test]
fn test_not_on_the_retry_list_is_retried_only_if_the_kernel_hung() {
    RunOutcome::run_subject("", ["timeout", ""]).assert_summary(0, 0, 1);
    RunOutcome::run_subject("", ["hang", ""]).assert_summary(1, 1, 0);
}

#[test]
fn run_fails_when_retry_list_entry_matches_no_test_or_has_no_reason() {
    for (list, error) in [
        (
            "# A reason.\nnetns harness::verdict::gone\n",
            "no test matches netns harness::verdict::gone",
        ),
        (
            "# A heading.\n\nnetns harness::verdict::\n",
            "no reason is given for netns harness::verdict::",
        ),
    ] {
        let run = RunOutcome::run_subject(list, ["", ""]);
        run.assert_summary(0, 1, 1);
        assert!(run.output.contains(error), "{run:#?}");
    }
}
