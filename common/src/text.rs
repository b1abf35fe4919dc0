//! Reads text files and normalizes their encoding and line endings.
//!
//! The input is a file or standard input in UTF-8, or in UTF-16 with a byte order mark, and with any line endings.
//! The result is a normalized [`Text`]. [`yaml()`] and [`json`] parse it into core's `Value` tree.
//!
//! Invalid UTF-8 becomes U+FFFD, because the non-ASCII bytes of other encodings are usually only in comments. Callers
//! check each value that they use with [`Text::invalid_utf8_line`].

pub mod target_list;
mod value_reader;
mod yaml;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;

pub use yaml::{SyntaxError, json, yaml};

/// Maximum input size in bytes. It exceeds the output of `lvsctl get` for the largest document that agents accept.
const MAX_TEXT_LEN: usize = 128 << 20;

/// Error message for a line with a value that is not valid UTF-8.
pub const NOT_UTF_8: &str = "not UTF-8: save the file as UTF-8";

/// The byte order mark. After the start of a file, it is the deprecated zero-width no-break space.
const BYTE_ORDER_MARK: &str = "\u{feff}";

const NO_BREAK_SPACE: char = '\u{a0}';

const REPLACEMENT_CHAR: char = char::REPLACEMENT_CHARACTER;

/// Normalized text: no byte order marks, and `\n` as the line ending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text {
    text: String,
    /// Whether any bytes were invalid UTF-8, and thus replaced.
    has_invalid_bytes: bool,
}

/// An error reading or decoding text.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is a directory")]
    Directory,
    /// The input exceeds the size limit.
    #[error("it is larger than {} MiB", MAX_TEXT_LEN >> 20)]
    Long,
    /// Standard input was empty or blank.
    #[error("it is empty")]
    Empty,
    /// The input has the byte order mark of UTF-16, but is truncated or invalid.
    #[error("it is invalid UTF-16: save it as UTF-8")]
    Utf16,
    /// This line has a NUL byte: the file is compressed, encrypted or UTF-16, or a crash left its end zero-filled.
    #[error(
        "line {0} has a NUL byte: this is not a text file, or it is UTF-16 without a byte order mark"
    )]
    Binary(usize),
}

impl Unreadable {
    /// Whether the file does not exist.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// Reads and decodes a text file.
///
/// # Errors
///
/// Fails if the file cannot be read or is not text.
pub fn file(path: &Path) -> Result<Text, Unreadable> {
    let file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(Unreadable::Directory);
    }
    read_text(file)
}

/// Reads standard input to its end.
///
/// # Errors
///
/// Same as [`file()`]. Also fails on blank input, which indicates that the previous command in the pipeline failed.
pub fn standard_input() -> Result<Text, Unreadable> {
    let text = read_text(io::stdin().lock())?;
    if text.is_blank() { Err(Unreadable::Empty) } else { Ok(text) }
}

fn read_text(reader: impl Read) -> Result<Text, Unreadable> {
    let mut bytes = Vec::new();
    reader.take(MAX_TEXT_LEN as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_TEXT_LEN {
        return Err(Unreadable::Long);
    }
    Text::decode(bytes)
}

impl Text {
    /// Decodes and normalizes a file's bytes.
    ///
    /// # Errors
    ///
    /// Fails if the bytes are invalid UTF-16 or contain a NUL.
    pub fn decode(bytes: Vec<u8>) -> Result<Self, Unreadable> {
        let (decoded, encoding, has_invalid_bytes) = UTF_8.decode(&bytes);
        if has_invalid_bytes && encoding != UTF_8 {
            return Err(Unreadable::Utf16);
        }
        if let Some((before, _)) = decoded.split_once('\0') {
            return Err(Unreadable::Binary(before.split('\n').count()));
        }
        let mut text = decoded.into_owned();
        // Concatenated files can have byte order marks in the middle too.
        for (from, to) in [("\r\n", "\n"), ("\r", "\n"), (BYTE_ORDER_MARK, "")] {
            if text.contains(from) {
                text = text.replace(from, to);
            }
        }
        if text.contains(NO_BREAK_SPACE) {
            text = replace_no_break_spaces(&text);
        }
        Ok(Self { text, has_invalid_bytes })
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    #[must_use]
    pub(crate) fn is_blank(&self) -> bool {
        self.text.trim_ascii().is_empty()
    }

    /// Returns the number of the line on which `part` contains invalid UTF-8, or `None` if `part` is valid. Invalid
    /// bytes elsewhere, such as in comments, are ignored.
    #[must_use]
    pub fn invalid_utf8_line(&self, part: &str) -> Option<usize> {
        if !self.has_invalid_bytes {
            return None;
        }
        let word = part.split_whitespace().find(|word| word.contains(REPLACEMENT_CHAR))?;
        // A word with escape sequences is spelt differently in the text.
        let offset = self.text.find(word).or_else(|| self.text.find(REPLACEMENT_CHAR))?;
        Some(self.text[..offset].split('\n').count())
    }
}

/// Replaces no-break spaces with spaces in indentation and after separators such as `:`, `=` and `-`, where web pages
/// and word processors insert them. No-break spaces inside a value are kept.
fn replace_no_break_spaces(text: &str) -> String {
    let mut after_separator = true;
    let normalized = |c| {
        let normalized = if after_separator && c == NO_BREAK_SPACE { ' ' } else { c };
        after_separator = matches!(c, '\n' | ':' | '=' | '-' | ',' | '[' | '{')
            || after_separator && normalized == ' ';
        normalized
    };
    text.chars().map(normalized).collect()
}

#[cfg(test)]
mod tests;
