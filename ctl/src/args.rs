//! Command-line parsing: the global options and the subcommand.

mod help;

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser};

use crate::command::Command;
use crate::options::Options;

const MAX_HELP_WIDTH: usize = 100;

/// Manages a fleet of Linux Virtual Server machines through any of its agents.
#[derive(Debug, Parser)]
#[command(name = "lvsctl", version = lvsmesh_proto::version::build())]
#[command(after_help = help::FOOTER, max_term_width = MAX_HELP_WIDTH)]
pub(crate) struct Args {
    #[command(flatten, next_help_heading = "Global options")]
    pub(crate) options: Options,

    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Args {
    /// Parses a command line that starts with the program name. Also returns the full subcommand name, such as
    /// `ipvs list`.
    pub(crate) fn parse_with_subcommand_name(
        argv: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<(Self, String), clap::Error> {
        let argv: Vec<OsString> = argv.into_iter().map(Into::into).collect();
        let mut matches = Self::command().try_get_matches_from(&argv).map_err(|error| {
            let shows_help = matches!(
                error.kind(),
                ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
            if !shows_help {
                return add_file_tip(error);
            }
            let grouped = help::with_grouped_commands(Self::command());
            grouped.try_get_matches_from(&argv).err().unwrap_or(error)
        })?;
        let name = subcommand_name(&matches);
        let args = Self::from_arg_matches_mut(&mut matches)
            .map_err(|error| error.format(&mut Self::command()))?;
        Ok((args, name))
    }
}

/// Adds a tip to use `-f` if the unexpected argument is an existing file.
fn add_file_tip(mut error: clap::Error) -> clap::Error {
    let context_value = |kind| error.get(kind).map_or_default(ToString::to_string);
    let (argument, usage) =
        (context_value(ContextKind::InvalidArg), context_value(ContextKind::Usage));
    let is_file = !argument.starts_with('-') && Path::new(&argument).exists();
    if error.kind() == ErrorKind::UnknownArgument && is_file && usage.contains("--file") {
        let tip = format!("pass the file with -f: `-f {argument}`").into();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    error
}

fn subcommand_name(matches: &ArgMatches) -> String {
    let mut words = Vec::new();
    let mut next = matches.subcommand();
    while let Some((word, matches)) = next {
        words.push(word);
        next = matches.subcommand();
    }
    words.join(" ")
}

/// Returns the lvsctl equivalent of a kubectl-style command, such as `node list` for `get nodes`.
pub(crate) fn translate_kubectl_command(
    arguments: impl Iterator<Item = OsString>,
) -> Option<&'static str> {
    let words: Vec<String> = arguments.filter_map(|word| word.into_string().ok()).collect();
    words.array_windows().find_map(|[verb, noun]| match (verb.as_str(), noun.as_str()) {
        ("get", "node" | "nodes") => Some("node list"),
        ("service", "list") => Some("get services"),
        ("realserver", "list") => Some("pool list"),
        ("vip", "list") => Some("vip status"),
        ("node", "drain" | "cordon") => Some("drain NODE"),
        ("node", "undrain" | "uncordon") => Some("undrain NODE"),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::output::Format;

    #[test]
    fn clap_definitions_are_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn global_options_are_accepted_before_or_after_subcommand() {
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
            let (args, name) = Args::parse_with_subcommand_name(line).unwrap();
            assert_eq!(name, "status");
            assert_eq!(args.options.connection.endpoint, ["a", "b:1"]);
            assert!(args.options.connection.insecure);
            assert_eq!(args.options.format(), Format::Json);
        }
    }

    #[test]
    fn nested_subcommand_name_includes_parent() {
        let (_, name) =
            Args::parse_with_subcommand_name(["lvsctl", "ipvs", "-o", "json", "list", "--all"])
                .unwrap();
        assert_eq!(name, "ipvs list");
    }

    #[test]
    fn positional_file_argument_suggests_file_flag() {
        let parse_error = |file: &str| {
            Args::parse_with_subcommand_name(["lvsctl", "apply", file]).unwrap_err().to_string()
        };
        assert!(parse_error("Cargo.toml").contains("tip: pass the file with -f: `-f Cargo.toml`"));
        assert!(!parse_error("nowhere.yaml").contains("tip"));
    }

    #[test]
    fn timeout_must_be_a_positive_duration_with_unit() {
        let parse =
            |text: &str| Args::parse_with_subcommand_name(["lvsctl", "--timeout", text, "version"]);
        assert_eq!(
            parse("500ms").unwrap().0.options.connection.timeout,
            Duration::from_millis(500)
        );
        for invalid in ["5", "0s", "soon"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
