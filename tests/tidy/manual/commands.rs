//! Checks the manual's commands and options against the programs' `--help`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use lvsmesh_tests::process::binary_path;

use super::markdown::{anchors, code_spans, fenced_blocks, section};
use super::{markdown_pages, read_page, relative_path};

/// Options by command. For example, `lvsctl node remove NAME` has `-y, --yes`.
type Commands = BTreeMap<String, BTreeSet<String>>;

/// Runs a workspace program with informational arguments, asserts that it succeeds, and returns its stdout.
pub(super) fn program_output(name: &str, arguments: &[&str]) -> Vec<u8> {
    let output = Command::new(binary_path(name))
        .args(arguments)
        .env("COLUMNS", "200")
        .output()
        .unwrap_or_else(|error| panic!("{name}: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} {arguments:?}: {stderr}");
    output.stdout
}

/// Returns the first column of the entries under `heading` in a help text.
fn help_entries(help: &str, heading: &str) -> Vec<String> {
    let Some((_, section)) = help.split_once(&format!("\n{heading}:\n")) else { return vec![] };
    // A description is either indented further or follows two spaces.
    let indentation = |line: &str| line.len() - line.trim_start().len();
    section
        .lines()
        .take_while(|line| line.is_empty() || line.starts_with(' '))
        .filter(|line| !line.is_empty() && indentation(line) <= 6)
        .map(|line| line.trim().split("  ").next().unwrap_or_default().replace(['<', '>'], ""))
        .collect()
}

/// Collects the options of the command at `command_path` and of all its subcommands from `--help`.
fn collect_commands(command_path: &[&str], found: &mut Commands) {
    let mut arguments = command_path[1..].to_vec();
    arguments.push("--help");
    let help =
        String::from_utf8(program_output(command_path[0], &arguments)).expect("help is text");
    let options = ["Options", "Global options"];
    let options = options.into_iter().flat_map(|heading| help_entries(&help, heading));
    let options: BTreeSet<String> = options
        .filter(|option| !["-h, --help", "-V, --version"].contains(&option.as_str()))
        .collect();
    assert!(options.iter().all(|option| option.starts_with('-')), "{command_path:?}: {options:?}");
    // `Commands`, or groups such as `Everyday commands`.
    let headings = help.lines().filter_map(|line| line.strip_suffix(':'));
    let headings = headings.filter(|heading| heading.to_lowercase().ends_with("commands"));
    let commands: Vec<String> = headings.flat_map(|heading| help_entries(&help, heading)).collect();
    let name: Vec<String> = command_path
        .iter()
        .map(ToString::to_string)
        .chain(help_entries(&help, "Arguments"))
        .collect();
    if commands.is_empty() || (command_path.len() == 1 && !options.is_empty()) {
        found.insert(name.join(" "), options);
    }
    for command in commands.iter().filter(|command| *command != "help") {
        collect_commands(&[command_path, &[command.as_str()]].concat(), found);
    }
}

fn program_commands(name: &str) -> Commands {
    let mut found = Commands::new();
    collect_commands(&[name], &mut found);
    found
}

/// Asserts that every option in a command's `--help` is in that command's section, in a set of options that the section
/// links to, or among the global options.
fn assert_options_are_documented(name: &str) {
    let page = read_page(&format!("docs/reference/{name}.md"));
    let global = section(&page, "## Options").expect("the program has options");
    for (command, options) in program_commands(name).iter().filter(|(command, _)| *command != name)
    {
        let words: Vec<&str> = command.split(' ').take_while(is_command_word).collect();
        let command_section = section(&page, &format!("### {}", words.join(" ")));
        let command_section =
            command_section.unwrap_or_else(|| panic!("`{command}` has no section"));
        // `Shared options` is not a set: a command names those that it accepts.
        let sets =
            page.lines().filter(|line| line.starts_with("## ") && *line != "## Shared options");
        let sets: String = sets
            .filter(|heading| {
                anchors(heading)
                    .iter()
                    .any(|anchor| command_section.contains(&format!("(#{anchor})")))
            })
            .filter_map(|heading| section(&page, heading))
            .collect();
        for option in options {
            let long = option.split(' ').find(|word| word.starts_with("--")).unwrap_or(option);
            let listed = global.contains(option)
                || sets.contains(option)
                || command_section.contains(option)
                || command_section.contains(&format!("`{long}`"));
            assert!(listed, "`{command}` lacks {option}");
        }
    }
}

/// Whether `word` is part of a command's name. Uppercase words are argument placeholders.
fn is_command_word(word: &&str) -> bool {
    word.chars().all(|c| c.is_lowercase() || c == '-')
}

#[test]
fn every_command_of_lvsctl_is_in_the_reference() {
    assert_options_are_documented("lvsctl");
}

#[test]
fn every_command_of_lvs_agent_is_in_the_reference() {
    assert_options_are_documented("lvs-agent");
}

/// Checks both code spans and fenced blocks, for commands such as `lvsctl vip take web`.
#[test]
fn commands_in_the_docs_exist() {
    let programs = ["lvsctl", "lvs-agent"].map(|name| (name, program_commands(name)));
    let mut checked = 0;
    for (page, text) in markdown_pages() {
        let lines = fenced_blocks(&text, None).join("\n").replace("\\\n", " ");
        let lines =
            lines.lines().map(|line| line.split(" #").next().unwrap_or_default().to_owned());
        for code in code_spans(&text).into_iter().chain(lines) {
            for command in code.split(['|', ';', '&']).map(str::trim) {
                let words: Vec<&str> = command.split_whitespace().collect();
                let Some((name, commands)) =
                    programs.iter().find(|(name, _)| words.first() == Some(name))
                else {
                    continue;
                };
                // `lvsctl ipvs` alone matches all its subcommands.
                let known = commands.iter().filter(|(known, _)| {
                    known
                        .split(' ')
                        .filter(is_command_word)
                        .zip(&words)
                        .all(|(own, word)| own == *word)
                });
                let options: BTreeSet<&str> = known
                    .clone()
                    .flat_map(|(_, options)| options)
                    .flat_map(|option| option.split([' ', ',']))
                    .collect();
                assert!(
                    known.count() > 0,
                    "{}: {name} has no such command: {command}",
                    relative_path(&page)
                );
                for option in words.iter().filter(|word| word.starts_with("--")) {
                    let option = option.split('=').next().unwrap_or_default();
                    let common = ["--help", "--version"].contains(&option);
                    assert!(
                        common || options.contains(option),
                        "{}: no {option}: {command}",
                        relative_path(&page)
                    );
                }
                checked += 1;
            }
        }
    }
    assert!(checked > 50, "only {checked} commands were found");
}
