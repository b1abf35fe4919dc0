//! Terminal output of the demonstration.

use std::io::Write as _;
use std::time::Duration;

use lvsmesh_tests::timing;

/// Prints a line and flushes it, because the user reads the output live.
pub(crate) fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    // A closed stdout does not stop the demonstration.
    let _closed = writeln!(out, "{line}").and_then(|()| out.flush());
}

pub(crate) fn print_heading(text: &str) {
    print_line(&format!("\n== {text}"));
}

/// Prints a command after a shell prompt, as if the user had typed it.
pub(crate) fn print_command(command: &str) {
    print_line(&format!("\n$ {command}"));
}

pub(crate) fn is_emulated() -> bool {
    timing::slowdown_factor() > 2
}

/// Prints a note on how the measured times differ from those of a real fleet.
pub(crate) fn explain_timing() {
    print_line(if is_emulated() {
        "This kernel is emulated: its clock counts instructions, and leases are ten times as long as usual.\n\
         All times below are emulated, and are no measure of lvsmesh's speed."
    } else {
        "This part uses the `relaxed` timing profile, whose lease is three times as long as the default."
    });
}

/// Formats a measured time, with a label if it is emulated.
pub(crate) fn format_duration(duration: Duration) -> String {
    format!("{} ms{}", duration.as_millis(), if is_emulated() { " (emulated)" } else { "" })
}
