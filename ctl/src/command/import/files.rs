//! Other programs' files, read as they are: large, old, and not always UTF-8.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use lvsmesh_common::text;

use crate::error::{Exit, Failure};
use crate::manifest;
use lvsmesh_interop::import::keepalived::{Files, Text, without_comment};

/// A file that the operator named, or standard input for `-`.
pub(super) fn read(path: &Path) -> Result<Text, Failure> {
    let (_, text) = manifest::text(path)?;
    Ok(named(path, &text))
}

/// What is not UTF-8 is replaced. Old files have such bytes in comments, which are nobody's loss.
fn named(path: &Path, text: &text::Text) -> Text {
    let damaged =
        text.as_str().lines().find_map(|line| text.invalid_utf8_line(without_comment(line)));
    Text {
        name: path.display().to_string(),
        path: path.to_owned(),
        identity: fs::canonicalize(path).unwrap_or_else(|_| path.to_owned()),
        text: text.as_str().to_owned(),
        replaced: damaged.is_some(),
    }
}

/// Writes files below a directory, for their owner alone: scripts' arguments may be passwords. Returns their paths, a line each.
pub(super) fn write_new(directory: &Path, files: &[(PathBuf, String)]) -> Result<String, Failure> {
    if let Some(path) =
        files.iter().map(|(name, _)| directory.join(name)).find(|path| path.exists())
    {
        return Err(Failure::new(Exit::Failed, format!("{} exists", path.display()))
            .hint("remove it, or choose another directory"));
    }
    let write = |(name, text): &(PathBuf, String)| {
        let path = directory.join(name);
        let create = || {
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            fs::File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)?
                .write_all(text.as_bytes())
        };
        create().map_err(|error| {
            Failure::new(Exit::Failed, format!("cannot write {}: {error}", path.display()))
        })?;
        Ok(format!("{}\n", path.display()))
    };
    files.iter().map(write).collect()
}

/// Files that a configuration includes.
#[derive(Debug)]
pub(super) struct Disk;

impl Files for Disk {
    fn matching(&self, directory: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        let mut paths: Vec<PathBuf> = Vec::new();
        for pattern in braces(pattern) {
            let pattern = directory.join(pattern);
            let found = glob::glob(&pattern.to_string_lossy())
                .map_err(|error| format!("invalid pattern: {error}"))?;
            // A directory that cannot be listed has no file that could be read.
            paths.extend(found.filter_map(Result::ok).filter(|path| !path.is_dir()));
        }
        paths.iter().map(|path| read(path).map_err(|failure| failure.message)).collect()
    }
}

/// `a{b,c}d` is `abd` and `acd`; at most 256 of them.
fn braces(pattern: &str) -> Vec<String> {
    const MOST: usize = 256;
    let mut done = Vec::new();
    let mut left = vec![pattern.to_owned()];
    while let Some(pattern) = left.pop() {
        let choice = innermost(&pattern).filter(|_| done.len() + left.len() < MOST);
        match choice {
            None => done.push(pattern),
            Some((open, close)) => {
                let choices = pattern[open + 1..close].split(',').rev();
                left.extend(choices.map(|choice| {
                    format!("{}{choice}{}", &pattern[..open], &pattern[close + 1..])
                }));
            }
        }
    }
    done
}

/// The first pair of braces that has none inside.
fn innermost(pattern: &str) -> Option<(usize, usize)> {
    let close = pattern.find('}')?;
    let open = pattern[..close].rfind('{')?;
    Some((open, close))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_of_a_pattern_are_unrolled() {
        #[rustfmt::skip]
        let cases = [
            ("a.conf",            "a.conf"),
            ("{a,b}.conf",        "a.conf b.conf"),
            ("{foo/{,cat,dog},bar}", "foo/ bar foo/cat bar foo/dog bar"),
            ("a}b{c",             "a}b{c"),
        ];
        for (pattern, expected) in cases {
            assert_eq!(braces(pattern).join(" "), expected, "{pattern}");
        }
        assert!(braces(&"{a,b}".repeat(40)).len() <= 512);
    }

    #[test]
    fn a_file_is_found_from_the_one_that_includes_it() {
        let directory = tempfile::tempdir().unwrap();
        let inside = directory.path().join("conf.d");
        fs::create_dir(&inside).unwrap();
        for name in ["b.conf", "a.conf", "c.txt"] {
            fs::write(inside.join(name), name).unwrap();
        }
        let found = Disk.matching(directory.path(), "conf.d/*.conf").unwrap();
        let texts: Vec<_> = found.iter().map(|text| text.text.as_str()).collect();
        assert_eq!(texts, ["a.conf", "b.conf"]);
        assert_eq!(Disk.matching(directory.path(), "none").unwrap(), []);
        assert!(Disk.matching(directory.path(), "***").is_err());
    }

    #[test]
    fn old_files_need_not_be_utf_8() {
        let replaced = |bytes: &[u8]| {
            named(Path::new("a"), &text::Text::decode(bytes.to_vec()).unwrap()).replaced
        };
        assert!(!replaced(b"! caf\xe9\nrouter_id a # \xc0\xc1\n"));
        assert!(replaced(b"! caf\xe9\nrouter_id \xc0\xc1 # x"));
    }
}
