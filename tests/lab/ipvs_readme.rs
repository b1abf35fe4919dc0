//! The README's commands on three machines that have only the package give a page. `tests/netns/releases/readme.rs` has more about them.

use std::path::Path;

use lvsmesh_tests::Lab;
use lvsmesh_tests::site::Site;

use crate::markdown;

#[test]
fn a_fleet_that_is_installed_as_the_readme_says_serves_a_page() {
    Lab::require_ipvs();
    let readme = concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md");
    let readme = std::fs::read_to_string(readme).expect("the tests are in the tree");
    let part = markdown::section(&readme, "## Install and run").expect("it says how to install");
    let [commands] = &markdown::blocks(part, Some("sh"))[..] else { panic!("not one block") };
    Site::boot(Path::new("/")).follow_instructions(commands);
}
