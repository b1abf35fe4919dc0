//! Packs text files into a `.tar.gz` of bounded size.

use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, Header};

const MAX_FILE_BYTES: usize = 8 << 20;

/// Maximum total size in bytes, before compression.
const MAX_TOTAL_LEN: usize = 64 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BundleFile {
    /// Path within the bundle, such as `nodes/lvs-1/log.txt`.
    pub(super) name: String,
    pub(super) text: String,
}

impl BundleFile {
    pub(super) fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into() }
    }
}

/// Truncates oversized files and drops files that exceed the total limit. Returns the names of the dropped files.
pub(super) fn enforce_size_limits(files: &mut Vec<BundleFile>) -> Vec<String> {
    let (mut remaining, mut omitted) = (MAX_TOTAL_LEN, Vec::new());
    for file in files.iter_mut() {
        if file.text.len() > MAX_FILE_BYTES {
            file.text.truncate(file.text.floor_char_boundary(MAX_FILE_BYTES));
            file.text += "\n… truncated\n";
        }
    }
    files.retain(|file| {
        let fits = file.text.len() <= remaining;
        if fits {
            remaining -= file.text.len();
        } else {
            omitted.push(file.name.clone());
        }
        fits
    });
    omitted
}

/// Returns a `.tar.gz` archive with all files under `folder`.
pub(super) fn pack_tar_gz(
    folder: &str,
    files: &[BundleFile],
    mtime_unix_s: u64,
) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for BundleFile { name, text } in files {
        let mut header = Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(mtime_unix_s);
        archive.append_data(&mut header, format!("{folder}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn long_files_are_truncated_and_excess_files_omitted() {
        let mut files: Vec<BundleFile> = (0..9)
            .map(|number| BundleFile::new(format!("{number}"), "ä".repeat(MAX_FILE_BYTES)))
            .collect();
        files.push(BundleFile::new("last", "short"));
        let omitted = enforce_size_limits(&mut files);
        assert_eq!(omitted, ["7", "8"], "each is a little longer than an eighth");
        assert!(files.iter().map(|part| part.text.len()).sum::<usize>() <= MAX_TOTAL_LEN);
        assert!(files[0].text.ends_with("truncated\n"));
        assert_eq!(files.last().unwrap().name, "last");
    }

    #[test]
    fn bundle_is_a_readable_tar_with_one_directory() {
        let long_name = format!("nodes/{}/log.txt", "n".repeat(120));
        let files =
            [BundleFile::new("a.txt", "one\n"), BundleFile::new(long_name.clone(), "two\n")];
        let packed = pack_tar_gz("bundle", &files, 1).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(packed.as_slice()));
        let mut entries = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            assert_eq!(entry.header().mode().unwrap(), 0o600);
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            entries.push((entry.path().unwrap().display().to_string(), text));
        }
        let expected = [("a.txt", "one\n"), (&long_name, "two\n")]
            .map(|(name, text)| (format!("bundle/{name}"), text.to_owned()));
        assert_eq!(entries, expected);
    }
}
