//! Repository rules that the compiler does not check.

mod advice;
#[path = "../bench/interfaces/commands.rs"]
mod benchmarked_commands;
mod cache;
mod comments;
mod fault_injection;
mod layers;
mod licenses;
mod manual;
mod quickstart;
mod release;
mod runner;
mod schedule;
mod test_helpers;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use lvsmesh_tests::process::binary_path;

fn workspace_root() -> PathBuf {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    std::fs::canonicalize(root).expect("the workspace is where its tests were built")
}

/// Returns the path and text of every file with `extension`, except in `target` and hidden directories.
fn read_files(extension: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut directories = vec![workspace_root()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory)
            .expect("the workspace is readable")
            .map(|entry| entry.expect("it stays readable"))
        {
            let path = entry.path();
            let name = entry.file_name();
            let hidden = name.to_string_lossy().starts_with('.') || name == "target";
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                if !hidden {
                    directories.push(path);
                }
            } else if path.extension().is_some_and(|found| found == extension) {
                let text = std::fs::read_to_string(&path)
                    .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
                found.push((path, text));
            }
        }
    }
    assert!(!found.is_empty(), "no file *.{extension} in {}", workspace_root().display());
    found
}

fn relative_path(path: &Path) -> String {
    path.strip_prefix(workspace_root()).unwrap_or(path).display().to_string()
}

/// Returns a workspace member's dependencies, excluding build and dev dependencies.
fn dependencies(member: &str) -> BTreeSet<String> {
    let manifest = workspace_root().join(member).join("Cargo.toml");
    let text = std::fs::read_to_string(&manifest)
        .unwrap_or_else(|error| panic!("{}: {error}", manifest.display()));
    let section = text.split("\n[").find_map(|section| section.strip_prefix("dependencies]"));
    let lines =
        section.unwrap_or_default().lines().filter(|line| !line.trim_start().starts_with('#'));
    lines
        .filter_map(|line| line.split_once('='))
        .map(|(key, _)| key.trim().trim_end_matches(".workspace").to_owned())
        .collect()
}

#[test]
fn crates_depend_on_each_other_in_one_direction() {
    let internal_dependencies = |member: &str| -> BTreeSet<String> {
        dependencies(member).into_iter().filter(|name| name.starts_with("lvsmesh-")).collect()
    };
    let set = |names: &[&str]| {
        names.iter().map(|name| format!("lvsmesh-{name}")).collect::<BTreeSet<_>>()
    };
    for (member, allowed) in [
        ("core", set(&[])),
        ("common", set(&["core"])),
        ("proto", set(&["core"])),
        ("kernel", set(&["core"])),
        ("interop", set(&["core", "common", "proto"])),
        ("agent", set(&["commit", "core", "common", "proto", "kernel"])),
        ("ctl", set(&["commit", "core", "common", "proto", "interop"])),
    ] {
        let excess: Vec<_> = internal_dependencies(member).difference(&allowed).cloned().collect();
        assert_eq!(excess, Vec::<String>::new(), "{member} must not depend on these");
    }
}

#[test]
fn core_crate_has_no_io_dependencies() {
    // `http` is used only for its URL types, not for requests. `jiff` has no clock without its default features.
    let allowed: BTreeSet<String> =
        ["http", "ipnet", "jiff", "regex-automata", "regex-syntax", "strsim", "thiserror"]
            .iter()
            .map(ToString::to_string)
            .collect();
    let excess: Vec<_> = dependencies("core").difference(&allowed).cloned().collect();
    assert_eq!(
        excess,
        Vec::<String>::new(),
        "core must stay free of runtimes, sockets, clocks and logs"
    );
}

#[test]
fn no_source_file_exceeds_700_lines() {
    // Tables, codecs and recorded data may be exempt. Each entry gives its reason.
    let exempt = [
        // The first 200 lines list the inputs and effects. The rest is one round of the raft-rs protocol.
        "agent/src/raft/node.rs",
        // One table of message exchanges with that node.
        "agent/src/raft/node/tests.rs",
    ];
    let long: Vec<_> = read_files("rs")
        .iter()
        .filter(|(path, text)| {
            text.lines().count() > 700 && !exempt.contains(&relative_path(path).as_str())
        })
        .map(|(path, text)| format!("{}: {} lines", relative_path(path), text.lines().count()))
        .collect();
    assert_eq!(long, Vec::<String>::new(), "split these where they have two reasons to change");
}

#[test]
fn the_benchmark_of_interfaces_runs_or_excludes_every_command() {
    assert_eq!(benchmarked_commands::forgotten(), Vec::<&str>::new());
}

#[test]
fn every_todo_has_an_issue_number() {
    // Split in two so that this file does not match.
    let marker = concat!("TO", "DO");
    let unnumbered: Vec<_> = ["rs", "proto", "toml", "md"]
        .into_iter()
        .flat_map(read_files)
        .flat_map(|(path, text)| {
            let lines = text.lines().enumerate().filter(|(_, line)| {
                line.match_indices(marker)
                    .any(|(at, _)| !line[at + marker.len()..].starts_with("(#"))
            });
            lines
                .map(|(number, _)| format!("{}:{}", relative_path(&path), number + 1))
                .collect::<Vec<_>>()
        })
        .collect();
    assert_eq!(unnumbered, Vec::<String>::new(), "write {marker}(#42), with the issue's number");
}

