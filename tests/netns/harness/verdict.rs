//! The runner's retries and verdict: `tests/turn` and `tests/verdict` run one test of this program, which has a fault on its first attempt.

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

const SUBJECT: &str = "harness::verdict::one_machine_answers_for_its_address";
const LISTED: &str = "# A reason.\nnetns harness::verdict::one_machine\n";

/// Names a file with a line for each attempt of the subject that is still to come: the faults to inject in it.
const FAULTS: &str = "LVSMESH_FAULTS";

/// Takes this attempt's faults out of the file.
fn faults() -> String {
    let Some(file) = std::env::var_os(FAULTS) else { return String::new() };
    let attempts = read_to_string(&file).expect("the file was written");
    let (this, rest) = attempts.split_once('\n').expect("no more attempts than expected");
    write(&file, rest).expect("the file is writable");
    this.to_owned()
}

/// The subject of the tests below. It has no assertion about double answers: the capture must find them by itself.
#[test]
fn one_machine_answers_for_its_address() {
    let faults = faults();
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT]);
    let capture = lab.capture();
    let _asking = ArpProber::start(lab.node(CLIENT.0), VIP, Duration::from_millis(10));
    let answers = |name: &str| {
        link::add_address(&lab.node(name).namespace, "eth0", VIP);
        eventually(&format!("{name} answers"), Duration::from_secs(20), || {
            let runs = capture.responder_runs(VIP).into_iter().filter(|(node, _)| node == name);
            (runs.map(|(_, count)| count).sum::<usize>() > 5).then_some(())
        });
    };
    answers(LVS_1.0);
    if faults.contains("double") {
        answers(LVS_2.0);
    }
    if faults.contains("timeout") {
        eventually("what never happens", Duration::ZERO, || None::<()>);
    }
    if faults.contains("hang") {
        // What `tests/vm/boot` prints when the kernel hangs; the test program ends without a result.
        std::io::stderr().write_all(b"\nwatchdog: BUG: soft lockup\n").expect("stderr is open");
        raise(Signal::SIGKILL).expect("a process may kill itself");
    }
}

/// How a run of the subject ended.
#[derive(Debug)]
struct Run {
    succeeded: bool,
    attempts: usize,
    output: String,
}

impl Run {
    /// Runs the subject as `tests/run` does, with that retry list and those faults in its first and second attempt.
    fn of(retry_list: &str, faults: [&str; 2]) -> Self {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let file = |name: &str| directory.path().join(name);
        let put = |name: &str, text: &str| write(file(name), text).expect("it is writable");
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR"));
        let program = std::env::current_exe().expect("a running program has a file");
        let line = format!("{} {} {SUBJECT}\n", scripts.display(), program.display());
        put("tests", &line);
        put("lane", &line);
        put("retry", retry_list);
        put("faults", &(faults.join("\n") + "\n"));

        let steps =
            r#""$0/turn" 1 "$1/lane" >"$1/lane.log" 2>&1; "$0/verdict" "$1/retry" "$1" lane 2>&1"#;
        let mut command = Command::new("bash");
        command.args(["-c", steps]).arg(scripts).arg(directory.path()).env(FAULTS, file("faults"));
        let ended = command.output().expect("bash can be started");
        let unused = read_to_string(file("faults")).expect("it was written").lines().count();
        Self {
            succeeded: ended.status.success(),
            attempts: faults.len() - unused,
            output: String::from_utf8_lossy(&ended.stdout).into_owned(),
        }
    }

    #[track_caller]
    fn ends_with(&self, retried: usize, passed: usize, failed: usize) {
        let closing = format!("{retried} retried\n{passed} passed, {failed} failed\n");
        assert!(self.output.ends_with(&closing), "expected\n{closing}got\n{}", self.output);
        assert_eq!((self.attempts, self.succeeded), (1 + retried, failed == 0), "{self:#?}");
    }
}

#[test]
fn a_split_brain_on_the_first_attempt_only_fails_the_run() {
    for faults in ["double", "double timeout", "double hang"] {
        let run = Run::of(LISTED, [faults, ""]);
        run.ends_with(0, 0, 1);
        assert!(run.output.contains(&format!("{MARKER} in {SUBJECT}: ")), "{faults}: {run:#?}");
    }
}

#[test]
fn a_listed_test_is_retried_once_and_the_retry_is_counted() {
    Run::of(LISTED, ["", ""]).ends_with(0, 1, 0);
    let run = Run::of(LISTED, ["timeout", ""]);
    run.ends_with(1, 1, 0);
    assert!(run.output.contains(&format!("retried: {SUBJECT}\n")), "{run:#?}");
    Run::of(LISTED, ["timeout", "timeout"]).ends_with(1, 0, 1);
    Run::of(LISTED, ["timeout", "double"]).ends_with(1, 0, 1);
}

#[test]
fn an_unlisted_test_is_retried_only_if_the_kernel_hung() {
    Run::of("", ["timeout", ""]).ends_with(0, 0, 1);
    Run::of("", ["hang", ""]).ends_with(1, 1, 0);
}

#[test]
fn an_entry_without_a_test_or_a_reason_fails_the_run() {
    for (list, complaint) in [
        (
            "# A reason.\nnetns harness::verdict::gone\n",
            "no test matches netns harness::verdict::gone",
        ),
        (
            "# A heading.\n\nnetns harness::verdict::\n",
            "no reason is given for netns harness::verdict::",
        ),
    ] {
        let run = Run::of(list, ["", ""]);
        run.ends_with(0, 1, 1);
        assert!(run.output.contains(complaint), "{run:#?}");
    }
}
