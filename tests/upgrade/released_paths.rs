//! Every public Rust path of every release still compiles.

#[test]
#[expect(unused_imports, reason = "the test is that they resolve")]
fn the_public_paths_of_all_releases_resolve() {
    include!("paths");
    assert!(include_str!("paths").matches("{ use ").count() > 300, "the record is incomplete");
}
