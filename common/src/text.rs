//! Text as people and programs save it.
//!
//! *In*: a file or standard input, with or without a byte order mark, in UTF-8 or UTF-16, with line ends of any kind. *Out*: [`Text`], the same
//! whatever it was saved with, or why there is none. [`yaml()`] and [`json`] make core's tree of it.
//!
//! Files in other encodings are read as well as they can be: most have them in comments alone. Whoever uses a value asks [`Text::damaged`].

mod yaml;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub use yaml::{Syntax, json, yaml};

/// Longest text that is read. What `lvsctl get` prints of the largest document that agents take is shorter.
const LONGEST: usize = 128 << 20;

/// What is said of a line with a value that cannot be read.
pub const NOT_UTF_8: &str = "not UTF-8: save the file as UTF-8";

/// The byte order mark. Elsewhere it is an old character without width.
const MARK: char = '\u{feff}';

/// Looks like a space.
const NO_BREAK: char = '\u{a0}';

/// Stands for bytes that are not UTF-8.
const UNREADABLE: char = char::REPLACEMENT_CHARACTER;

/// Clean text: no byte order mark, and `\n` after each line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Text {
    text: String,
    /// Lines with bytes that are not UTF-8, from 1.
    damaged: Vec<usize>,
}

/// Why there is no text.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    /// The system's reason.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Not a file.
    #[error("it is a directory")]
    Directory,
    /// Too long.
    #[error("it is larger than {} MiB", LONGEST >> 20)]
    Long,
    /// Nothing came.
    #[error("it is empty")]
    Empty,
    /// Cut off, or not UTF-16 after all.
    #[error("it is invalid UTF-16: save it as UTF-8")]
    Utf16,
    /// Compressed, encrypted, or the end of a file that a crash left without its contents.
    #[error("line {0} has a NUL byte: this is not a text file")]
    Binary(usize),
}

impl Unreadable {
    /// Whether there is no such file.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// Reads a file.
///
/// # Errors
///
/// If it cannot be read, or is no text.
pub fn file(path: &Path) -> Result<Text, Unreadable> {
    let file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(Unreadable::Directory);
    }
    read(file)
}

/// Reads standard input to its end.
///
/// # Errors
///
/// As [`file()`], and if nothing comes: then the program before the pipe has failed.
pub fn standard_input() -> Result<Text, Unreadable> {
    let text = read(io::stdin().lock())?;
    if text.is_blank() { Err(Unreadable::Empty) } else { Ok(text) }
}

fn read(from: impl Read) -> Result<Text, Unreadable> {
    let mut bytes = Vec::new();
    from.take(LONGEST as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > LONGEST {
        return Err(Unreadable::Long);
    }
    Text::decode(bytes)
}

impl Text {
    /// Makes text of a file's bytes.
    ///
    /// # Errors
    ///
    /// If they are no text.
    pub fn decode(bytes: Vec<u8>) -> Result<Self, Unreadable> {
        let mut bytes = match utf16(&bytes) {
            None => bytes,
            Some(text) => text.ok_or(Unreadable::Utf16)?.into_bytes(),
        };
        one_line_end(&mut bytes);
        if let Some(at) = bytes.iter().position(|&byte| byte == 0) {
            return Err(Unreadable::Binary(1 + line_ends(&bytes[..at])));
        }
        let mut read = match String::from_utf8(bytes) {
            Ok(text) => Self { text, damaged: Vec::new() },
            Err(error) => Self::lossy(error.as_bytes()),
        };
        // Files that were put together have one in the middle, too.
        if read.text.contains(MARK) {
            read.text = read.text.replace(MARK, "");
        }
        if read.text.contains(NO_BREAK) {
            read.text = plain_spaces(&read.text);
        }
        Ok(read)
    }

    fn lossy(bytes: &[u8]) -> Self {
        let mut read = Self { text: String::with_capacity(bytes.len()), damaged: Vec::new() };
        let mut line = 1;
        for chunk in bytes.utf8_chunks() {
            read.text.push_str(chunk.valid());
            line += line_ends(chunk.valid().as_bytes());
            if !chunk.invalid().is_empty() {
                read.text.push(UNREADABLE);
                if read.damaged.last() != Some(&line) {
                    read.damaged.push(line);
                }
            }
        }
        read
    }

    /// The text itself.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether there is nothing but white space.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.text.trim_ascii().is_empty()
    }

    /// The line on which a part of the text that is used is not UTF-8; `None` if only others have such bytes, as comments do.
    #[must_use]
    pub fn damaged(&self, part: &str) -> Option<usize> {
        if self.damaged.is_empty() {
            return None;
        }
        let word = part.split_whitespace().find(|word| word.contains(UNREADABLE))?;
        let mut lines = (1..).zip(self.text.lines());
        let on = |line: &usize| {
            // Both are in order, so the lines are gone through once.
            lines.find(|(number, _)| number == line).is_some_and(|(_, text)| text.contains(word))
        };
        self.damaged.iter().copied().find(on)
    }
}

/// UTF-16 by its mark, or by the zero byte beside the first character, which is ASCII in every format that is read here. `None`: it is not
/// UTF-16; an inner `None`: it is, and broken.
fn utf16(bytes: &[u8]) -> Option<Option<String>> {
    let (little, text) = match bytes {
        [0xff, 0xfe, text @ ..] => (true, text),
        [0xfe, 0xff, text @ ..] => (false, text),
        [1..=255, 0, ..] => (true, bytes),
        [0, 1..=255, ..] => (false, bytes),
        _ => return None,
    };
    let (units, rest) = text.as_chunks::<2>();
    let unit =
        |&pair: &[u8; 2]| if little { u16::from_le_bytes(pair) } else { u16::from_be_bytes(pair) };
    let decoded: Result<String, _> = char::decode_utf16(units.iter().map(unit)).collect();
    Some(decoded.ok().filter(|_| rest.is_empty()))
}

/// Makes `\n` of `\r\n` and of a lone `\r`.
fn one_line_end(bytes: &mut Vec<u8>) {
    let mut returned = false;
    bytes.retain_mut(|byte| {
        let second = returned && *byte == b'\n';
        returned = *byte == b'\r';
        if returned {
            *byte = b'\n';
        }
        !second
    });
}

/// Web pages and word processors indent with no-break spaces, and put them after `:`, `=` and `-`. There they are spaces; within a value they
/// stay.
fn plain_spaces(text: &str) -> String {
    let mut between = true;
    let plain = |c| {
        let plain = if between && c == NO_BREAK { ' ' } else { c };
        between = matches!(c, '\n' | ':' | '=' | '-' | ',' | '[' | '{') || between && plain == ' ';
        plain
    };
    text.chars().map(plain).collect()
}

fn line_ends(bytes: &[u8]) -> usize {
    bytes.iter().filter(|&&byte| byte == b'\n').count()
}

#[cfg(test)]
mod tests;
