//! What the reader sees.

use std::io::Write as _;
use std::time::Duration;

use lvsmesh_tests::pace;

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

fn is_emulated() -> bool {
    pace::slow() > 2
}

/// States how the times that follow differ from those of a real fleet.
pub(crate) fn explain_timing() {
    say(if is_emulated() {
        "This kernel is emulated: its clock counts instructions, and leases are ten times as long as usual.\n\
         All times below are emulated, and are no measure of lvsmesh's speed."
    } else {
        "This part uses the `relaxed` timing profile, whose lease is three times as long as the default."
    });
}

/// Formats a measured time, with a label if it is emulated.
pub(crate) fn duration(span: Duration) -> String {
    format!("{} ms{}", span.as_millis(), if is_emulated() { " (emulated)" } else { "" })
}
