//! The README's example serves a page and prints the README's status, on three machines that have only the package.
//! `tests/netns/releases/readme.rs` tests its commands in more detail.

use std::path::Path;

use lvsmesh_tests::Lab;
use lvsmesh_tests::readme::Example;
use lvsmesh_tests::site::Site;

#[test]
fn fleet_installed_with_readme_commands_serves_a_page() {
    Lab::require_ipvs();
    Example::read().follow(&Site::boot(Path::new("/")));
}
