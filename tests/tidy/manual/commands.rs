//! Commands and options, as the programs' help has them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use lvsmesh_tests::process::binary_path;

use super::markdown::{blocks, section, spans};
use super::{pages, read, shown};

/// Options by command: `lvsctl node remove NAME` has `-y, --yes`.
type Commands = BTreeMap<String, BTreeSet<String>>;

/// What a program prints for arguments that only ask for information.
pub(super) fn output(name: &str, arguments: &[&str]) -> Vec<u8> {
    let output = Command::new(binary_path(name))
        .args(arguments)
        .env("COLUMNS", "200")
        .output()
        .unwrap_or_else(|error| panic!("{name}: {error}"));
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} {arguments:?}: {complaint}");
    output.stdout
}

/// The first column under a heading of a help text.
fn listed(help: &str, heading: &str) -> Vec<String> {
    let Some((_, section)) = help.split_once(&format!("\n{heading}:\n")) else { return vec![] };
    // Descriptions are further in, or two spaces behind.
    let indented = |line: &str| line.len() - line.trim_start().len();
    section
        .lines()
        .take_while(|line| line.is_empty() || line.starts_with(' '))
        .filter(|line| !line.is_empty() && indented(line) <= 6)
        .map(|line| line.trim().split("  ").next().unwrap_or_default().replace(['<', '>'], ""))
        .collect()
}

/// Asks a program for its help, and that of each command in it.
fn ask(words: &[&str], found: &mut Commands) {
    let mut arguments = words[1..].to_vec();
    arguments.push("--help");
    let help = String::from_utf8(output(words[0], &arguments)).expect("help is text");
    let options = ["Options", "Global options"];
    let options = options.into_iter().flat_map(|heading| listed(&help, heading));
    let options: BTreeSet<String> = options
        .filter(|option| !["-h, --help", "-V, --version"].contains(&option.as_str()))
        .collect();
    assert!(options.iter().all(|option| option.starts_with('-')), "{words:?}: {options:?}");
    let commands = listed(&help, "Commands");
    let name: Vec<String> =
        words.iter().map(ToString::to_string).chain(listed(&help, "Arguments")).collect();
    if commands.is_empty() || (words.len() == 1 && !options.is_empty()) {
        found.insert(name.join(" "), options);
    }
    for command in commands.iter().filter(|command| *command != "help") {
        ask(&[words, &[command.as_str()]].concat(), found);
    }
}

fn program_commands(name: &str) -> Commands {
    let mut found = Commands::new();
    ask(&[name], &mut found);
    found
}

/// Every option in a command's `--help` is in its section, or is an option of all commands.
fn compare(name: &str) {
    let page = read(&format!("docs/reference/{name}.md"));
    let global = section(&page, "## Options").expect("the program has options");
    for (command, options) in program_commands(name).iter().filter(|(command, _)| *command != name)
    {
        let words: Vec<&str> = command.split(' ').take_while(is_fixed).collect();
        let own = section(&page, &format!("### {}", words.join(" ")));
        let own = own.unwrap_or_else(|| panic!("`{command}` has no section"));
        for option in options {
            let long = option.split(' ').find(|word| word.starts_with("--")).unwrap_or(option);
            let listed = global.contains(option)
                || own.contains(option)
                || own.contains(&format!("`{long}`"));
            assert!(listed, "`{command}` lacks {option}");
        }
    }
}

/// A name in capitals stands for an argument.
fn is_fixed(word: &&str) -> bool {
    word.chars().all(|c| c.is_lowercase() || c == '-')
}

#[test]
fn every_command_of_lvsctl_is_in_the_reference() {
    compare("lvsctl");
}

#[test]
fn every_command_of_lvs_agent_is_in_the_reference() {
    compare("lvs-agent");
}

/// In prose and in blocks: `lvsctl vip take web` is one, and so is `lvsctl status`.
#[test]
fn commands_that_the_pages_name_are_there() {
    let programs = ["lvsctl", "lvs-agent"].map(|name| (name, program_commands(name)));
    let mut checked = 0;
    for (page, text) in pages() {
        let lines = blocks(&text, None).join("\n").replace("\\\n", " ");
        let lines =
            lines.lines().map(|line| line.split(" #").next().unwrap_or_default().to_owned());
        for code in spans(&text).into_iter().chain(lines) {
            for command in code.split(['|', ';', '&']).map(str::trim) {
                let words: Vec<&str> = command.split_whitespace().collect();
                let Some((name, commands)) =
                    programs.iter().find(|(name, _)| words.first() == Some(name))
                else {
                    continue;
                };
                // `lvsctl ipvs` alone means all of its commands.
                let known = commands.iter().filter(|(known, _)| {
                    known.split(' ').filter(is_fixed).zip(&words).all(|(own, word)| own == *word)
                });
                let options: BTreeSet<&str> = known
                    .clone()
                    .flat_map(|(_, options)| options)
                    .flat_map(|option| option.split([' ', ',']))
                    .collect();
                assert!(
                    known.count() > 0,
                    "{}: {name} has no such command: {command}",
                    shown(&page)
                );
                for option in words.iter().filter(|word| word.starts_with("--")) {
                    let option = option.split('=').next().unwrap_or_default();
                    let common = ["--help", "--version"].contains(&option);
                    assert!(
                        common || options.contains(option),
                        "{}: no {option}: {command}",
                        shown(&page)
                    );
                }
                checked += 1;
            }
        }
    }
    assert!(checked > 50, "only {checked} commands were found");
}
