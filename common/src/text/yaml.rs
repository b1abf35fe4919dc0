//! YAML and JSON become core's tree of plain values. Core itself knows no format.

use std::fmt;

use lvsmesh_core::document::Value;
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{DuplicateKeyPolicy, Error};

use super::{NOT_UTF_8, Text};

/// How many values aliases (`*name`) may stand for altogether: beyond, a short text stands for a tree without end.
const MOST_REPEATED: usize = 4_000_000;

/// The same for the bytes of those values.
const MOST_REPEATED_BYTES: usize = 128 << 20;

/// Why a text is no tree.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Syntax {
    /// Line and column, from 1; the column is 0 where the whole line is meant.
    pub at: Option<(u64, u64)>,
    /// What is wrong.
    pub message: String,
}

impl Syntax {
    fn new(at: Option<(u64, u64)>, message: impl Into<String>) -> Self {
        Self { at, message: message.into() }
    }

    /// As compilers say it: `web.yaml:3:7: …`.
    #[must_use]
    pub fn of(&self, name: &str) -> String {
        let message = &self.message;
        match self.at {
            None => format!("{name}: {message}"),
            Some((line, 0)) => format!("{name}:{line}: {message}"),
            Some((line, column)) => format!("{name}:{line}:{column}: {message}"),
        }
    }
}

/// Reads YAML, of which JSON is a part. A key that is there twice stays in the tree, so that it is reported with all other faults.
///
/// # Errors
///
/// If it is no YAML, or more than one document.
pub fn yaml(text: &Text) -> Result<Value, Syntax> {
    repeating(text, MOST_REPEATED)
}

/// As [`yaml`], with a limit to what aliases stand for.
pub(super) fn repeating(text: &Text, most: usize) -> Result<Value, Syntax> {
    // The text has a limit already. These ones count what no author does, and would refuse documents that a fleet can hold.
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            max_aliases: usize::MAX,
            max_anchors: usize::MAX,
            max_merge_keys: usize::MAX,
            max_total_scalar_bytes: text.as_str().len() * 2 + MOST_REPEATED_BYTES,
            max_total_comment_bytes: usize::MAX,
            max_recorded_anchor_events: usize::MAX,
            max_recorded_anchor_bytes: usize::MAX,
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: most },
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        // `no` is a word, not a truth value (YAML 1.2).
        strict_booleans: true,
        // `080` is a number to some and text to others.
        leading_zero_numbers_as_strings: true,
        with_snippet: false,
    };
    let parsed: Vec<Parsed> = serde_saphyr::from_multiple_with_options(text.as_str(), options)
        .map_err(|error| in_our_words(text, &error))?;
    let mut documents = parsed.into_iter();
    let Parsed(tree) = documents.next().unwrap_or(Parsed(Value::Null));
    if documents.next().is_some() {
        let message = "a second YAML document begins here (`---`): merge them, or remove one";
        return Err(Syntax::new(second_document(text).map(|line| (line, 0)), message));
    }
    whole(text, tree)
}

/// The line of the first `---` that follows something.
fn second_document(text: &Text) -> Option<u64> {
    let mark = |line: &str| line.starts_with("---");
    let empty = |line: &str| {
        let line = line.trim_start();
        line.is_empty() || line.starts_with(['#', '%']) || mark(line)
    };
    let mut lines = (1..).zip(text.as_str().lines()).skip_while(|(_, line)| empty(line));
    lines.find(|(_, line)| mark(line)).map(|(number, _)| number)
}

/// Reads JSON.
///
/// # Errors
///
/// If it is none.
pub fn json(text: &Text) -> Result<Value, Syntax> {
    let Parsed(tree) = serde_json::from_str(text.as_str()).map_err(|error| {
        let (line, column) = (error.line() as u64, error.column() as u64);
        let told = error.to_string();
        // It says the place again.
        let message = told.split(" at line ").next().unwrap_or_default();
        Syntax::new(Some((line, column)), format!("not valid JSON: {message}"))
    })?;
    whole(text, tree)
}

fn in_our_words(text: &Text, error: &Error) -> Syntax {
    let at = error.location().map(|at| (at.line(), at.column()));
    if text.as_str().trim_start().starts_with("```") {
        return Syntax::new(at, "the text is in a Markdown code fence: remove both ``` lines");
    }
    let mut cause = error.without_snippet();
    while let Error::AliasError { error, .. } = cause {
        cause = error;
    }
    if let Error::AliasReplayLimitExceeded { max_total_replayed_events: most, .. } = cause {
        let message = format!("aliases (`*name`) expand to more than {most} values");
        return Syntax::new(at, message);
    }
    if let Error::Budget { breach: BudgetBreach::ScalarBytes { .. }, .. } = cause {
        let message =
            format!("aliases (`*name`) expand to more than {} MiB", MOST_REPEATED_BYTES >> 20);
        return Syntax::new(at, message);
    }
    let told = cause.to_string();
    let first = told.lines().next().unwrap_or_default();
    // It says the place again.
    let message = first.split(" at line ").next().unwrap_or_default();
    Syntax::new(at, format!("not valid YAML: {message}"))
}

/// Gives the tree if everything in it could be read.
fn whole(text: &Text, tree: Value) -> Result<Value, Syntax> {
    match damaged(text, &tree) {
        None => Ok(tree),
        Some(line) => Err(Syntax::new(Some((line as u64, 0)), NOT_UTF_8)),
    }
}

fn damaged(text: &Text, tree: &Value) -> Option<usize> {
    match tree {
        Value::Text(part) => text.damaged(part),
        Value::List(items) => items.iter().find_map(|item| damaged(text, item)),
        Value::Map(entries) => entries
            .iter()
            .find_map(|(key, value)| text.damaged(key).or_else(|| damaged(text, value))),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Float(_) => None,
    }
}

/// A tree that was read, a key that is there twice kept twice.
struct Parsed(Value);

impl<'de> Deserialize<'de> for Parsed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;

        impl<'de> Visitor<'de> for Any {
            type Value = Value;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a value")
            }

            fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
                Ok(Value::Null)
            }

            fn visit_none<E: de::Error>(self) -> Result<Value, E> {
                Ok(Value::Null)
            }

            fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Value, D::Error> {
                inner.deserialize_any(self)
            }

            fn visit_bool<E: de::Error>(self, value: bool) -> Result<Value, E> {
                Ok(Value::Bool(value))
            }

            fn visit_i64<E: de::Error>(self, value: i64) -> Result<Value, E> {
                Ok(Value::Integer(value.into()))
            }

            fn visit_u64<E: de::Error>(self, value: u64) -> Result<Value, E> {
                Ok(Value::Integer(value.into()))
            }

            fn visit_i128<E: de::Error>(self, value: i128) -> Result<Value, E> {
                Ok(Value::Integer(value))
            }

            fn visit_f64<E: de::Error>(self, value: f64) -> Result<Value, E> {
                Ok(Value::Float(value))
            }

            fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
                Ok(Value::Text(value.to_owned()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
                let mut list = Vec::new();
                while let Some(Parsed(item)) = items.next_element()? {
                    list.push(item);
                }
                Ok(Value::List(list))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
                let mut map = Vec::new();
                while let Some((key, Parsed(value))) = entries.next_entry::<String, Parsed>()? {
                    map.push((key, value));
                }
                Ok(Value::Map(map))
            }
        }

        deserializer.deserialize_any(Any).map(Self)
    }
}
