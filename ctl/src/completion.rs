//! What the Tab key offers: commands, options, and the names that the fleet has now.
//!
//! A shell runs `lvsctl __complete WORD...` with the words up to the cursor. Each line of the answer is a word that can stand there and, behind a tab, what it is.
//! Exit code 1: a file's name can stand there, which the shell knows better. Nothing goes to standard error, whatever happens.

mod command_line;
mod object_names;

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Arg, Command, ValueHint};
use clap_complete::engine::{ArgValueCandidates, ArgValueCompleter, CompletionCandidate, complete};

use crate::completion_argument_kinds::Names;
use crate::output::write;
use command_line::Line;

/// The first argument of a shell that asks.
const ASKED: &str = "__complete";

/// What an argument offers that is a file's name.
const FILE: &str = "\0file";

/// Characters of what is said of a word: a list has one line for each.
const WIDEST: usize = 100;

/// Answers a shell; `None`: a person has run the program.
pub(crate) fn answer(command: impl FnOnce() -> Command) -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != ASKED {
        return None;
    }
    Some(match offers(command(), arguments.collect()) {
        Some(lines) => {
            // A shell that has left needs no answer.
            drop(write(&lines));
            ExitCode::SUCCESS
        }
        None => ExitCode::FAILURE,
    })
}

/// What can stand in the place of the last word; `None`: a file's name.
fn offers(command: Command, words: Vec<OsString>) -> Option<String> {
    let Some(last) = words.len().checked_sub(1) else { return Some(String::new()) };
    let asks_for_option = words[last].as_encoded_bytes().starts_with(b"-");
    let line = Arc::new(Line::read(&words[..last]));
    let offered = complete(&mut with_values(command, &line), words, last, None).unwrap_or_default();
    let is_file =
        |it: &CompletionCandidate| it.get_value().as_encoded_bytes().ends_with(FILE.as_bytes());
    if offered.iter().any(is_file) {
        return None;
    }
    let is_option = |it: &CompletionCandidate| it.get_value().as_encoded_bytes().starts_with(b"-");
    // Whoever wants one of the many options types a dash.
    let wanted = offered.iter().filter(|it| asks_for_option || !is_option(it));
    let lines = wanted.map(|it| {
        let help = it.get_help().map(ToString::to_string).unwrap_or_default();
        let help: String = help.lines().next().unwrap_or_default().chars().take(WIDEST).collect();
        format!("{}\t{help}\n", it.get_value().to_string_lossy())
    });
    Some(lines.collect())
}

/// Has arguments offer the names that they say, or that they take a file's.
fn with_values(command: Command, line: &Arc<Line>) -> Command {
    let say = |arg: Arg| match (arg.get::<Names>().copied(), arg.get_value_hint()) {
        (Some(names), _) => {
            let line = Arc::clone(line);
            arg.add(ArgValueCandidates::new(move || object_names::there(names, &line)))
        }
        (None, ValueHint::AnyPath) => {
            arg.add(ArgValueCompleter::new(|_: &OsStr| vec![FILE.into()]))
        }
        (None, _) => arg,
    };
    command.mut_args(say).mut_subcommands(|command| with_values(command, line))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Args;

    fn offered(line: &str) -> Option<Vec<String>> {
        let words = line.split(' ').map(OsString::from).collect();
        let lines = offers(Args::command(), words)?;
        let word = |line: &str| line.split('\t').next().unwrap_or_default().to_owned();
        Some(lines.lines().map(word).collect())
    }

    #[test]
    fn commands_options_and_files_are_offered_where_they_can_stand() {
        let commands = offered("lvsctl ").unwrap();
        assert!(commands.contains(&"drain".to_owned()), "{commands:?}");
        assert!(commands.iter().all(|word| !word.starts_with('-')), "{commands:?}");
        assert_eq!(offered("lvsctl und").unwrap(), ["undrain"]);
        assert_eq!(offered("lvsctl drain --for").unwrap(), ["--for-reboot"]);
        assert_eq!(offered("lvsctl status -o w").unwrap(), ["wide"]);
        assert_eq!(offered("lvsctl operator create ann --role=ed").unwrap(), ["--role=editor"]);
        assert_eq!(offered("lvsctl auth can-i node r").unwrap(), ["remove"]);
        assert_eq!(offered("lvsctl service set web sched").unwrap(), ["scheduler="]);
        for file in ["lvsctl apply -f ", "lvsctl apply --file=l", "lvsctl import keepalived "] {
            assert_eq!(offered(file), None, "{file}");
        }
        assert_eq!(offered("lvsctl apply -m ").unwrap(), [""; 0], "only its author knows");
    }
}
