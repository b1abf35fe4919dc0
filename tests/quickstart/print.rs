//! What the reader sees.

use std::io::Write as _;

/// Prints a line at once: what is shown here is read while it happens.
pub(crate) fn say(line: &str) {
    let mut out = std::io::stdout().lock();
    // A reader that has gone away does not stop the demonstration.
    let _closed = writeln!(out, "{line}").and_then(|()| out.flush());
}

pub(crate) fn heading(text: &str) {
    say(&format!("\n== {text}"));
}

/// A command as the reader would type it; what it prints follows.
pub(crate) fn typed(command: &str) {
    say(&format!("\n$ {command}"));
}
