//! Checks that the licence notices which the packages contain match `Cargo.lock`.

use std::collections::BTreeSet;
use std::process::Command;

const NOTICES: &str = include_str!("../../deploy/licenses/THIRD-PARTY-LICENSES");
const REMEDY: &str = "run deploy/licenses/generate";

/// Returns the name and version of each library that the notices list.
fn listed_libraries() -> BTreeSet<(&'static str, &'static str)> {
    // Under each heading, a paragraph lists the libraries, and the licence follows.
    let lists = NOTICES.split("\n==== ").skip(1).filter(|it| !it.starts_with("NOTICE of "));
    let lines = lists.filter_map(|it| it.split("\n\n").nth(1)).flat_map(str::lines);
    lines.filter_map(|line| line.split(',').next()?.trim().split_once(' ')).collect()
}

#[test]
fn every_linked_library_has_its_licence_notice() {
    let output = Command::new(env!("CARGO"))
        .args("tree --frozen -p lvsmesh-agent -p lvsmesh-ctl -e normal --prefix none".split(' '))
        .env("CARGO_TERM_COLOR", "never")
        .current_dir(super::workspace_root())
        .output()
        .expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    // The workspace's own crates are followed by their path.
    let libraries = tree.lines().filter(|line| !line.contains(" (/"));
    let linked: BTreeSet<(&str, &str)> =
        libraries.filter_map(|line| line.split(" (").next()?.split_once(" v")).collect();
    assert!(linked.iter().any(|(name, _)| *name == "raft"), "{tree}");
    let listed = listed_libraries();
    let missing: Vec<_> = linked.difference(&listed).collect();
    assert!(missing.is_empty(), "{REMEDY}: {missing:?}");
}

#[test]
fn every_licence_notice_is_for_a_locked_version() {
    let lock = include_str!("../../Cargo.lock");
    let mut outdated = listed_libraries();
    outdated.retain(|(name, version)| {
        !lock.contains(&format!("\nname = \"{name}\"\nversion = \"{version}\"\n"))
    });
    assert!(outdated.is_empty(), "{REMEDY}: {outdated:?}");
}
