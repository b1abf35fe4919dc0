//! Value parsers shared by several sections.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::model::NodeName;
use lvsmesh_core::model::text::{is_name, parse_duration};

use super::errors::{CommandError, DurationError, NameError, ValueError};
use super::toml_reader::parse_string;

pub(super) fn parse_string_list(value: toml::Value) -> Result<Vec<String>, ValueError> {
    let toml::Value::Array(values) = value else {
        return Err(ValueError::wrong_type("a list of strings", &value));
    };
    if values.is_empty() {
        return Err(ValueError::EmptyList);
    }
    values.into_iter().map(parse_string).collect()
}

pub(super) fn parse_name(value: toml::Value) -> Result<NodeName, ValueError> {
    let name = parse_string(value)?;
    if !(1..=63).contains(&name.len()) {
        return Err(NameError::Length { name }.into());
    }
    match is_name(&name) {
        true => Ok(name),
        false => Err(NameError::Characters { name }.into()),
    }
}

/// Parses a program, which must be an absolute path, and its leading arguments.
pub(super) fn parse_command(value: toml::Value) -> Result<Vec<String>, ValueError> {
    let words = parse_string_list(value)?;
    match words.first() {
        Some(program) if !Path::new(program).is_absolute() => {
            Err(CommandError::NotAbsolute { program: program.clone() }.into())
        }
        Some(_) | None => Ok(words),
    }
}

pub(super) fn parse_absolute_path(value: toml::Value) -> Result<PathBuf, ValueError> {
    let path = PathBuf::from(parse_string(value)?);
    match path.is_absolute() {
        true => Ok(path),
        false => Err(ValueError::RelativePath { path }),
    }
}

pub(super) fn parse_keyword(
    value: toml::Value,
    allowed: &[&'static str],
) -> Result<String, ValueError> {
    let keyword = parse_string(value)?;
    match allowed.contains(&keyword.as_str()) {
        true => Ok(keyword),
        false => Err(ValueError::NotOneOf { text: keyword, allowed: allowed.to_vec() }),
    }
}

/// Returns a parser for a duration from `min` to one hour.
pub(super) fn duration_parser_with_min(
    min: Duration,
) -> impl FnOnce(toml::Value) -> Result<Duration, ValueError> {
    move |value| {
        let text = parse_string(value)?;
        let parsed =
            parse_duration(&text).filter(|it| (min..=Duration::from_hours(1)).contains(it));
        parsed.ok_or_else(|| DurationError::Invalid { text, min }.into())
    }
}
