//! Texts become one `.tar.gz`, of bounded size.

use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, Header};

/// Bytes of one text.
const LONGEST: usize = 8 << 20;

/// Bytes of all of them, before they are compressed.
const MOST: usize = 64 << 20;

/// A text in a bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// `nodes/lvs-1/log.txt`.
    pub(super) name: String,
    pub(super) text: String,
}

impl Part {
    pub(super) fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into() }
    }
}

/// Cuts what is too long, and leaves out what there is no room for: the names of those are the answer.
pub(super) fn fit(parts: &mut Vec<Part>) -> Vec<String> {
    let (mut room, mut without) = (MOST, Vec::new());
    for part in parts.iter_mut() {
        if part.text.len() > LONGEST {
            part.text.truncate(part.text.floor_char_boundary(LONGEST));
            part.text += "\n… truncated\n";
        }
    }
    parts.retain(|part| {
        let fits = part.text.len() <= room;
        if fits {
            room -= part.text.len();
        } else {
            without.push(part.name.clone());
        }
        fits
    });
    without
}

/// The file, with everything in one folder.
pub(super) fn pack(folder: &str, parts: &[Part], unix_s: u64) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for Part { name, text } in parts {
        let mut header = Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(unix_s);
        archive.append_data(&mut header, format!("{folder}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn what_is_too_long_is_cut_and_what_is_too_much_left_out() {
        let mut parts: Vec<Part> =
            (0..9).map(|number| Part::new(format!("{number}"), "ä".repeat(LONGEST))).collect();
        parts.push(Part::new("last", "short"));
        let without = fit(&mut parts);
        assert_eq!(without, ["7", "8"], "each is a little longer than an eighth");
        assert!(parts.iter().map(|part| part.text.len()).sum::<usize>() <= MOST);
        assert!(parts[0].text.ends_with("truncated\n"));
        assert_eq!(parts.last().unwrap().name, "last");
    }

    #[test]
    fn a_bundle_is_a_folder_that_tar_reads() {
        let long = format!("nodes/{}/log.txt", "n".repeat(120));
        let parts = [Part::new("a.txt", "one\n"), Part::new(long.clone(), "two\n")];
        let packed = pack("bundle", &parts, 1).unwrap();
        let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(packed.as_slice()));
        let mut read = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            assert_eq!(entry.header().mode().unwrap(), 0o600);
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            read.push((entry.path().unwrap().display().to_string(), text));
        }
        let expected = [("a.txt", "one\n"), (&long, "two\n")]
            .map(|(name, text)| (format!("bundle/{name}"), text.to_owned()));
        assert_eq!(read, expected);
    }
}
