//! Value parsers shared by several sections.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::model::NodeName;
use lvsmesh_core::model::text::{duration, parse_duration};

use super::toml_reader::parse_string;

pub(super) fn parse_string_list(value: toml::Value) -> Result<Vec<String>, String> {
    let toml::Value::Array(values) = value else {
        return Err(format!("expected a list of strings, found {}", value.type_str()));
    };
    if values.is_empty() {
        return Err("the list is empty: expected at least one item".to_owned());
    }
    values.into_iter().map(parse_string).collect()
}

pub(super) fn parse_name(value: toml::Value) -> Result<NodeName, String> {
    let name = parse_string(value)?;
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !(1..=63).contains(&name.len()) {
        return Err(format!("`{name}` has {} characters; 1 to 63 are allowed", name.len()));
    }
    match name.bytes().all(is_allowed) {
        true => Ok(name),
        false => Err(format!("`{name}` has characters other than [a-z0-9-]")),
    }
}

/// Parses a program, which must be an absolute path, and its leading arguments.
pub(super) fn parse_command(value: toml::Value) -> Result<Vec<String>, String> {
    let words = parse_string_list(value)?;
    match words.first() {
        Some(program) if !Path::new(program).is_absolute() => Err(format!(
            "invalid program `{program}`: expected an absolute path, with each argument as a separate string"
        )),
        Some(_) | None => Ok(words),
    }
}

pub(super) fn parse_absolute_path(value: toml::Value) -> Result<PathBuf, String> {
    let path = PathBuf::from(parse_string(value)?);
    match path.is_absolute() {
        true => Ok(path),
        false => Err(format!("`{}` is not an absolute path", path.display())),
    }
}

pub(super) fn parse_keyword(value: toml::Value, allowed: &[&str]) -> Result<String, String> {
    let keyword = parse_string(value)?;
    match allowed.contains(&keyword.as_str()) {
        true => Ok(keyword),
        false => Err(format!("`{keyword}` is not one of {}", allowed.join(", "))),
    }
}

/// Returns a parser for a duration from `min` to one hour.
pub(super) fn duration_at_least(
    min: Duration,
) -> impl FnOnce(toml::Value) -> Result<Duration, String> {
    move |value| {
        let text = parse_string(value)?;
        let parsed =
            parse_duration(&text).filter(|it| (min..=Duration::from_secs(3600)).contains(it));
        parsed.ok_or_else(|| {
            format!("invalid duration `{text}`: expected {} to 1h, such as 2s", duration(min))
        })
    }
}
