//! Says what will happen, and asks if there is somebody to ask.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use crate::error::{Exit, Failure};

/// Whether somebody can answer.
pub(super) fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Puts the question to whoever sits at the terminal; anything but a yes is a no.
pub(super) fn ask(question: &str) -> Result<bool, Failure> {
    let mut stderr = std::io::stderr().lock();
    let asked = stderr.write_all(question.as_bytes()).and_then(|()| stderr.flush());
    let mut answer = String::new();
    asked.and_then(|()| std::io::stdin().lock().read_line(&mut answer)).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot prompt for confirmation: {error}"))
    })?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Puts the question. Without a terminal nobody can answer: then it is wrong usage not to have said `--yes`, and `unasked` says to what.
pub(super) fn confirmed(unasked: &str, question: &str) -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(unasked).hint("if that is intended, add --yes"));
    }
    ask(question)
}
