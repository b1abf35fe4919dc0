//! What an operator says of a real server in place of the document and the checks.

use std::fmt;

use crate::model::text;

/// What an operator says, and who, when, why and until when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// What counts.
    pub verdict: Verdict,
    /// As a revision's author.
    pub author: String,
    /// When it was said, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Why, in the author's words; may be empty.
    pub message: String,
    /// When it ends, by the leader's wall clock, in milliseconds since 1970; `None`: when it is taken back.
    pub end_ms: Option<u64>,
}

/// What counts in place of what is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// This weight, whatever the document or a source gives. Its check counts all the same.
    Weight(u32),
    /// It is up, whatever its check finds.
    Up,
    /// It is down, whatever its check finds.
    Down,
}

impl fmt::Display for Override {
    /// `held up by operator/ann until 2026-03-01T12:00:00Z: the check is wrong`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { verdict, author, unix_ms: _, message, end_ms } = self;
        match verdict {
            Verdict::Weight(weight) => write!(f, "weight {weight}, set by {author}")?,
            Verdict::Up => write!(f, "forced up by {author}")?,
            Verdict::Down => write!(f, "forced down by {author}")?,
        }
        if let Some(end) = end_ms {
            write!(f, " until {}", text::time(*end))?;
        }
        if message.is_empty() { Ok(()) } else { write!(f, ": {message}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_override_says_who_until_when_and_why() {
        let said = |verdict, end_ms, message: &str| {
            let (author, message) = ("operator/ann".into(), message.into());
            Override { verdict, author, unix_ms: 0, message, end_ms }.to_string()
        };
        #[rustfmt::skip]
        let cases = [
            (said(Verdict::Weight(5), None, ""),               "weight 5, set by operator/ann"),
            (said(Verdict::Up, Some(7_200_000), "bad check"),  "forced up by operator/ann until 1970-01-01T02:00:00Z: bad check"),
            (said(Verdict::Down, None, "odd answers"),         "forced down by operator/ann: odd answers"),
        ];
        for (said, expected) in cases {
            assert_eq!(said, expected);
        }
    }
}
