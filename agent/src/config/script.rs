//! `checks.script`, `track.script` and `notify.script`: programs that the script runner starts outside the agent's
//! sandbox.

use std::collections::BTreeMap;

use lvsmesh_common::scripts::is_shell;

use super::errors::{CommandError, ValueError};
use super::toml_reader::{Section, parse_string};
use super::value_parsers::{parse_name, parse_string_list};

pub(super) const CHECK_PLACEHOLDERS: &[&str] = &["{address}", "{port}"];

pub(super) const NOTIFY_PLACEHOLDERS: &[&str] = &["{instance}", "{state}", "{priority}"];

/// A script's command line, and the user and group that it runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The program (an absolute path or a name in `PATH`) and its arguments, which may contain placeholders.
    pub command: Vec<String>,
    /// The script runs as the first of these users that exists.
    pub users: Vec<String>,
    /// Overrides the user's primary group.
    pub group: Option<String>,
}

/// Reads each `[SECTION.key.NAME]` table with `read_entry`, and returns the results by name.
pub(super) fn read_named_subtables<T>(
    section: &mut Section<'_>,
    key: &'static str,
    mut read_entry: impl FnMut(&mut Section<'_>) -> Option<T>,
) -> BTreeMap<String, T> {
    let mut parent = section.section(key);
    let mut entries = BTreeMap::new();
    for key in parent.remaining_keys() {
        if let Err(error) = parse_name(key.as_str().into()) {
            parent.add_fault(&key, error);
        }
        let mut entry = parent.named_section(&key);
        entries.extend(read_entry(&mut entry).map(|it| (key, it)));
        entry.reject_unknown_keys();
    }
    entries
}

/// Reads the keys common to all scripts. The command may use only `allowed_placeholders`.
pub(super) fn read_script(
    section: &mut Section<'_>,
    allowed_placeholders: &[&str],
) -> Option<Script> {
    let command = section.read_required("command", |value| {
        validate_command(parse_string_list(value)?, allowed_placeholders)
            .map_err(ValueError::Command)
    });
    let users = section.read_or_default("user", "nobody", |value| {
        if value.is_array() { parse_string_list(value) } else { Ok(vec![parse_string(value)?]) }
    });
    let group = section.read_optional("group", parse_string);
    Some(Script { command: command?, users: users?, group })
}

fn validate_command(
    words: Vec<String>,
    allowed_placeholders: &[&str],
) -> Result<Vec<String>, CommandError> {
    let program = words.first().map_or("", String::as_str);
    if program.is_empty() || (program.contains('/') && !program.starts_with('/')) {
        return Err(CommandError::NotAbsoluteOrBareName { program: program.to_owned() });
    }
    let is_command_flag =
        |word: &&String| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
    let after_shell = words.iter().skip_while(|word| !is_shell(word));
    let shell_command =
        after_shell.skip_while(|word| !is_command_flag(word)).find(|word| !word.starts_with('-'));
    for placeholder in CHECK_PLACEHOLDERS.iter().chain(NOTIFY_PLACEHOLDERS) {
        if !allowed_placeholders.contains(placeholder)
            && words.iter().any(|word| word.contains(placeholder))
        {
            return Err(CommandError::PlaceholderUnavailable { placeholder });
        }
        if program.contains(placeholder) {
            return Err(CommandError::PlaceholderInProgram { placeholder });
        }
        if shell_command.is_some_and(|text| text.contains(placeholder)) {
            return Err(CommandError::PlaceholderInShellCommand { placeholder });
        }
    }
    Ok(words)
}
