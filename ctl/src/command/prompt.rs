//! Interactive confirmation prompts.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::error::{Exit, Failure};

/// Seconds after which [`ask_or_continue`] stops waiting for an answer.
const UNATTENDED_SECONDS: i64 = 60;

/// The length of `yes` with its newline. More waiting input is taken for the next lines of a script.
const MAX_ANSWER_LEN: u64 = 4;

/// The result of [`ask_or_continue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Yes,
    No,
    /// Nobody has answered, so the command continues as it would without a terminal.
    Unattended,
}

/// Whether standard input and standard error are both terminals.
pub(super) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Whether a person may be reading standard error, even if nobody can answer.
pub(super) fn is_watched() -> bool {
    io::stderr().is_terminal()
}

/// Like [`is_interactive`], but `false` for a background job, which would be stopped if it read the terminal.
pub(super) fn is_in_foreground() -> bool {
    let owner = rustix::termios::tcgetpgrp(io::stdin()).ok();
    is_interactive() && owner.is_none_or(|group| group == rustix::process::getpgrp())
}

/// Prompts on standard error. Returns `true` only for `y`, `Y` or `yes`.
pub(super) fn ask_yes_no(question: &str) -> Result<bool, Failure> {
    let input = write_prompt(question).and_then(|()| read_line()).map_err(prompt_failure)?;
    Ok(is_yes(&input))
}

/// Shows `warning` and asks whether to continue. Scripts may run in a terminal, as under `ssh -t`, and those that were
/// written before this prompt existed do not answer it. It therefore gives up after a time, or if the input has ended.
/// Ctrl-D after the question is an answer, and refuses.
pub(super) fn ask_or_continue(warning: &str) -> Result<Answer, Failure> {
    // A terminal does not show its input without consuming it, and the shell needs the rest of its script.
    if rustix::io::ioctl_fionread(io::stdin()).is_ok_and(|len| len > MAX_ANSWER_LEN) {
        write_prompt(&format!(
            "{warning}\nMore input is already waiting, so no answer is read. The command continues after \
             {UNATTENDED_SECONDS} s; press Ctrl-C to refuse.\n"
        ))
        .map_err(prompt_failure)?;
        std::thread::sleep(Duration::from_secs(UNATTENDED_SECONDS.unsigned_abs()));
        return Ok(Answer::Unattended);
    }
    let question = format!(
        "{warning}\nContinue? Without input, the command continues after {UNATTENDED_SECONDS} s. [y/N] "
    );
    let ask = || {
        let had_input = !wait_for_input(0)?.is_empty();
        write_prompt(&question)?;
        let events = wait_for_input(UNATTENDED_SECONDS)?;
        let input = if events.is_empty() { String::new() } else { read_line()? };
        if !input.is_empty() {
            return Ok(if is_yes(&input) { Answer::Yes } else { Answer::No });
        }
        if events == PollFlags::IN && !had_input {
            write_prompt("\n")?;
            return Ok(Answer::No);
        }
        write_prompt("\nno answer; continuing\n")?;
        Ok(Answer::Unattended)
    };
    ask().map_err(prompt_failure)
}

/// Returns no event after a timeout. A line or Ctrl-D gives only `IN`, and a closed terminal also `HUP`.
fn wait_for_input(seconds: i64) -> io::Result<PollFlags> {
    let stdin = io::stdin();
    let timeout = Timespec { tv_sec: seconds, tv_nsec: 0 };
    let mut descriptors = [PollFd::new(&stdin, PollFlags::IN)];
    rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&timeout)))?;
    Ok(descriptors[0].revents())
}

fn write_prompt(text: &str) -> io::Result<()> {
    let mut stderr = io::stderr().lock();
    stderr.write_all(text.as_bytes())?;
    stderr.flush()
}

/// Returns an empty string at the end of the input.
fn read_line() -> io::Result<String> {
    let mut input = String::new();
    io::stdin().lock().read_line(&mut input)?;
    Ok(input)
}

fn is_yes(input: &str) -> bool {
    matches!(input.trim(), "y" | "Y" | "yes")
}

fn prompt_failure(error: io::Error) -> Failure {
    Failure::new(Exit::Failed, format!("cannot prompt for confirmation: {error}"))
}

/// Prompts for confirmation. Without a terminal, fails with `usage_error` and a hint to add `--yes`.
pub(super) fn confirm(usage_error: &str, question: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(usage_error).with_hint("if that is intended, add --yes"));
    }
    ask_yes_no(question)
}
