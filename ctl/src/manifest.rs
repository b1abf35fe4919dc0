//! Reads and validates a document file without contacting an agent.

use std::path::Path;

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document::{Draft, Value};

use crate::error::Failure;

/// What a file says about the revision that it was copied from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileOrigin {
    /// The number in the comment `# revision N`, which `lvsctl get` writes above the document.
    pub(crate) revision: Option<u64>,
}

impl FileOrigin {
    pub(crate) fn of(text: &str) -> Self {
        let lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && *it != "---");
        let revision = lines.map_while(|it| it.strip_prefix('#')).find_map(|comment| {
            comment.trim().to_lowercase().strip_prefix("revision ")?.parse().ok()
        });
        Self { revision }
    }
}

/// Reads the document in `path`, or on standard input if that is `-`.
pub(crate) fn read(path: &Path) -> Result<Draft, Failure> {
    read_with_origin(path).map(|(draft, _)| draft)
}

pub(crate) fn read_with_origin(path: &Path) -> Result<(Draft, FileOrigin), Failure> {
    let (name, text) = read_text(path)?;
    let parsed = text::yaml(&text);
    if !matches!(parsed, Ok(Value::Map(_)))
        && let Some((description, command)) = detect_foreign_format(&text)
    {
        let message = format!("{name} is not an lvsmesh document, but {description}");
        let hint = format!("convert it with `lvsctl import {command} FILE`");
        return Err(Failure::failed(message).with_hint(hint));
    }
    let tree = parsed.map_err(|fault| Failure::failed(fault.format_for_file(&name)))?;
    if tree == Value::Null {
        return Err(Failure::failed(format!("{name} contains no document")));
    }
    let draft = Draft::read(&tree).map_err(|faults| Failure::from_faults(&name, &faults))?;
    Ok((draft, FileOrigin::of(text.as_str())))
}

/// Reads `path`, or standard input for `-`. Returns the input's name for messages, and its text.
pub(crate) fn read_text(path: &Path) -> Result<(String, Text), Failure> {
    let (name, text) = if path == Path::new("-") {
        ("standard input".to_owned(), text::standard_input())
    } else {
        (path.display().to_string(), text::file(path))
    };
    match text {
        Ok(text) => Ok((name, text)),
        Err(error) => Err(Failure::failed(format!("cannot read {name}: {error}"))),
    }
}

/// Detects a keepalived or ipvsadm file. Returns its description and the matching `lvsctl import` subcommand.
fn detect_foreign_format(text: &Text) -> Option<(&'static str, &'static str)> {
    text.as_str().lines().find_map(|line| match line.split_ascii_whitespace().next()? {
        "global_defs"
        | "vrrp_instance"
        | "vrrp_sync_group"
        | "virtual_server"
        | "virtual_server_group" => Some(("a keepalived configuration", "keepalived")),
        "-A" | "--add-service" => Some(("a list of ipvsadm rules", "ipvsadm")),
        _ => None,
    })
}

#[cfg(test)]
mod tests;
