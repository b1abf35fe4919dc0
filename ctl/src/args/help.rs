//! The layout of `lvsctl --help`: commands grouped by task, and a footer for the person on call.

use clap::Command;

/// The headings and their commands, in the order shown. Each heading ends in `commands`.
#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 7] = [
    ("Everyday commands", &["status", "events", "explain", "doctor", "drain", "undrain", "failover"]),
    ("Configuration commands", &[
        "get", "edit", "lint", "plan", "diff", "apply", "confirm", "rollback", "vip", "service", "pool", "realserver",
        "fleet",
    ]),
    ("Diagnostic commands", &["top", "open", "probe", "ipvs", "history", "trace", "debug"]),
    ("Maintenance commands", &["node", "simulate", "override", "upgrade", "snapshot"]),
    ("Migration commands", &["import", "export"]),
    ("Access commands", &["token", "operator", "login", "context", "auth", "ca"]),
    ("Other commands", &["snmp", "completion", "version"]),
];

pub(super) const FOOTER: &str = "\
Exit codes:
  0  done, or nothing to do
  1  failed
  2  wrong usage, or no agent is set up
  3  status: DEGRADED, UNKNOWN or DOWN
     doctor, probe, node can-stop, import, export: a problem was found
     plan, diff, --dry-run: there are changes
  4  not found
  5  conflict: the revision has changed
  6  no quorum: changes are refused, but clients may still be served
  8  timed out
  9  denied

To find the cause of a fault, as root on any director:
  lvsctl status           whether clients are served, and what is wrong
  lvsctl explain NAME     why a VIP is where it is, or a server gets no traffic
  lvsctl events           what happened, and when
  lvsctl history          who changed what
  lvsctl doctor --all     problems on each machine, with remedies
  lvsctl doctor --local   the same for this machine, if its agent does not run

`lvsctl COMMAND --help` shows the options of a command.";

/// Makes the help of `program` list its subcommands under the headings of [`GROUPS`].
///
/// clap has only one heading for subcommands, so this hides them and renders each group into the template. The result
/// is therefore unsuitable for completion and for the manual.
pub(super) fn with_grouped_commands(program: Command) -> Command {
    let header = *program.get_styles().get_header();
    let mut groups = String::new();
    for (heading, names) in GROUPS {
        let commands = names.iter().filter_map(|name| program.find_subcommand(*name));
        let commands = commands.enumerate().map(|(order, it)| it.clone().display_order(order));
        let list = Command::new("lvsctl")
            .subcommands(commands)
            .disable_help_subcommand(true)
            .max_term_width(super::MAX_HELP_WIDTH)
            .help_template("{subcommands}")
            .render_help();
        groups += &format!("{header}{heading}:{header:#}\n{}\n", list.ansi());
    }
    let start = "{about-with-newline}\n{usage-heading} {usage}\n\n";
    program
        .mut_subcommands(|command| command.hide(true))
        .override_usage("lvsctl [OPTIONS] <COMMAND>")
        .help_template([start, groups.as_str(), "{all-args}{after-help}"].concat())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Args;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let program = Args::command();
        let mut commands: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }

    #[test]
    fn commands_in_the_footer_exist() {
        let examples = FOOTER.lines().filter(|line| line.starts_with("  lvsctl "));
        for example in examples.filter_map(|line| line.trim().split("  ").next()) {
            assert!(Args::command().try_get_matches_from(example.split(' ')).is_ok(), "{example}");
        }
    }
}
