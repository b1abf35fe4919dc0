//! How `tests/runner/plan` selects tests, and how `.ci/run` chooses a shard.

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
    run_script(&files, &format!(r#""$0/tests/runner/plan" tiers needs {selectors} <tests"#))
}

#[test]
fn tests_are_selected_by_tier_or_name_with_their_needs() {
    let unit = ". /unit-1a default_port \n";
    let fast = ". /netns-2b vrrp::fast root \n";
    let slow = ". /netns-2b vrrp::ipvs_slow root ipvs peers \n";
    for (selectors, expected) in [
        ("default", [unit, fast].concat()),
        ("shard1", slow.to_owned()),
        ("default shard1", [unit, fast, slow].concat()),
        ("all", [unit, ". /netns-2b vrrp::fast root peers \n", slow].concat()),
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

#[test]
fn extended_tests_run_only_in_all_or_by_name() {
    let tiers = TIERS.replace("shard1", "extended");
    for (selector, is_selected) in [("default", false), ("all", true), ("slow", true)] {
        let (code, output) = run_plan(&tiers, NEEDS, selector);
        assert_eq!((code, output.contains("ipvs_slow")), (Some(0), is_selected), "{selector}");
    }
}

const SHARDS: &str = "[default]\ntidy:: netns::vrrp::fast ./docs/\n[shard1]\nnetns::vrrp::\n\
    [shard2]\nnetns::health:: ./deploy/ansible/ ./docs/install.md\n[shard3]\nnetns::health::storm:: sim::\n";

/// Returns the shards that `.ci/run` runs for three consecutive commits, each of which changes the `paths`.
fn shards_for_change(paths: &str) -> String {
    let script = r#"mkdir -p .ci tests/runner; cp "$0"/.ci/* .ci; cp tiers tests/runner
        install run tests; install fake git
        for commit in 0000003 0000004 0000005; do COMMIT=$commit PATH=$PWD:$PATH .ci/run | tail -n 1; done"#;
    let git = format!(
        "if [ $1 = diff ]; then printf '%s\\n' {paths} | grep .; elif [ $1 != log ]; then echo $COMMIT; fi"
    );
    let files = [("tiers", SHARDS), ("run", "echo $*"), ("fake", &git)];
    let (code, output) = run_script(&files, script);
    assert_eq!(code, Some(0), "{output}");
    output.replace("--ci default safety shard", "").replace('\n', "")
}

#[test]
fn ci_runs_the_shards_that_a_change_concerns() {
    for (paths, shards) in [
        ("tests/netns/vrrp/ipv6.rs", "111"),
        ("tests/netns/vrrp.rs docs/concepts.md tests/tidy/main.rs", "111"),
        ("deploy/ansible/site.yml", "222"),
        ("docs/install.md", "222"),
        ("tests/netns/health/storm.rs", "333"),
        ("tests/sim/main.rs", "333"),
        ("tests/netns/health.rs", "323"),
        ("tests/netns/vrrp/ipv6.rs tests/sim/world.rs", "313"),
    ] {
        assert_eq!(shards_for_change(paths), shards, "{paths}");
    }
}

#[test]
fn ci_rotates_through_all_shards_for_other_changes() {
    for paths in ["core/src/lease.rs", "agent/src/app.rs tests/sim/main.rs", "docs/concepts.md", ""]
    {
        assert_eq!(shards_for_change(paths), "123", "{paths}");
    }
}

#[test]
fn commit_trailer_names_the_shard() {
    let script = r#"mkdir -p .ci tests/runner; cp "$0"/.ci/* .ci; cp tiers tests/runner; install run tests; git init -q
        for trailer in 'CI-Shard: 3' 'ci-shard: shard1' 'CI-Shard: 4'; do
          git -c user.name=a -c user.email=a@example.org commit -q --allow-empty -m change -m "$trailer"
          .ci/run 2>&1 | tail -n 1
        done"#;
    let (_, output) = run_script(&[("tiers", SHARDS), ("run", "echo $4")], script);
    assert_eq!(output, "shard3\nshard1\ninvalid shard 4: expected 1 to 3\n");
}

#[test]
fn paths_in_the_tiers_exist() {
    let root = super::workspace_root();
    let tiers = std::fs::read_to_string(root.join("tests/runner/tiers")).expect("it is readable");
    let entries =
        tiers.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
    for path in entries.filter(|entry| entry.starts_with("./")) {
        assert!(root.join(path).exists(), "{path}");
    }
}
