//! The commands in `docs/guides/floating-ip.md` that make a VIP return.

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::Document;

use super::{A, B, guide_code_blocks};

#[test]
fn vip_returns_after_the_guides_commands_and_an_undrain_is_recorded_once() {
    let fleet = Fleet::start();
    let document = Document::vip_only().to_yaml().replace("- name: web", "- name: www");
    let lines = Vec::from_iter(document.lines().filter(|it| !it.contains("preference")));
    let _applied = fleet.ctl.apply(&lines.join("\n"), &["--wait", "ready"]).expect_success();
    let commands = guide_code_blocks("## Test a failover", "sh").pop().unwrap();
    for line in commands.lines() {
        // Every second part is quoted.
        let parts = line.split('#').next().unwrap().split('\'').enumerate();
        let words = parts.flat_map(|(index, part)| match index % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        let _set = fleet.ctl.run(&Vec::from_iter(words.skip(1))).expect_success();
    }

    let _drained = fleet.ctl.run(&["drain", A, "--wait"]).expect_success();
    fleet.wait_until_held_by(B);
    let _undrained = fleet.ctl.run(&["undrain", A]).expect_success();
    fleet.wait_until_held_by(A);
    let acts = fleet.ctl.run(&["history", "--acts"]).expect_success();
    assert_eq!(acts.matches("undrain").count(), 1, "{acts}");
}
