//! Replays the guides' example sessions on the pair from `docs/guides/floating-ip.md`.

use std::time::Duration;

use lvsmesh_tests::site::Site;
use lvsmesh_tests::timing;

use super::{A, MACHINES, guide_code_block};
use crate::floating_ip::untracked_pair_commands;

#[test]
fn example_output_in_each_guide_matches_actual_command_output() {
    let site = Site::boot_nodes(&MACHINES[..2]);
    site.run_commands(&untracked_pair_commands().concat());
    site.machine(A).fail_over_to("lvs-1");
    site.machine(A).retry_until_ok("lvsctl node can-stop lvs-1");
    let letters = |text: &str| text.replace(|it: char| !it.is_alphabetic(), "");
    let mut mismatches = Vec::new();
    for guide in ["changes", "discovery", "tracking", "failover", "maintenance"] {
        let session = guide_code_block(guide, "text", 0);
        assert!(session.starts_with("$ "), "the first example in {guide} has no command");
        for step in session.split("$ ").skip(1) {
            let (command, expected) = step.split_once('\n').unwrap();
            let mut outputs = Vec::new();
            let matched = timing::poll_until(Duration::from_secs(10), || {
                outputs.push(site.machine(A).run_ok(&format!("{command} 2>&1 || true")));
                (letters(outputs.last()?) == letters(expected)).then_some(())
            });
            mismatches.extend(matched.is_none().then(|| format!("$ {command}\n{}", outputs[0])));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.concat());
}
