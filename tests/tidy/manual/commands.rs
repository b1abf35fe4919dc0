//! Commands and options, as the programs' help has them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use lvsmesh_tests::process::program;

use super::markdown::{blocks, section, spans};
use super::{REFERENCE, names, pages, read, rows, same, shown};

/// Options by command: `lvsctl node remove NAME` has `-y, --yes`.
type Commands = BTreeMap<String, BTreeSet<String>>;

/// What a program prints for arguments that only ask for information.
pub(super) fn output(name: &str, arguments: &[&str]) -> Vec<u8> {
    let output = Command::new(program(name))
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

/// A row in bold is a command, the rows after it are its options.
fn page_commands(heading: &str, program: &str) -> Commands {
    let mut found = Commands::new();
    let mut command = None;
    for row in rows(&read(REFERENCE), heading) {
        let Some(name) = row.first().and_then(|cell| spans(cell).first().cloned()) else {
            continue;
        };
        if row[0].starts_with("**") {
            assert!(!found.contains_key(&name), "{name} is listed twice");
            found.insert(name.clone(), BTreeSet::new());
            command = Some(name);
        } else if let Some(options) = command.as_ref().and_then(|name| found.get_mut(name)) {
            options.insert(name);
        }
    }
    found.retain(|name, _| name.split(' ').next() == Some(program));
    found
}

fn compare(page: &Commands, program: &Commands) {
    let keys = |commands: &Commands| commands.keys().cloned().collect();
    same("commands", &keys(page), &keys(program));
    for (name, options) in program {
        same(name, &page[name], options);
    }
}

/// Options that every command of lvsctl takes: the first table below its heading.
fn global() -> BTreeSet<String> {
    let text = read(REFERENCE);
    let lvsctl = section(&text, "## lvsctl").expect("lvsctl has a section");
    let (first, _) = lvsctl.split_once("\n### ").expect("and its commands sections of their own");
    names(&rows(&format!("\n## lvsctl\n{first}"), "## lvsctl"))
        .into_iter()
        .filter(|name| name.starts_with('-'))
        .collect()
}

#[test]
fn every_command_of_lvsctl_is_in_the_reference() {
    let global = global();
    let mut program = program_commands("lvsctl");
    let top = program.remove("lvsctl").expect("the program has options of its own");
    same("options of every command", &global, &top);
    for options in program.values_mut() {
        assert!(global.is_subset(options), "{global:?} {options:?}");
        options.retain(|option| !global.contains(option));
    }
    compare(&page_commands("## lvsctl", "lvsctl"), &program);
}

#[test]
fn every_command_of_lvs_agent_is_in_the_reference() {
    compare(&page_commands("## lvs-agent", "lvs-agent"), &program_commands("lvs-agent"));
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
                // A name in capitals stands for an argument. `lvsctl ipvs` alone means all of its commands.
                let fixed = |word: &&str| word.chars().all(|c| c.is_lowercase() || c == '-');
                let known = commands.iter().filter(|(known, _)| {
                    known.split(' ').filter(fixed).zip(&words).all(|(own, word)| own == *word)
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
