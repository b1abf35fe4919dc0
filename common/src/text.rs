//! Reads text files and normalizes their encoding and line endings.
//!
//! The input is a file or standard input in UTF-8 or UTF-16, with or without a byte order mark, and with any line
//! endings. The result is a normalized [`Text`]. [`yaml()`] and [`json`] parse it into core's `Value` tree.
//!
//! Other encodings are decoded lossily, because their non-ASCII bytes are usually only in comments. Callers check each
//! value that they use with [`Text::invalid_utf8_line`].

pub mod target_list;
mod value_reader;
mod yaml;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub use yaml::{SyntaxError, json, yaml};

/// Maximum input size in bytes. It exceeds the output of `lvsctl get` for the largest document that agents accept.
const MAX_TEXT_LEN: usize = 128 << 20;

/// Error message for a line with a value that is not valid UTF-8.
pub const NOT_UTF_8: &str = "not UTF-8: save the file as UTF-8";

/// The byte order mark. After the start of a file, it is the deprecated zero-width no-break space.
const BYTE_ORDER_MARK: char = '\u{feff}';

const NO_BREAK_SPACE: char = '\u{a0}';

const REPLACEMENT_CHAR: char = char::REPLACEMENT_CHARACTER;

/// Normalized text: no byte order marks, and `\n` as the line ending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text {
    text: String,
    /// The 1-based numbers of the lines that contain invalid UTF-8.
    invalid_lines: Vec<usize>,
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
    /// The input looks like UTF-16, but is truncated or invalid.
    #[error("it is invalid UTF-16: save it as UTF-8")]
    Utf16,
    /// This line has a NUL byte: the file is compressed or encrypted, or a crash left its end zero-filled.
    #[error("line {0} has a NUL byte: this is not a text file")]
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
        let mut bytes = match decode_utf16(&bytes) {
            None => bytes,
            Some(text) => text.ok_or(Unreadable::Utf16)?.into_bytes(),
        };
        normalize_line_endings(&mut bytes);
        if let Some(offset) = bytes.iter().position(|&byte| byte == 0) {
            return Err(Unreadable::Binary(1 + count_newlines(&bytes[..offset])));
        }
        let mut decoded = match String::from_utf8(bytes) {
            Ok(text) => Self { text, invalid_lines: Vec::new() },
            Err(error) => Self::decode_lossy(error.as_bytes()),
        };
        // Concatenated files can have byte order marks in the middle too.
        if decoded.text.contains(BYTE_ORDER_MARK) {
            decoded.text = decoded.text.replace(BYTE_ORDER_MARK, "");
        }
        if decoded.text.contains(NO_BREAK_SPACE) {
            decoded.text = replace_no_break_spaces(&decoded.text);
        }
        Ok(decoded)
    }

    fn decode_lossy(bytes: &[u8]) -> Self {
        let mut decoded =
            Self { text: String::with_capacity(bytes.len()), invalid_lines: Vec::new() };
        let mut line = 1;
        for chunk in bytes.utf8_chunks() {
            decoded.text.push_str(chunk.valid());
            line += count_newlines(chunk.valid().as_bytes());
            if !chunk.invalid().is_empty() {
                decoded.text.push(REPLACEMENT_CHAR);
                if decoded.invalid_lines.last() != Some(&line) {
                    decoded.invalid_lines.push(line);
                }
            }
        }
        decoded
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.text.trim_ascii().is_empty()
    }

    /// Returns the number of the line on which `part` contains invalid UTF-8, or `None` if `part` is valid. Invalid
    /// bytes elsewhere, such as in comments, are ignored.
    #[must_use]
    pub fn invalid_utf8_line(&self, part: &str) -> Option<usize> {
        if self.invalid_lines.is_empty() {
            return None;
        }
        let word = part.split_whitespace().find(|word| word.contains(REPLACEMENT_CHAR))?;
        let mut lines = (1..).zip(self.text.lines());
        let contains_word = |line: &usize| {
            // Both sequences are sorted, so one pass over the lines is enough.
            lines.find(|(number, _)| number == line).is_some_and(|(_, text)| text.contains(word))
        };
        self.invalid_lines.iter().copied().find(contains_word)
    }
}

/// Decodes UTF-16, detected by its byte order mark or by a zero byte in the first character, which is ASCII in all
/// supported formats. Returns `None` if the input is not UTF-16, and `Some(None)` if it is invalid UTF-16.
fn decode_utf16(bytes: &[u8]) -> Option<Option<String>> {
    let (is_little_endian, text) = match bytes {
        [0xff, 0xfe, text @ ..] => (true, text),
        [0xfe, 0xff, text @ ..] => (false, text),
        [1..=255, 0, ..] => (true, bytes),
        [0, 1..=255, ..] => (false, bytes),
        _ => return None,
    };
    let (units, rest) = text.as_chunks::<2>();
    let unit = |&pair: &[u8; 2]| {
        if is_little_endian { u16::from_le_bytes(pair) } else { u16::from_be_bytes(pair) }
    };
    let decoded: Result<String, _> = char::decode_utf16(units.iter().map(unit)).collect();
    Some(decoded.ok().filter(|_| rest.is_empty()))
}

/// Converts `\r\n` and a lone `\r` to `\n`.
fn normalize_line_endings(bytes: &mut Vec<u8>) {
    let mut is_cr = false;
    bytes.retain_mut(|byte| {
        let is_lf_after_cr = is_cr && *byte == b'\n';
        is_cr = *byte == b'\r';
        if is_cr {
            *byte = b'\n';
        }
        !is_lf_after_cr
    });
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

fn count_newlines(bytes: &[u8]) -> usize {
    bytes.iter().filter(|&&byte| byte == b'\n').count()
}

#[cfg(test)]
mod tests;
