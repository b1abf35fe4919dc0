//! `checks`: programs that may say whether a real server is well.

use std::collections::BTreeMap;

use super::script::{self, Script};
use super::toml_reader::{Section, text};
use super::value_parsers::{command, name};

/// Whom programs run as unless the file says another.
const USER: &str = "nobody";

/// What checks of kind `command` may run on this machine. A document names one of these, and cannot bring its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checks {
    /// Whom they run as, if the agent is root.
    pub user: String,
    /// By name: a program and its first arguments.
    pub commands: BTreeMap<String, Vec<String>>,
    /// By name: those that the script runner starts.
    pub scripts: BTreeMap<String, Script>,
}

impl Default for Checks {
    fn default() -> Self {
        Self { user: USER.to_owned(), commands: BTreeMap::new(), scripts: BTreeMap::new() }
    }
}

pub(super) fn read(mut section: Section<'_>) -> Checks {
    let programs = programs(&mut section);
    let scripts = script::each(&mut section, "script", |one| script::read(one, script::OF_CHECK));
    for name in scripts.keys().filter(|name| programs.commands.contains_key(*name)) {
        section.fault(
            &format!("script.{name}"),
            "this name is also used in `checks.commands`".to_owned(),
        );
    }
    section.finish();
    Checks { scripts, ..programs }
}

/// `user` and `commands`.
pub(super) fn programs(section: &mut Section<'_>) -> Checks {
    let user = section.or("user", USER, text).unwrap_or_default();
    let commands = section.optional("commands", commands).unwrap_or_default();
    Checks { user, commands, scripts: BTreeMap::new() }
}

fn commands(value: toml::Value) -> Result<BTreeMap<String, Vec<String>>, String> {
    let toml::Value::Table(table) = value else {
        return Err(format!("expected a table of names and commands, found {}", value.type_str()));
    };
    let read = |(key, value): (String, toml::Value)| {
        let program = command(value).map_err(|fault| format!("{key}: {fault}"))?;
        Ok((name(key.into())?, program))
    };
    table.into_iter().map(read).collect()
}
