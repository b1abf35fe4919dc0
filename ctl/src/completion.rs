//! Dynamic shell completion of commands, options and the fleet's object names.
//!
//! A shell runs `lvsctl __complete WORD...` with the words up to the cursor. Each output line is a candidate, a tab,
//! and a description. Exit code 1 makes the shell complete a file name instead. Nothing is ever written to standard
//! error.

mod command_line;
mod object_names;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Arg, Command, ValueHint};
use clap_complete::engine::{ArgValueCandidates, ArgValueCompleter, CompletionCandidate, complete};

use crate::completion_argument_kinds::Names;
use crate::output::write_stdout;
use command_line::CommandLine;

/// First argument of a completion request from a shell.
const COMPLETE_COMMAND: &str = "__complete";

/// Placeholder candidate which signals that the argument takes a file name, so the shell completes it.
const FILE_SENTINEL: &str = "\0file";

/// Maximum length of a description in characters, so that each candidate fits on one line.
const MAX_DESCRIPTION_LEN: usize = 100;

/// Handles a completion request. Returns `None` if the program was invoked normally.
pub(crate) fn handle_completion_request(command: impl FnOnce() -> Command) -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != COMPLETE_COMMAND {
        return None;
    }
    Some(match complete_last_word(command(), arguments.collect()) {
        Some(lines) => {
            // Ignore write errors, because the shell may have stopped reading.
            drop(write_stdout(&lines));
            ExitCode::SUCCESS
        }
        None => ExitCode::FAILURE,
    })
}

/// Returns the candidates for the last word, one per line, or `None` if the word is a file name.
fn complete_last_word(command: Command, words: Vec<OsString>) -> Option<String> {
    let Some(last) = words.len().checked_sub(1) else { return Some(String::new()) };
    let wants_options = words[last].as_encoded_bytes().starts_with(b"-");
    let line = Arc::new(CommandLine::parse(&words[..last]));
    let candidates =
        complete(&mut with_completers(command, &line), words, last, None).unwrap_or_default();
    let is_file = |it: &CompletionCandidate| {
        it.get_value().as_encoded_bytes().ends_with(FILE_SENTINEL.as_bytes())
    };
    if candidates.iter().any(is_file) {
        return None;
    }
    let is_option = |it: &CompletionCandidate| it.get_value().as_encoded_bytes().starts_with(b"-");
    // Offer options only after a dash, because there are many.
    let visible = candidates.iter().filter(|it| wants_options || !is_option(it));
    let lines = visible.map(|it| {
        let help = it.get_help().map_or_default(ToString::to_string);
        let help: String =
            help.lines().next().unwrap_or_default().chars().take(MAX_DESCRIPTION_LEN).collect();
        format!("{}\t{help}\n", it.get_value().to_string_lossy())
    });
    Some(lines.collect())
}

/// Attaches a completer to each argument that takes an object name or a path.
fn with_completers(command: Command, line: &Arc<CommandLine>) -> Command {
    let add_completer = |arg: Arg| match (arg.get::<Names>().copied(), arg.get_value_hint()) {
        (Some(names), _) => {
            let line = Arc::clone(line);
            arg.add(ArgValueCandidates::new(move || object_names::candidates(names, &line)))
        }
        (None, ValueHint::AnyPath) => {
            arg.add(ArgValueCompleter::new(|_: &OsStr| vec![FILE_SENTINEL.into()]))
        }
        (None, _) => arg,
    };
    command.mut_args(add_completer).mut_subcommands(|command| with_completers(command, line))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Args;

    fn candidates_for(line: &str) -> Option<Vec<String>> {
        let words = line.split(' ').map(OsString::from).collect();
        let lines = complete_last_word(Args::command(), words)?;
        let word = |line: &str| line.split('\t').next().unwrap_or_default().to_owned();
        Some(lines.lines().map(word).collect())
    }

    #[test]
    fn completion_offers_commands_options_or_files_depending_on_the_word() {
        let commands = candidates_for("lvsctl ").unwrap();
        assert!(commands.contains(&"drain".to_owned()), "{commands:?}");
        assert!(commands.iter().all(|word| !word.starts_with('-')), "{commands:?}");
        assert_eq!(candidates_for("lvsctl und").unwrap(), ["undrain"]);
        assert_eq!(candidates_for("lvsctl drain --for").unwrap(), ["--for-reboot"]);
        assert_eq!(candidates_for("lvsctl status -o w").unwrap(), ["wide"]);
        assert_eq!(
            candidates_for("lvsctl operator create ann --role=ed").unwrap(),
            ["--role=editor"]
        );
        assert_eq!(candidates_for("lvsctl auth can-i node r").unwrap(), ["remove"]);
        assert_eq!(candidates_for("lvsctl service set web sched").unwrap(), ["scheduler="]);
        for file in ["lvsctl apply -f ", "lvsctl apply --file=l", "lvsctl import keepalived "] {
            assert_eq!(candidates_for(file), None, "{file}");
        }
        assert_eq!(candidates_for("lvsctl apply -m ").unwrap(), [""; 0], "only its author knows");
    }
}
