//! File access for imports. Input files may be large and need not be valid UTF-8.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use lvsmesh_common::text;

use crate::error::Failure;
use crate::manifest;
use lvsmesh_interop::import::keepalived::{Files, Text, without_comment};

/// Reads an input file, or standard input for `-`.
pub(super) fn read(path: &Path) -> Result<Text, Failure> {
    let (_, text) = manifest::read_text(path)?;
    Ok(to_source_text(path, &text))
}

/// Converts a decoded file to the importer's `Text`, and flags invalid UTF-8 outside comments. Old files often have
/// invalid bytes in comments, where they are harmless.
fn to_source_text(path: &Path, text: &text::Text) -> Text {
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

/// Creates new files under `directory`, and returns their paths, one per line. The files are readable only by their
/// owner, because script arguments may contain passwords.
pub(super) fn write_new_files(
    directory: &Path,
    files: &[(PathBuf, String)],
) -> Result<String, Failure> {
    if let Some(path) =
        files.iter().map(|(name, _)| directory.join(name)).find(|path| path.exists())
    {
        return Err(Failure::failed(format!("{} exists", path.display()))
            .with_hint("remove it, or choose another directory"));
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
            Failure::failed(format!("cannot write {}: {error}", path.display()))
        })?;
        Ok(format!("{}\n", path.display()))
    };
    files.iter().map(write).collect()
}

/// Resolves `include` patterns on the local file system.
#[derive(Debug)]
pub(super) struct LocalFiles;

impl Files for LocalFiles {
    fn is_small_regular_file(&self, path: &Path) -> bool {
        fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() <= 1 << 20)
    }

    fn matching(&self, directory: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        let mut paths: Vec<PathBuf> = Vec::new();
        for pattern in expand_braces(pattern) {
            let pattern = directory.join(pattern);
            let found = glob::glob(&pattern.to_string_lossy())
                .map_err(|error| format!("invalid pattern: {error}"))?;
            let found: Vec<PathBuf> =
                found.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
            paths.extend(found.into_iter().filter(|path| !path.is_dir()));
        }
        paths.iter().map(|path| read(path).map_err(|failure| failure.message)).collect()
    }
}

/// Expands braces, so `a{b,c}d` becomes `abd` and `acd`. Expansion stops at 256 patterns.
fn expand_braces(pattern: &str) -> Vec<String> {
    const MAX_PATTERNS: usize = 256;
    let mut expanded = Vec::new();
    let mut pending = vec![pattern.to_owned()];
    while let Some(pattern) = pending.pop() {
        let choice = find_innermost_braces(&pattern)
            .filter(|_| expanded.len() + pending.len() < MAX_PATTERNS);
        match choice {
            None => expanded.push(pattern),
            Some((open, close)) => {
                let choices = pattern[open + 1..close].split(',').rev();
                pending.extend(choices.map(|choice| {
                    format!("{}{choice}{}", &pattern[..open], &pattern[close + 1..])
                }));
            }
        }
    }
    expanded
}

/// Returns the byte offsets of the first pair of braces with no braces inside.
fn find_innermost_braces(pattern: &str) -> Option<(usize, usize)> {
    let close = pattern.find('}')?;
    let open = pattern[..close].rfind('{')?;
    Some((open, close))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_in_pattern_are_expanded() {
        #[rustfmt::skip]
        let cases = [
            ("a.conf",            "a.conf"),
            ("{a,b}.conf",        "a.conf b.conf"),
            ("{foo/{,cat,dog},bar}", "foo/ bar foo/cat bar foo/dog bar"),
            ("a}b{c",             "a}b{c"),
        ];
        for (pattern, expected) in cases {
            assert_eq!(expand_braces(pattern).join(" "), expected, "{pattern}");
        }
        assert!(expand_braces(&"{a,b}".repeat(40)).len() <= 512);
    }

    #[test]
    fn include_pattern_is_relative_to_including_file() {
        let directory = tempfile::tempdir().unwrap();
        let inside = directory.path().join("conf.d");
        fs::create_dir(&inside).unwrap();
        for name in ["b.conf", "a.conf", "c.txt"] {
            fs::write(inside.join(name), name).unwrap();
        }
        let found = LocalFiles.matching(directory.path(), "conf.d/*.conf").unwrap();
        let texts: Vec<_> = found.iter().map(|text| text.text.as_str()).collect();
        assert_eq!(texts, ["a.conf", "b.conf"]);
        assert_eq!(LocalFiles.matching(directory.path(), "none").unwrap(), []);
        assert!(LocalFiles.matching(directory.path(), "***").is_err());
    }

    #[test]
    fn invalid_utf8_is_reported_only_outside_comments() {
        let replaced = |bytes: &[u8]| {
            to_source_text(Path::new("a"), &text::Text::decode(bytes.to_vec()).unwrap()).replaced
        };
        assert!(!replaced(b"! caf\xe9\nrouter_id a # \xc0\xc1\n"));
        assert!(replaced(b"! caf\xe9\nrouter_id \xc0\xc1 # x"));
    }
}
