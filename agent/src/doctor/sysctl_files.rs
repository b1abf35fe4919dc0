//! Reads the machine's sysctl files in the order in which they take effect. See sysctl.d(5) and sysctl(8).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use lvsmesh_common::text;
use lvsmesh_core::doctor::sysctls::{self, Setting};

/// The `sysctl.d` directories. A file overrides files with the same name in later directories.
const DIRECTORIES: [&str; 5] = [
    "/etc/sysctl.d",
    "/run/sysctl.d",
    "/usr/local/lib/sysctl.d",
    "/usr/lib/sysctl.d",
    "/lib/sysctl.d",
];
/// This file is applied last, even if a symlink in one of the directories points to it.
const SYSCTL_CONF: &str = "/etc/sysctl.conf";

pub(super) fn read_sysctl_settings() -> Vec<Setting> {
    let mut files = list_conf_files(&DIRECTORIES.map(Path::new));
    let last = Path::new(SYSCTL_CONF);
    files.retain(|file| file.canonicalize().ok() != last.canonicalize().ok());
    files.push(last.to_owned());
    let settings = files.iter().filter_map(|file| {
        let text = text::file(file).ok()?;
        Some(sysctls::read(&file.display().to_string(), text.as_str()))
    });
    settings.flatten().collect()
}

/// Returns the `.conf` files in `directories`, sorted by file name.
fn list_conf_files(directories: &[&Path]) -> Vec<PathBuf> {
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
    fn files_are_sorted_by_name_and_first_directory_wins() {
        let root = tempfile::tempdir().unwrap();
        for file in ["a/50-x.conf", "b/50-x.conf", "b/10-y.conf", "a/99-z.conf", "a/README"] {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let [first, second] = ["a", "b"].map(|name| root.path().join(name));
        let listed = list_conf_files(&[&first, &second, Path::new("/nowhere")]);
        let expected = ["b/10-y.conf", "a/50-x.conf", "a/99-z.conf"];
        assert_eq!(listed, expected.map(|file| root.path().join(file)));
    }
}
