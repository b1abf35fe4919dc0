//! What `tests/run` runs side by side, what it reports, and how `all` resumes. It runs in a repository whose cargo,
//! set-up and tests are scripts.

use super::runner::run_script;

const TIERS: &str = "[default]\nnetns:: checks::\n";
const NEEDS: &str = "[previous] slow\nnetns::upgrade\n";

/// A test program. It logs each test in `events`, and runs the script with the test's name, if there is one.
const TEST_PROGRAM: &str = r#"#!/bin/bash
    if [ "$1" = --list ]; then
      [[ $0 = */checks ]] && echo 'clippy: test' || printf '%s: test\n' early timed upgrade
      exit
    fi
    for name in "${@:7}"; do
      result=ok
      [ ! -e "../$name" ] || bash "../$name" || result=FAILED
      echo "$name" >>../events
      echo "test $name ... $result <${#name}s>"
    done"#;

const CARGO: &str = r#"echo "{\"manifest_path\":\"$PWD/Cargo.toml\",\"test\":true},\"features\":[],\
\"executable\":\"$PWD/netns-1a\"}""#;

const SET_UP: &str = r#"mkdir -p bin tree/tests/runner; install cargo bin; PATH=$PWD/bin:$PATH; touch events provide
    cp -r "$0"/tests/{run,steps,sudo} tree/tests; ln -s /bin/false bin/sudo
    cp "$0"/tests/runner/{jobs,list,plan,results,select,turn,verdict} tiers needs tree/tests/runner
    install program tree/netns-1a; install program tree/tests/runner/checks
    { echo '[ $1 = previous ] || exit 0'; cat provide; } | install /dev/stdin tree/tests/runner/provide
    install /dev/null tree/tests/install
    cd tree; echo 'netns timed # a reason' >tests/runner/timed; touch tests/runner/retry; echo /target >.gitignore
    commit() { git add .; git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m change; }
    git init -q; commit
"#;

/// Runs `script` in the repository, and returns its output. `hooks` are the scripts of tests, or `provide`.
fn run_in_repository(hooks: &[(&str, &str)], script: &str) -> String {
    let files = [("tiers", TIERS), ("needs", NEEDS), ("program", TEST_PROGRAM), ("cargo", CARGO)];
    let (code, output) = run_script(&[&files, hooks].concat(), &format!("{SET_UP}{script}"));
    assert_eq!(code, Some(0), "{output}");
    output
}

/// Returns a script that waits for an event, and fails if it does not come.
fn wait_for(event: &str) -> String {
    format!("timeout 60 sh -c 'until grep -qx {event} ../events; do sleep 0.1; done'")
}

#[test]
fn lints_and_then_set_up_run_beside_tests_but_not_beside_timing_sensitive_ones() {
    let clippy = format!("{} && sleep 1", wait_for("early"));
    let output = run_in_repository(
        &[("provide", "echo built >>../events"), ("clippy", &clippy)],
        "tests/run; cat ../events",
    );
    let expected = "\n4 passed, 0 failed\nearly\nclippy\nbuilt\nupgrade\ntimed\n";
    assert!(output.ends_with(expected), "{output}");
}

#[test]
fn failed_lint_ends_only_a_ci_run() {
    let script =
        "tests/run --ci | tail -n 1; grep -c timed ../events || tests/run --no-sudo | tail -n 1";
    let output = run_in_repository(&[("clippy", "exit 1")], script);
    assert!(output.ends_with("0 passed, 1 failed\n0\n3 passed, 1 failed\n"), "{output}");
}

#[test]
fn missing_ipvs_is_reported_before_the_build_and_fails_ci_as_does_a_failed_download() {
    for (code, option, builds) in [(3, "", true), (3, "--ci", false), (100, "", false)] {
        let script = format!(
            "echo '[ $1 != ipvs ] || {{ echo no kernel; exit {code}; }}' >tests/runner/provide
            tests/run {option} || true"
        );
        let output = run_in_repository(&[], &script);
        let before_build = output.split("building the programs").next().unwrap();
        assert!(before_build.contains("no kernel"), "{output}");
        let end = if builds { "4 passed, 0 failed\n" } else { "0 passed, 1 failed\n" };
        assert!(output.ends_with(end), "{output}");
    }
}

