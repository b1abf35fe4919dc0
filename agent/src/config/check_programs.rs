//! `[checks]`: the programs and source addresses that health checks may use.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::errors::{KeyError, ValueError};
use super::parse_addresses;
use super::script::{self, Script};
use super::toml_reader::{Section, parse_string};
use super::value_parsers::{parse_command, parse_name};

const DEFAULT_USER: &str = "nobody";

/// The programs that `command` health checks may run on this machine. A document can only refer to them by name, and
/// cannot define its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checks {
    /// The user that the commands run as, if the agent is root.
    pub user: String,
    /// Programs with their leading arguments, by name.
    pub commands: BTreeMap<String, Vec<String>>,
    /// Scripts that the script runner starts, by name.
    pub scripts: BTreeMap<String, Script>,
    /// Addresses from which a check's `source` selects, before the node's `addresses`.
    pub source_addresses: Vec<IpAddr>,
}

impl Default for Checks {
    fn default() -> Self {
        Self {
            user: DEFAULT_USER.to_owned(),
            commands: BTreeMap::new(),
            scripts: BTreeMap::new(),
            source_addresses: Vec::new(),
        }
    }
}

pub(super) fn read_section(mut section: Section<'_>) -> Checks {
    let programs = read_programs(&mut section);
    let scripts = script::read_named_subtables(&mut section, "script", |entry| {
        script::read_script(entry, script::CHECK_PLACEHOLDERS)
    });
    for name in scripts.keys().filter(|name| programs.commands.contains_key(*name)) {
        section.add_fault(&format!("script.{name}"), KeyError::DuplicateCheckName);
    }
    let source_addresses =
        section.read_optional("source_addresses", parse_addresses).unwrap_or_default();
    section.reject_unknown_keys();
    Checks { scripts, source_addresses, ..programs }
}

/// Reads the keys `user` and `commands`.
pub(super) fn read_programs(section: &mut Section<'_>) -> Checks {
    let user = section.read_or_default("user", DEFAULT_USER, parse_string).unwrap_or_default();
    let commands = section.read_optional("commands", parse_commands).unwrap_or_default();
    Checks { user, commands, ..Checks::default() }
}

fn parse_commands(value: toml::Value) -> Result<BTreeMap<String, Vec<String>>, ValueError> {
    let toml::Value::Table(table) = value else {
        return Err(ValueError::wrong_type("a table of names and commands", &value));
    };
    let parse_entry = |(key, value): (String, toml::Value)| {
        let program = parse_command(value)
            .map_err(|cause| ValueError::InEntry { key: key.clone(), cause: Box::new(cause) })?;
        Ok((parse_name(key.into())?, program))
    };
    table.into_iter().map(parse_entry).collect()
}
