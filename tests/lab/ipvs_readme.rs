//! The README's commands serve a page on three machines that have only the package. `tests/netns/releases/readme.rs`
//! tests them in more detail.

use std::path::Path;

use lvsmesh_tests::Lab;
use lvsmesh_tests::site::Site;

use crate::markdown;

#[test]
fn fleet_installed_with_readme_commands_serves_a_page() {
    Lab::require_ipvs();
    let readme = concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md");
    let readme = std::fs::read_to_string(readme).expect("the tests are in the tree");
    let install_section =
        markdown::section(&readme, "## Install and run").expect("it says how to install");
    let [commands] = &markdown::fenced_blocks(install_section, Some("sh"))[..] else {
        panic!("not one block")
    };
    Site::boot(Path::new("/")).follow_instructions(commands);
}
