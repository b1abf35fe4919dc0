//! The cache of the previous release and tools, which clones share.

use super::runner::run_script;

/// Defines `provide CLONE KEY`, which fills the cache unless the file `broken` exists.
const PRELUDE: &str = r#"export LVSMESH_CACHE=$PWD/cache
    provide() {
      bash -ec '. "$0/tests/steps"
        fill() { echo "filling for $clone"; echo part >>"$1/tool"; [ ! -e broken ]; echo rest >>"$1/tool"; }
        clone=$1; cached "$1/target/tool" "$2" fill' "$0" "$@"
    }
"#;

#[test]
fn clones_share_a_cached_directory_until_its_key_changes() {
    let script = "provide a v1; provide b v1; cat b/target/tool/tool; provide b v2; provide a v1";
    let expected = "filling for a\npart\nrest\nfilling for b\n";
    assert_eq!(run_script(&[], &format!("{PRELUDE}{script}")), (Some(0), expected.to_owned()));
}

#[test]
fn incomplete_directory_is_not_used_and_is_filled_again() {
    let script = "touch broken; provide a v1 || echo failed; ls a/target
        rm broken; provide a v1; cat a/target/tool/tool";
    let expected = "filling for a\nfailed\nfilling for a\npart\nrest\n";
    assert_eq!(run_script(&[], &format!("{PRELUDE}{script}")), (Some(0), expected.to_owned()));
}
