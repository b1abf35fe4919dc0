//! The command line: options that every command takes, and one command.

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser};

use crate::command::Command;
use crate::options::Options;

const EXIT_CODES: &str = "\
Exit codes: 0 done or nothing to do, 1 failed, 2 wrong usage, 3 changes pending, 4 not found,
5 conflict (the revision has changed), 6 no quorum, 8 timed out, 9 denied";

/// Manages a fleet of Linux Virtual Server machines through any of its agents.
#[derive(Debug, Parser)]
#[command(name = "lvsctl", version = lvsmesh_proto::version::build(), after_help = EXIT_CODES, max_term_width = 100)]
pub(crate) struct Args {
    #[command(flatten, next_help_heading = "Global options")]
    pub(crate) options: Options,

    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Args {
    /// Reads the words of a command line, the program's name first. The second part of the answer names the command: `ipvs list`.
    pub(crate) fn read(
        words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> Result<(Self, String), clap::Error> {
        let mut matches = Self::command().try_get_matches_from(words).map_err(advised)?;
        let name = name(&matches);
        let args = Self::from_arg_matches_mut(&mut matches)
            .map_err(|error| error.format(&mut Self::command()))?;
        Ok((args, name))
    }
}

/// Tells whoever names a file alone of `-f`.
fn advised(mut error: clap::Error) -> clap::Error {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (given, usage) = (text(ContextKind::InvalidArg), text(ContextKind::Usage));
    let is_file = !given.starts_with('-') && Path::new(&given).exists();
    if error.kind() == ErrorKind::UnknownArgument && is_file && usage.contains("--file") {
        let tip = format!("pass the file with -f: `-f {given}`").into();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    error
}

fn name(matches: &ArgMatches) -> String {
    let mut words = Vec::new();
    let mut left = matches.subcommand();
    while let Some((word, matches)) = left {
        words.push(word);
        left = matches.subcommand();
    }
    words.join(" ")
}

/// The command for what people type by analogy with kubectl.
pub(crate) fn instead(arguments: impl Iterator<Item = OsString>) -> Option<&'static str> {
    let words: Vec<String> = arguments.filter_map(|word| word.into_string().ok()).collect();
    words.windows(2).find_map(|pair| match (pair[0].as_str(), pair[1].as_str()) {
        ("get", "node" | "nodes") => Some("node list"),
        ("service", "list") => Some("get services"),
        ("pool" | "realserver", "list") => Some("get pools"),
        ("vip", "list") => Some("vip status"),
        ("node", "drain") => Some("drain NODE"),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::output::Format;

    #[test]
    fn the_definitions_are_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn options_may_stand_before_or_after_the_command() {
        let before = [
            "lvsctl",
            "--endpoint",
            "a",
            "--endpoint",
            "b:1",
            "--insecure",
            "-o",
            "json",
            "status",
        ];
        let after = [
            "lvsctl",
            "status",
            "--endpoint",
            "a",
            "--endpoint",
            "b:1",
            "--insecure",
            "-o",
            "json",
        ];
        for line in [before, after] {
            let (args, name) = Args::read(line).unwrap();
            assert_eq!(name, "status");
            assert_eq!(args.options.connection.endpoint, ["a", "b:1"]);
            assert!(args.options.connection.insecure);
            assert_eq!(args.options.chosen(), Some(Format::Json));
        }
    }

    #[test]
    fn a_command_of_several_words_is_named_by_all_of_them() {
        let (_, name) = Args::read(["lvsctl", "ipvs", "-o", "json", "list", "--all"]).unwrap();
        assert_eq!(name, "ipvs list");
    }

    #[test]
    fn a_file_without_its_option_is_noticed() {
        let said = |file: &str| Args::read(["lvsctl", "apply", file]).unwrap_err().to_string();
        assert!(said("Cargo.toml").contains("tip: pass the file with -f: `-f Cargo.toml`"));
        assert!(!said("nowhere.yaml").contains("tip"));
    }

    #[test]
    fn durations_are_checked() {
        let parse = |text: &str| Args::read(["lvsctl", "--timeout", text, "version"]);
        assert_eq!(
            parse("500ms").unwrap().0.options.connection.timeout,
            Duration::from_millis(500)
        );
        for wrong in ["5", "0s", "soon"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
