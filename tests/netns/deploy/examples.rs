//! The sessions that the guides show, on the pair of `docs/guides/floating-ip.md`.

use std::time::Duration;

use lvsmesh_tests::pace;
use lvsmesh_tests::site::Site;

use super::{A, FIVE, block};

#[test]
fn each_guide_shows_real_output() {
    let site = Site::boot_nodes(&FIVE[..2]);
    site.run_commands(&(block("floating-ip", "sh", 0) + &block("floating-ip", "sh", 1)));
    site.machine(A).retry_until_ok("lvsctl failover --to lvs-1; lvsctl node can-stop lvs-1");
    let letters = |text: &str| text.replace(|it: char| !it.is_alphabetic(), "");
    let mut wrong = Vec::new();
    for guide in [
        "changes",
        "health-checks",
        "discovery",
        "scripts",
        "failover",
        "monitoring",
        "maintenance",
    ] {
        for step in block(guide, "text", 0).split("$ ").skip(1) {
            let (command, expected) = step.split_once('\n').unwrap();
            let mut outputs = Vec::new();
            let shown = pace::poll_until(Duration::from_secs(10), || {
                outputs.push(site.machine(A).run_ok(&format!("{command} 2>&1 || true")));
                (letters(outputs.last()?) == letters(expected)).then_some(())
            });
            wrong.extend(shown.is_none().then(|| format!("$ {command}\n{}", outputs[0])));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.concat());
}
