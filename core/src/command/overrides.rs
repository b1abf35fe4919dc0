//! Overrides: an operator's replacement for a real server's configured weight or health check result.

use std::fmt;

use crate::model::text;

/// An override with its author, time, reason and expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    pub verdict: Verdict,
    /// The operator, in the same format as a revision's author.
    pub author: String,
    /// When the override was set, in Unix milliseconds.
    pub unix_ms: u64,
    /// The author's reason; may be empty.
    pub message: String,
    /// Expiry in Unix milliseconds by the leader's wall clock. If `None`, the override lasts until it is removed.
    pub end_ms: Option<u64>,
}

/// The value that an override forces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// Replaces the weight from the document or the discovery source. Health checks still apply.
    Weight(u32),
    /// Forces the real server up, regardless of health checks.
    Up,
    /// Forces the real server down, regardless of health checks.
    Down,
}

impl fmt::Display for Override {
    /// Example: `forced up by operator/ann until 2026-03-01T12:00:00Z: the check is wrong`.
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
    fn override_display_includes_author_expiry_and_reason() {
        let display = |verdict, end_ms, message: &str| {
            let (author, message) = ("operator/ann".into(), message.into());
            Override { verdict, author, unix_ms: 0, message, end_ms }.to_string()
        };
        #[rustfmt::skip]
        let cases = [
            (display(Verdict::Weight(5), None, ""),               "weight 5, set by operator/ann"),
            (display(Verdict::Up, Some(7_200_000), "bad check"),  "forced up by operator/ann until 1970-01-01T02:00:00Z: bad check"),
            (display(Verdict::Down, None, "odd answers"),         "forced down by operator/ann: odd answers"),
        ];
        for (display, expected) in cases {
            assert_eq!(display, expected);
        }
    }
}
