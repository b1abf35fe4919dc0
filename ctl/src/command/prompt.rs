//! Interactive confirmation prompts.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use crate::error::{Exit, Failure};

/// Whether standard input and standard error are both terminals.
pub(super) fn is_interactive() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Prompts on standard error. Returns `true` only for `y`, `Y` or `yes`.
pub(super) fn ask_yes_no(question: &str) -> Result<bool, Failure> {
    let mut stderr = std::io::stderr().lock();
    let written = stderr.write_all(question.as_bytes()).and_then(|()| stderr.flush());
    let mut input = String::new();
    written.and_then(|()| std::io::stdin().lock().read_line(&mut input)).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot prompt for confirmation: {error}"))
    })?;
    Ok(matches!(input.trim(), "y" | "Y" | "yes"))
}

/// Prompts for confirmation. Without a terminal, fails with `usage_error` and a hint to add `--yes`.
pub(super) fn confirm(usage_error: &str, question: &str) -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(usage_error).with_hint("if that is intended, add --yes"));
    }
    ask_yes_no(question)
}
