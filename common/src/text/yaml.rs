//! Parses YAML and JSON into core's `Value` tree. Core itself is format-independent.

use lvsmesh_core::document::Value;
use serde::de::DeserializeOwned;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{DuplicateKeyPolicy, Error};

use super::value_reader::WholeTree;
use super::{NOT_UTF_8, Text};

/// Maximum number of values that aliases (`*name`) may expand to in total. Without a limit, a short text could expand
/// to a huge tree.
pub(super) const MAX_ALIAS_VALUES: usize = 4_000_000;

/// Maximum number of bytes that aliases may expand to in total.
const MAX_ALIAS_BYTES: usize = 128 << 20;

/// A YAML or JSON syntax error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SyntaxError {
    /// The 1-based line and column. Column 0 refers to the whole line.
    pub at: Option<(u64, u64)>,
    pub message: String,
}

impl SyntaxError {
    fn new(at: Option<(u64, u64)>, message: impl Into<String>) -> Self {
        Self { at, message: message.into() }
    }

    /// Formats the error with a file name, as compilers do: `web.yaml:3:7: …`.
    #[must_use]
    pub fn format_for_file(&self, name: &str) -> String {
        let message = &self.message;
        match self.at {
            None => format!("{name}: {message}"),
            Some((line, 0)) => format!("{name}:{line}: {message}"),
            Some((line, column)) => format!("{name}:{line}:{column}: {message}"),
        }
    }
}

/// Parses YAML, which includes JSON. Keeps duplicate keys, so that validation can report them with other errors.
///
/// # Errors
///
/// Fails if the text is not valid YAML or contains more than one document.
pub fn yaml(text: &Text) -> Result<Value, SyntaxError> {
    yaml_with_alias_limit(text, MAX_ALIAS_VALUES)
}

/// Like [`yaml`], with a custom limit on the number of values that aliases expand to.
pub(super) fn yaml_with_alias_limit(
    text: &Text,
    max_alias_values: usize,
) -> Result<Value, SyntaxError> {
    let document = deserialize_yaml(text, max_alias_values)?;
    reject_invalid_utf8(text, document.map_or(Value::Null, |WholeTree(tree)| tree))
}

/// Deserializes the only YAML document in `text`. Returns `None` if there is none.
pub(super) fn deserialize_yaml<T: DeserializeOwned>(
    text: &Text,
    max_alias_values: usize,
) -> Result<Option<T>, SyntaxError> {
    // Lift the parser's default budgets, which would reject valid fleet documents. The text size is already limited.
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            max_aliases: usize::MAX,
            max_anchors: usize::MAX,
            max_merge_keys: usize::MAX,
            max_total_scalar_bytes: text.as_str().len() * 2 + MAX_ALIAS_BYTES,
            max_total_comment_bytes: usize::MAX,
            max_recorded_anchor_events: usize::MAX,
            max_recorded_anchor_bytes: usize::MAX,
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: max_alias_values },
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        // `no` is a string, not a boolean (YAML 1.2).
        strict_booleans: true,
        // Parsers disagree on whether `080` is a number or a string.
        leading_zero_numbers_as_strings: true,
        with_snippet: false,
    };
    let parsed: Vec<T> = serde_saphyr::from_multiple_with_options(text.as_str(), options)
        .map_err(|error| convert_yaml_error(text, &error))?;
    let mut documents = parsed.into_iter();
    let first = documents.next();
    if documents.next().is_some() {
        let message = "a second YAML document begins here (`---`): merge them, or remove one";
        let location = find_second_document_line(text).map(|line| (line, 0));
        return Err(SyntaxError::new(location, message));
    }
    Ok(first)
}

/// Returns the line number of the first `---` that follows content.
fn find_second_document_line(text: &Text) -> Option<u64> {
    let is_separator = |line: &str| line.starts_with("---");
    let has_no_content = |line: &str| {
        let line = line.trim_start();
        line.is_empty() || line.starts_with(['#', '%']) || is_separator(line)
    };
    let mut lines = (1..).zip(text.as_str().lines()).skip_while(|(_, line)| has_no_content(line));
    lines.find(|(_, line)| is_separator(line)).map(|(number, _)| number)
}

/// Parses JSON.
///
/// # Errors
///
/// Fails if the text is not valid JSON.
pub fn json(text: &Text) -> Result<Value, SyntaxError> {
    let WholeTree(tree) = deserialize_json(text)?;
    reject_invalid_utf8(text, tree)
}

pub(super) fn deserialize_json<T: DeserializeOwned>(text: &Text) -> Result<T, SyntaxError> {
    serde_json::from_str(text.as_str()).map_err(|error| {
        let (line, column) = (error.line() as u64, error.column() as u64);
        let error_text = error.to_string();
        // Strip the location, which is reported separately.
        let message = error_text.split(" at line ").next().unwrap_or_default();
        SyntaxError::new(Some((line, column)), format!("not valid JSON: {message}"))
    })
}

fn convert_yaml_error(text: &Text, error: &Error) -> SyntaxError {
    let location = error.location().map(|location| (location.line(), location.column()));
    if text.as_str().trim_start().starts_with("```") {
        let message = "the text is in a Markdown code fence: remove both ``` lines";
        return SyntaxError::new(location, message);
    }
    let mut cause = error.without_snippet();
    while let Error::AliasError { error, .. } = cause {
        cause = error;
    }
    if let Error::AliasReplayLimitExceeded { max_total_replayed_events: limit, .. } = cause {
        let message = format!("aliases (`*name`) expand to more than {limit} values");
        return SyntaxError::new(location, message);
    }
    if let Error::Budget { breach: BudgetBreach::ScalarBytes { .. }, .. } = cause {
        let message =
            format!("aliases (`*name`) expand to more than {} MiB", MAX_ALIAS_BYTES >> 20);
        return SyntaxError::new(location, message);
    }
    let error_text = cause.to_string();
    let first_line = error_text.lines().next().unwrap_or_default();
    // Strip the location, which is reported separately.
    let message = first_line.split(" at line ").next().unwrap_or_default();
    SyntaxError::new(location, format!("not valid YAML: {message}"))
}

/// Returns the tree, unless a key or value in it contains invalid UTF-8.
fn reject_invalid_utf8(text: &Text, tree: Value) -> Result<Value, SyntaxError> {
    match find_invalid_utf8_line(text, &tree) {
        None => Ok(tree),
        Some(line) => Err(SyntaxError::new(Some((line as u64, 0)), NOT_UTF_8)),
    }
}

fn find_invalid_utf8_line(text: &Text, tree: &Value) -> Option<usize> {
    match tree {
        Value::Text(part) => text.invalid_utf8_line(part),
        Value::List(items) => items.iter().find_map(|item| find_invalid_utf8_line(text, item)),
        Value::Map(entries) => entries.iter().find_map(|(key, value)| {
            text.invalid_utf8_line(key).or_else(|| find_invalid_utf8_line(text, value))
        }),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) => None,
    }
}