#[test]
fn no_test_is_ignored_or_expected_to_panic() {
    let marks = [concat!("#[", "ignore"), concat!("#[", "should_panic")];
    let marked: Vec<_> = read_files("rs")
        .iter()
        .filter(|(_, text)| marks.iter().any(|mark| text.contains(mark)))
        .map(|(path, _)| relative_path(path))
        .collect();
    assert_eq!(marked, Vec::<String>::new());
}

/// Every row of the table in `tests/recovery.md` must name at least one test, and all named tests must exist.
#[test]
fn every_recovery_case_names_existing_tests() {
    let file = workspace_root().join("tests/recovery.md");
    let text = std::fs::read_to_string(&file)
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let tests: BTreeSet<String> =
        read_files("rs").iter().flat_map(|(_, text)| test_functions(text)).collect();
    let rows: Vec<&str> = text.lines().filter(|line| line.starts_with("| **")).collect();
    assert!(rows.len() >= 10, "only {} cases", rows.len());
    for row in rows {
        let tests_cell = row.trim_end_matches(" |").rsplit(" | ").next().unwrap_or_default();
        let names: Vec<&str> = tests_cell.split('`').skip(1).step_by(2).collect();
        assert!(!names.is_empty(), "nothing shows: {row}");
        for name in names {
            assert!(tests.contains(name), "no test is named {name}");
        }
    }
    for rules in text.split("Shown by ").skip(1) {
        let named: Vec<&str> = rules.split("\n\n").next().unwrap_or_default().split('`').collect();
        for name in named.iter().skip(1).step_by(2) {
            assert!(tests.contains(*name), "no test is named {name}");
        }
    }
}

/// Returns the names of functions marked `test` or `tokio::test`, including those inside `proptest!`.
fn test_functions(text: &str) -> Vec<String> {
    let mut marked = false;
    let mut names = Vec::new();
    for line in text.lines().map(str::trim_start) {
        if line == "#[test]" || line.starts_with("#[tokio::test") {
            marked = true;
        } else if let Some(name) = line.trim_start_matches("async ").strip_prefix("fn ") {
            let name = name.split(['(', '<']).next().unwrap_or_default();
            if std::mem::take(&mut marked) {
                names.push(name.to_owned());
            }
        }
    }
    names
}

#[test]
fn test_functions_returns_only_functions_with_a_test_attribute() {
    let text = "#[test]\n#[track_caller]\nfn one() {\n}\nfn two() {}\n    #[tokio::test(start_paused = true)]\n    async fn three() {}\n";
    assert_eq!(test_functions(text), ["one", "three"]);
}

#[test]
fn packaged_agent_toml_matches_print_default_config() {
    let file = workspace_root().join("deploy/config/agent.toml");
    let text = std::fs::read_to_string(&file)
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let output = Command::new(binary_path("lvs-agent"))
        .arg("--print-default-config")
        .output()
        .expect("the agent's program can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout), text);
}

#[test]
fn both_programs_report_the_same_commit() {
    let [agent, client] = ["lvs-agent", "lvsctl"].map(|name| {
        let output = Command::new(binary_path(name)).arg("--version").output().expect("it starts");
        String::from_utf8_lossy(&output.stdout).replace(name, "")
    });
    assert_eq!(agent, client);
    let head = Command::new("git")
        .env("GIT_DIR", workspace_root().join(".git"))
        .args(["rev-parse", "HEAD"])
        .output();
    if head.is_ok_and(|head| head.status.success()) {
        assert!(!agent.contains("unknown"), "{agent}");
    }
}

#[test]
fn scripts_are_executable_bash_and_use_pipefail() {
    for script in [
        ".ci/run",
        ".ci/shard",
        "tests/run",
        "tests/runner/checks",
        "tests/install",
        "tests/fresh-debian",
        "tests/kernel",
        "tests/unprivileged",
        "tests/runner/plan",
        "tests/runner/provide",
        "tests/runner/results",
        "tests/runner/select",
        "tests/runner/turn",
        "tests/runner/verdict",
        "tests/vm/boot",
        "tests/vm/turn",
        "deploy/quickstart",
        "deploy/release",
    ] {
        let file = workspace_root().join(script);
        let text =
            std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{script}: {error}"));
        let mode = std::os::unix::fs::PermissionsExt::mode(
            &std::fs::metadata(&file).expect("it was just read").permissions(),
        );
        assert!(mode & 0o111 != 0, "{script} is not executable");
        assert!(
            text.starts_with("#!/usr/bin/env bash\n"),
            "{script} does not say that it is bash's"
        );
        assert!(
            text.contains("\nexec ") || text.contains("pipefail"),
            "{script} goes on after a fault in a pipe"
        );
    }
}
