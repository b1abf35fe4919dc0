//! Release checks: the tags that `deploy/release` rejects, and the files that must agree on the version.

use super::runner::run_script;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn the_ansible_collection_has_the_version_of_the_programs() {
    let galaxy = include_str!("../../deploy/ansible/galaxy.yml");
    assert!(galaxy.contains(&format!("\nversion: {VERSION}\n")), "{galaxy}");
}

#[test]
fn publishing_needs_the_tests_and_both_use_the_workspaces_rust_version() {
    let release = include_str!("../../.github/workflows/release.yml");
    let test = include_str!("../../.github/workflows/test.yml");
    assert!(release.contains("\n  test:\n    uses: ./.github/workflows/test.yml\n"), "{release}");
    assert!(release.contains("\n  publish:\n    needs: [test, "), "{release}");
    let rust = env!("CARGO_PKG_RUST_VERSION");
    assert!(test.contains(&format!("RUSTUP_TOOLCHAIN: {rust}.")), "{test}");
    assert!(release.contains(&format!("container: rust:{rust}-")), "{release}");
}

#[test]
fn nightly_workflow_runs_every_shard_with_the_workspaces_rust_version() {
    let nightly = include_str!("../../.github/workflows/nightly.yml");
    let headings = include_str!("../runner/tiers").lines().filter(|it| it.starts_with("[shard"));
    let shards = Vec::from_iter(headings.map(|it| it.trim_matches(['[', ']']))).join(", ");
    assert!(nightly.contains(&format!("tiers: [default safety, {shards}]\n")), "{nightly}");
    let image = format!(" rust:{}-", env!("CARGO_PKG_RUST_VERSION"));
    assert_eq!(nightly.matches(&image).count(), nightly.matches(" rust:").count(), "{nightly}");
}

#[test]
fn systemd_ends_a_hung_start_but_not_a_slow_one() {
    let unit = include_str!("../../deploy/systemd/lvs-agent.service");
    assert!(unit.contains("\nTimeoutStartSec=10min\n"), "{unit}");
}

#[test]
fn agent_can_list_the_kernel_modules_but_not_load_them() {
    let unit = include_str!("../../deploy/systemd/lvs-agent.service");
    assert!(unit.contains("\nProtectKernelModules=no\n"), "{unit}");
    let capabilities = unit.lines().find(|line| line.starts_with("CapabilityBoundingSet=CAP_"));
    assert!(capabilities.is_some_and(|line| !line.contains("CAP_SYS_MODULE")), "{unit}");
}

#[test]
fn release_script_rejects_a_tag_that_differs_from_the_crate_version() {
    for command in ["build v0.0.1", "publish v0.0.1 example.org/lvsmesh"] {
        let (code, output) = run_script(&[], &format!(r#""$0/deploy/release" {command}"#));
        assert_eq!(code, Some(1), "{output}");
        assert!(output.contains(&format!("invalid tag v0.0.1: expected v{VERSION}")), "{output}");
    }
}
