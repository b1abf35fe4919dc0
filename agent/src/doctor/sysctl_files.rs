//! The machine's files of sysctls, in the order in which they take effect (sysctl.d(5), sysctl(8)).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use lvsmesh_common::text;
use lvsmesh_core::doctor::sysctls::{self, Setting};

/// Of files with one name, that in the first directory counts.
const DIRECTORIES: [&str; 5] = [
    "/etc/sysctl.d",
    "/run/sysctl.d",
    "/usr/local/lib/sysctl.d",
    "/usr/lib/sysctl.d",
    "/lib/sysctl.d",
];
/// Comes last, also where a link in a directory names it.
const LAST: &str = "/etc/sysctl.conf";

pub(super) fn read() -> Vec<Setting> {
    let mut files = files(&DIRECTORIES.map(Path::new));
    let last = Path::new(LAST);
    files.retain(|file| file.canonicalize().ok() != last.canonicalize().ok());
    files.push(last.to_owned());
    let settings = files.iter().filter_map(|file| {
        let text = text::file(file).ok()?;
        Some(sysctls::read(&file.display().to_string(), text.as_str()))
    });
    settings.flatten().collect()
}

/// By name, whatever the directory.
fn files(directories: &[&Path]) -> Vec<PathBuf> {
    let mut files = BTreeMap::<OsString, PathBuf>::new();
    for directory in directories {
        let Ok(entries) = directory.read_dir() else { continue };
        for entry in entries.filter_map(Result::ok) {
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "conf") {
                files.entry(entry.file_name()).or_insert(path);
            }
        }
    }
    files.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_take_effect_by_name_and_hide_those_of_later_directories() {
        let above = tempfile::tempdir().unwrap();
        for file in ["a/50-x.conf", "b/50-x.conf", "b/10-y.conf", "a/99-z.conf", "a/README"] {
            let path = above.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let [first, second] = ["a", "b"].map(|name| above.path().join(name));
        let found = files(&[&first, &second, Path::new("/nowhere")]);
        let expected = ["b/10-y.conf", "a/50-x.conf", "a/99-z.conf"];
        assert_eq!(found, expected.map(|file| above.path().join(file)));
    }
}