#[test]
fn repeat_stops_at_the_first_failure_and_a_timed_test_is_not_retried() {
    let script = "tests/run --repeat 2 early; tests/run --repeat 9 timed || xargs <../events";
    let output = run_in_repository(&[("timed", "! grep -q timed ../events")], script);
    assert!(output.ends_with("0 passed, 1 failed\nearly early timed timed\n"), "{output}");
}

#[test]
fn run_reports_its_slowest_tests_and_its_budget() {
    let output = run_in_repository(&[], "tests/run");
    let slowest = "slowest tests:\n      7 s  netns::upgrade\n      6 s  checks::clippy\n";
    assert!(output.contains(slowest) && output.contains(" of 20 minutes\n"), "{output}");
}

#[test]
fn unavailable_need_skips_its_tests_and_a_failed_one_also_fails_the_run() {
    for (provide, end) in [
        ("echo no history; exit 3", "no history\n0 retried\n3 passed, 0 failed, 1 skipped\n0\n"),
        (
            "exit 1",
            "failed: tests/runner/provide previous\n0 retried\n3 passed, 1 failed, 1 skipped\n1\n",
        ),
    ] {
        let output = run_in_repository(&[("provide", provide)], "tests/run && echo 0 || echo $?");
        assert!(output.ends_with(end), "{output}");
    }
}

/// Interrupts `tests/run all` in its last test, runs `between` and then `tests/run all` again. Returns the last line of
/// that run, and the tests that it ran.
fn resume_after(early: &str, between: &str) -> String {
    let timed = "[ -e ../stopped ] || { touch ../stopped; sleep 60; }";
    let script = format!(
        "tests/run --no-sudo all >/dev/null & run=$!
        timeout 60 sh -c 'until [ -e ../stopped ]; do sleep 0.1; done'; kill $run; wait $run || true
        rm ../early ../events; {between}
        tests/run --no-sudo all | tail -n 1; sort ../events | xargs"
    );
    run_in_repository(&[("timed", timed), ("early", early)], &script)
}

#[test]
fn all_resumes_with_the_tests_that_have_no_result_and_records_every_result() {
    let record =
        "trap 'cut -d \" \" -f 2- target/results/$(git rev-parse --short=12 HEAD) | sort' EXIT";
    let expected = "4 passed, 0 failed\ntimed\n\
        ok checks::clippy\nok netns::early\nok netns::timed\nok netns::upgrade\n";
    assert_eq!(resume_after("", record), expected);
}

#[test]
fn resumed_run_keeps_failures_and_split_brains() {
    assert_eq!(resume_after("exit 1", ""), "3 passed, 1 failed\ntimed\n");
    let split_brain = format!("echo {}", lvsmesh_tests::split_brain::MARKER);
    assert_eq!(resume_after(&split_brain, ""), "4 passed, 1 failed\ntimed\n");
}

#[test]
fn all_starts_again_after_any_change() {
    for change in ["commit", "echo >>tests/runner/tiers", "touch new"] {
        let expected = "4 passed, 0 failed\nclippy early timed upgrade\n";
        assert_eq!(resume_after("exit 1", change), expected, "{change}");
    }
}

#[test]
fn silent_job_with_a_low_priority_times_out_unless_compilers_or_fleets_starve_it() {
    for (priority, other_job, is_stopped) in [
        (15, "need-quick", false),
        (15, "waiting", false),
        (15, "late", false),
        (15, "simulating", true),
        (0, "late", true),
    ] {
        let script = format!(
            r#". "$0"/tests/runner/jobs
            logs=$PWD timeout=100 steps_started_at=0 compilers=' need-quick '
            say() {{ echo "$@"; }}
            trap 'stop_jobs || true' EXIT
            add_job kernel0 {priority} '' sh -c 'echo started; sleep 60'
            start_job kernel0
            timeout 60 sh -c 'until grep -qs started kernel0.log; do sleep 0.1; done'
            queue=({other_job})
            stop_silent_jobs; SECONDS=$((SECONDS + timeout)); stop_silent_jobs"#
        );
        let (code, output) = run_script(&[], &script);
        assert_eq!(code, Some(0), "{output}");
        assert_eq!(output.contains("timeout: no result"), is_stopped, "{other_job}: {output}");
    }
}
