//! The rule for harmful and irreversible commands: they say what they would do, and need a typed yes or `--yes`.

use std::io::{self, Write as _};

use nix::unistd::getpgrp;
use rustix::termios::{Pid, tcgetpgrp};

/// Why a command must not proceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the answer was not yes")]
    Declined,
    #[error("nobody can be asked here; if that is intended, add --yes")]
    CannotAsk,
}

/// Whether a question would reach a person: this process is in the foreground of the terminal on standard input and
/// standard error, and no input is waiting. Such input is usually the rest of a pasted script, and is no answer.
#[must_use]
pub fn can_ask() -> bool {
    // The group is 0 if its leader is outside this PID namespace, which rustix's `getpgrp` does not allow for.
    let own_group = Ok(getpgrp().as_raw());
    tcgetpgrp(io::stdin()).map(Pid::as_raw_pid) == own_group
        && tcgetpgrp(io::stderr()).map(Pid::as_raw_pid) == own_group
        && rustix::io::ioctl_fionread(io::stdin()) == Ok(0)
}

/// Prints `question`, which says what the command would do, and waits for the answer without a time limit.
///
/// # Errors
///
/// Unless the answer is `y` or `yes`. If nobody [can be asked](can_ask), nothing is printed or read.
pub fn ask(question: &str) -> Result<(), Refusal> {
    if !can_ask() {
        return Err(Refusal::CannotAsk);
    }
    let mut answer = String::new();
    write!(io::stderr(), "{question} [y/N] ")
        .and_then(|()| io::stdin().read_line(&mut answer))
        .map_err(|_| Refusal::CannotAsk)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Refusal::Declined),
    }
}
