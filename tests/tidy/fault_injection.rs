//! The switches that disable the lease's safety rules must have no effect in the shipped programs.

use std::process::Command;

use super::{read_files, workspace_root};

fn enabled_core_crate_features(edges: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "--workspace", "--invert", "lvsmesh-core"])
        .args(["--depth", "0", "--format", "{f}", "--edges", edges])
        .current_dir(workspace_root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned()
}

#[test]
fn only_test_builds_enable_fault_injection() {
    assert_eq!(enabled_core_crate_features("normal,build"), "");
    assert_eq!(enabled_core_crate_features("normal,build,dev"), "fault-injection");
}

#[test]
fn lease_code_reads_faults_only_behind_the_feature() {
    let sources = read_files("rs");
    let lease_code = sources
        .iter()
        .filter(|(path, _)| path.starts_with(workspace_root().join("core/src/lease")));
    let reads =
        lease_code.flat_map(|(_, text)| text.lines()).filter(|line| line.contains(".faults"));
    assert_eq!(
        reads.map(str::trim).collect::<Vec<_>>(),
        [r#"if cfg!(feature = "fault-injection") { self.faults } else { Faults::default() }"#]
    );
}
