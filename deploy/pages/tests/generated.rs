//! The committed reference pages and schema must be what `pages` generates.

use std::path::Path;
use std::process::Command;

#[test]
fn generated_files_are_current() {
    let fresh = tempfile::tempdir().unwrap();
    let mut pages = Command::new(env!("CARGO_BIN_EXE_pages"));
    let output = pages.arg("--reference").arg(fresh.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let committed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference");
    let files: Vec<_> = std::fs::read_dir(fresh.path().join("docs/reference")).unwrap().collect();
    assert_ne!(files.len(), 0);
    for file in files {
        let file = file.unwrap();
        let page = committed.join(file.file_name());
        assert!(
            std::fs::read(file.path()).unwrap() == std::fs::read(&page).unwrap(),
            "{} is outdated: run `cargo run --bin pages -- --reference .`",
            page.display()
        );
    }
}
