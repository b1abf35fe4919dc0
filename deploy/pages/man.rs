//! Manual pages and shell completions for the packages.

use std::fs;
use std::io;
use std::path::Path;

use clap::{Command, CommandFactory as _};
use clap_complete::{Shell, generate_to};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use lvsmesh_agent::arguments::Arguments;
use lvsmesh_agent::config;

/// A program's `clap` definition, with additional manual page content.
struct Program {
    command: Command,
    man_section: &'static str,
    /// Entries of the FILES section: path and description.
    files: &'static [(&'static str, &'static str)],
    see_also: &'static str,
}

pub(crate) fn write_man_pages_and_completions(directory: &Path) -> io::Result<()> {
    let agent = Program {
        command: Arguments::command(),
        man_section: "8",
        files: &[
            (
                config::PATH,
                "Configuration of this machine's agent. Each key is explained in the file.",
            ),
            (
                "/var/lib/lvsmesh",
                "The node's identity and the Raft log. Do not copy it to another machine.",
            ),
            ("/run/lvsmesh", "Runtime state that survives an agent restart, but not a reboot."),
        ],
        see_also: "lvsctl(1), systemctl(1), ipvsadm(8)",
    };
    let lvsctl = Program {
        command: lvsmesh_ctl::usage(),
        man_section: "1",
        files: &[(
            "~/.config/lvsmesh/config.yaml",
            "Agent endpoints and the operator's certificate. Not needed as root on a director.",
        )],
        see_also: "lvs-agent(8), ipvsadm(8)",
    };
    for program in [agent, lvsctl] {
        let name = program.command.get_name().to_owned();
        for (shell, ctl_shell, file) in [
            (Shell::Bash, lvsmesh_ctl::Shell::Bash, "lvsctl.bash"),
            (Shell::Zsh, lvsmesh_ctl::Shell::Zsh, "_lvsctl"),
            (Shell::Fish, lvsmesh_ctl::Shell::Fish, "lvsctl.fish"),
        ] {
            let folder = directory.join("completions").join(shell.to_string());
            fs::create_dir_all(&folder)?;
            match name.as_str() {
                // The completion script of `lvsctl` queries the fleet for names.
                "lvsctl" => fs::write(folder.join(file), ctl_shell.script())?,
                _ => drop(generate_to(shell, &mut program.command.clone(), &name, folder)?),
            }
        }
        let folder = directory.join("man");
        fs::create_dir_all(&folder)?;
        let mut command = program.command.clone().disable_help_subcommand(true);
        command.build();
        write_man_pages(&program, &command, &folder)?;
    }
    Ok(())
}

/// Writes the manual pages of a command and its subcommands. Subcommand pages are named like git's:
/// `lvsctl-ipvs-list(1)`.
fn write_man_pages(program: &Program, command: &Command, folder: &Path) -> io::Result<()> {
    for command in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        write_man_pages(program, command, folder)?;
    }
    let page = Man::new(command.clone()).section(program.man_section).manual("lvsmesh");
    let mut text = Vec::new();
    page.render(&mut text)?;
    if command.get_name() == program.command.get_name() {
        let mut extra_sections = Roff::new();
        extra_sections.control("SH", ["FILES"]);
        for (file, about) in program.files {
            extra_sections.control("TP", []).text([bold(*file)]).text([roman(*about)]);
        }
        extra_sections.control("SH", ["SEE ALSO"]).text([roman(program.see_also)]);
        extra_sections.to_writer(&mut text)?;
    }
    fs::write(folder.join(page.get_filename()), text)
}
