//! The committed reference, schema, manual pages and completions must be what `pages` generates.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the paths of all files below `directory`, relative to `root`.
fn files_below(root: &Path, directory: &Path) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    for entry in std::fs::read_dir(root.join(directory)).expect("the directory exists") {
        let path = directory.join(entry.expect("it is readable").file_name());
        if root.join(&path).is_dir() {
            files.extend(files_below(root, &path));
        } else {
            files.insert(path);
        }
    }
    files
}

#[test]
fn generated_files_are_current() {
    let committed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let fresh = tempfile::tempdir().unwrap();
    // Only one table of this page is generated.
    let sysctls = "docs/reference/sysctls.md";
    std::fs::create_dir_all(fresh.path().join("docs/reference")).unwrap();
    std::fs::copy(committed.join(sysctls), fresh.path().join(sysctls)).unwrap();

    let mut pages = Command::new(env!("CARGO_BIN_EXE_pages"));
    let output = pages.arg("--reference").arg(fresh.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let mut files = files_below(fresh.path(), Path::new(""));
    assert!(files.contains(Path::new("docs/reference/lvsctl.md")), "{files:?}");
    // The page of a removed command must go too.
    files.extend(files_below(&committed, Path::new("deploy/generated")));
    for file in files {
        assert!(
            std::fs::read(fresh.path().join(&file)).ok()
                == std::fs::read(committed.join(&file)).ok(),
            "{} is outdated: run `cargo run --bin pages -- --reference .`",
            file.display()
        );
    }
}
