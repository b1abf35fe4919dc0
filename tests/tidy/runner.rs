//! How `tests/plan` selects tests, and how `.ci/run` chooses a shard and adds up the results.

use std::collections::BTreeSet;
use std::process::Command;

const TIERS: &str = "[default]\nunit:: netns::vrrp::fast # comment\n[shard1]\nnetns::vrrp::\n";
const NEEDS: &str = "[root]\nnetns::\n[ipvs]\nnetns::*::ipvs_\n[peers] except default\nnetns::\n";
const TESTS: &str =
    ". /unit-1a default_port\n. /netns-2b vrrp::fast\n. /netns-2b vrrp::ipvs_slow\n";

/// Runs a script in a temporary directory that contains `files`, with `$0` set to the repository root. Returns its exit
/// code and output.
pub(super) fn run_script(files: &[(&str, &str)], script: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in files {
        std::fs::write(directory.path().join(name), text).expect("it is writable");
    }
    let mut shell = Command::new("bash");
    shell.args(["-ec", &format!("exec 2>&1; {script}")]).arg(super::workspace_root());
    let output = shell.current_dir(directory.path()).output().expect("bash starts");
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

fn run_plan(tiers: &str, needs: &str, selectors: &str) -> (Option<i32>, String) {
    let files = [("tiers", tiers), ("needs", needs), ("tests", TESTS)];
    run_script(&files, &format!(r#""$0/tests/plan" tiers needs {selectors} <tests"#))
}

#[test]
fn tests_are_selected_by_tier_or_name_with_their_needs() {
    let unit = ". /unit-1a default_port \n";
    let fast = ". /netns-2b vrrp::fast root \n";
    let slow = ". /netns-2b vrrp::ipvs_slow root ipvs peers \n";
    for (selectors, expected) in [
        ("default", [unit, fast].concat()),
        ("shard1", slow.to_owned()),
        ("all", [unit, fast, slow].concat()),
        ("netns::vrrp", [fast, slow].concat()),
        ("port slow shard1", [unit, slow].concat()),
    ] {
        assert_eq!(run_plan(TIERS, NEEDS, selectors), (Some(0), expected), "{selectors}");
    }
}

#[test]
fn missing_tier_stale_entry_and_unmatched_filter_are_errors() {
    let unlisted = "netns::vrrp::ipvs_slow is in no tier";
    for ((code, output), message) in [
        (run_plan(&TIERS.replace("netns::vrrp::\n", ""), NEEDS, "default"), unlisted),
        (run_plan(&TIERS.replace("shard1", "later"), NEEDS, "default"), unlisted),
        (run_plan(&format!("{TIERS}lab::\n"), NEEDS, "default"), "tiers: lab:: applies to no test"),
        (
            run_plan(&format!("{TIERS}unit::\n"), NEEDS, "default"),
            "tiers: unit:: applies to no test",
        ),
        (run_plan(TIERS, &format!("{NEEDS}lab::\n"), "default"), "needs: lab:: applies to no test"),
        (run_plan(TIERS, NEEDS, "vrrp drain::"), "no test matches drain::"),
    ] {
        assert!(code == Some(1) && output.contains(message), "{message}: {code:?}\n{output}");
    }
}

/// Runs `.ci/run` with a fake commit hash, and `runner` as a stub for `tests/run`.
fn run_ci(commit: u32, runner: &str) -> (Option<i32>, String) {
    let script = r#"mkdir .ci tests; cp "$0/.ci/run" .ci; cp "$0/tests/tiers" tests
        install run tests; install commit git; PATH=$PWD:$PATH .ci/run"#;
    run_script(&[("run", runner), ("commit", &format!("echo {commit:07x}"))], script)
}

#[test]
fn ci_runs_every_test_tier_over_consecutive_commits() {
    let mut ran = BTreeSet::new();
    for commit in 8..17 {
        let (code, output) = run_ci(commit, "echo \"[$1]\"; echo 2 passed, 0 failed, 1 skipped");
        assert!(
            code == Some(0) && output.ends_with("\n6 passed, 0 failed, 3 skipped\n"),
            "{output}"
        );
        ran.extend(output.lines().filter(|line| line.starts_with('[')).map(str::to_owned));
    }
    let tiers = std::fs::read_to_string(super::workspace_root().join("tests/tiers"))
        .expect("it is readable");
    assert_eq!(
        ran,
        tiers.lines().filter(|line| line.starts_with('[')).map(str::to_owned).collect()
    );
}

#[test]
fn ci_fails_if_a_tier_ends_without_a_result() {
    let (code, output) = run_ci(0, "[ $1 = safety ] || echo 2 passed, 0 failed");
    assert!(code == Some(1) && output.ends_with("\n4 passed, 1 failed\n"), "{output}");
}
