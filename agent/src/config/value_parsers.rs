//! Values that several sections have.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_core::model::NodeName;
use lvsmesh_core::model::text::{duration, parse_duration};

use super::toml_reader::text;

pub(super) fn list(value: toml::Value) -> Result<Vec<String>, String> {
    let toml::Value::Array(values) = value else {
        return Err(format!("expected a list of strings, found {}", value.type_str()));
    };
    if values.is_empty() {
        return Err("the list is empty: expected at least one item".to_owned());
    }
    values.into_iter().map(text).collect()
}

pub(super) fn name(value: toml::Value) -> Result<NodeName, String> {
    let name = text(value)?;
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !(1..=63).contains(&name.len()) {
        return Err(format!("`{name}` has {} characters; 1 to 63 are allowed", name.len()));
    }
    match name.bytes().all(allowed) {
        true => Ok(name),
        false => Err(format!("`{name}` has characters other than [a-z0-9-]")),
    }
}

/// A program with its first arguments.
pub(super) fn command(value: toml::Value) -> Result<Vec<String>, String> {
    let words = list(value)?;
    match words.first() {
        Some(program) if !Path::new(program).is_absolute() => Err(format!(
            "invalid program `{program}`: expected an absolute path, with each argument as a separate string"
        )),
        Some(_) | None => Ok(words),
    }
}

pub(super) fn absolute(value: toml::Value) -> Result<PathBuf, String> {
    let path = PathBuf::from(text(value)?);
    match path.is_absolute() {
        true => Ok(path),
        false => Err(format!("`{}` is not an absolute path", path.display())),
    }
}

pub(super) fn word(value: toml::Value, known: &[&str]) -> Result<String, String> {
    let word = text(value)?;
    match known.contains(&word.as_str()) {
        true => Ok(word),
        false => Err(format!("`{word}` is not one of {}", known.join(", "))),
    }
}

/// A duration from `least` to one hour.
pub(super) fn duration_from(
    least: Duration,
) -> impl FnOnce(toml::Value) -> Result<Duration, String> {
    move |value| {
        let text = text(value)?;
        let parsed =
            parse_duration(&text).filter(|it| (least..=Duration::from_secs(3600)).contains(it));
        parsed.ok_or_else(|| {
            format!("invalid duration `{text}`: expected {} to 1h, such as 2s", duration(least))
        })
    }
}
