//! `checks.script`, `track.script` and `notify.script`: programs that the script runner starts, outside the agent's sandbox.

use std::collections::BTreeMap;
use std::path::Path;

use super::toml_reader::{Section, text};
use super::value_parsers::{list, name};

/// Programs that read the argument after `-c` as shell text.
const SHELLS: [&str; 8] = ["sh", "bash", "dash", "ash", "ksh", "zsh", "su", "runuser"];

/// The placeholders of a health check.
pub(super) const OF_CHECK: &[&str] = &["{address}", "{port}"];

/// The placeholders of a notify script.
pub(super) const OF_NOTIFY: &[&str] = &["{instance}", "{state}", "{priority}"];

/// One script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The program, by its path or by its name in `PATH`, and its arguments with placeholders.
    pub command: Vec<String>,
    /// It runs as the first of these that exists.
    pub users: Vec<String>,
    /// In place of that user's group.
    pub group: Option<String>,
}

impl Script {
    /// The file that is run by a shell, as in `bash /etc/check.sh`.
    #[must_use]
    pub fn interpreted(&self) -> Option<&Path> {
        let [program, file, ..] = self.command.as_slice() else { return None };
        Some(Path::new(file)).filter(|file| is_shell(program) && file.is_absolute())
    }
}

fn is_shell(word: &str) -> bool {
    SHELLS.contains(&word.rsplit('/').next().unwrap_or_default())
}

/// Reads each `[SECTION.key.NAME]`.
pub(super) fn each<T>(
    section: &mut Section<'_>,
    key: &'static str,
    mut read: impl FnMut(&mut Section<'_>) -> Option<T>,
) -> BTreeMap<String, T> {
    let mut all = section.section(key);
    let mut found = BTreeMap::new();
    for key in all.keys() {
        if let Err(fault) = name(key.as_str().into()) {
            all.fault(&key, fault);
        }
        let mut one = all.named(&key);
        found.extend(read(&mut one).map(|it| (key, it)));
        one.finish();
    }
    found
}

/// The keys that every script has. `known`: the placeholders that it may use.
pub(super) fn read(section: &mut Section<'_>, known: &[&str]) -> Option<Script> {
    let command = section.required("command", |value| command(list(value)?, known));
    let users = section.or("user", "nobody", |value| {
        if value.is_array() { list(value) } else { Ok(vec![text(value)?]) }
    });
    let group = section.optional("group", text);
    Some(Script { command: command?, users: users?, group })
}

fn command(words: Vec<String>, known: &[&str]) -> Result<Vec<String>, String> {
    let program = words.first().map_or("", String::as_str);
    if program.is_empty() || (program.contains('/') && !program.starts_with('/')) {
        return Err(format!(
            "invalid program `{program}`: expected an absolute path, or a name in PATH"
        ));
    }
    let is_c =
        |word: &&String| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
    let after_shell = words.iter().skip_while(|word| !is_shell(word));
    let shell_text = after_shell.skip_while(|word| !is_c(word)).find(|word| !word.starts_with('-'));
    for placeholder in OF_CHECK.iter().chain(OF_NOTIFY) {
        if !known.contains(placeholder) && words.iter().any(|word| word.contains(placeholder)) {
            return Err(format!(
                "the placeholder {placeholder} is not available in this kind of script"
            ));
        }
        if program.contains(placeholder) {
            return Err(format!("{placeholder} cannot be part of the program's path"));
        }
        if shell_text.is_some_and(|text| text.contains(placeholder)) {
            return Err(format!(
                "{placeholder} cannot be used inside a shell command string; pass it as an argument: [\"sh\", \"-c\", \"check $1\", \"sh\", \"{placeholder}\"]"
            ));
        }
    }
    Ok(words)
}
