//! Declarations of the document's maps and keys. They drive the reader, the writer, the JSON Schema and the reference.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::default_values::Literal;
use super::value::Value;

/// The schema of one kind of map in a document.
#[derive(Debug)]
pub struct Object {
    /// Name of the corresponding message in `lvsmesh/v1/desired.proto`.
    pub name: &'static str,
    /// The map's keys, in the order of the protobuf fields and without their unit suffixes.
    pub keys: &'static [Key],
    /// Keys that are rejected by name because they are not implemented yet.
    pub planned: &'static [&'static str],
}

impl Object {
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.keys.iter().map(|key| key.name)
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        self.names().any(|name| name == key)
    }
}

/// The schema of one key of a map.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    pub name: &'static str,
    pub kind: Kind,
    /// Help text for the reference and for editors.
    pub description: &'static str,
    pub required: bool,
    /// The default as the manual shows it: a value in backticks, or a description. May be empty.
    pub default: &'static str,
    /// The value that the key has if it is omitted, if that is a constant. A file may get another.
    pub default_value: Option<fn() -> Value>,
    /// A key that may be written instead of this one.
    pub alternative: Option<&'static Self>,
    /// The longest list that a change may give the key; 0 if it is no list.
    pub max_items: usize,
}

impl Key {
    /// An optional key without a default.
    #[must_use]
    pub const fn new(name: &'static str, kind: Kind, description: &'static str) -> Self {
        Self {
            name,
            kind,
            description,
            required: false,
            default: "",
            default_value: None,
            alternative: None,
            max_items: 0,
        }
    }

    pub(crate) const fn up_to(self, max_items: usize) -> Self {
        Self { max_items, ..self }
    }

    pub(crate) const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    pub(crate) const fn with_alternative(self, alternative: &'static Self) -> Self {
        Self { alternative: Some(alternative), ..self }
    }

    /// Sets the value that the key has if it is omitted.
    pub(crate) const fn defaults_to(self, literal: Literal) -> Self {
        Self { default: literal.markdown, default_value: Some(literal.value), ..self }
    }

    /// Describes the default in a file, where it differs from the value that a gRPC message or a stored revision gets.
    /// `document/draft.rs` applies it.
    pub(crate) const fn in_files(self, description: &'static str) -> Self {
        Self { default: description, ..self }
    }

    /// Describes, for the manual alone, what applies if the key is omitted. A bound field is then `None` or empty.
    pub(crate) const fn default(self, description: &'static str) -> Self {
        assert!(!matches!(description.as_bytes(), [b'`', ..]), "use `defaults_to` for a value");
        Self { default: description, ..self }
    }

    pub(crate) fn default_value(&self) -> Option<Value> {
        self.default_value.map(|value| value())
    }
}

/// The type of a key's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Boolean,
    /// An integer whose range depends on other keys.
    Integer,
    /// An integer in this range.
    Number(&'static RangeInclusive<u64>),
    /// A number, or a range such as `8000-8099`.
    Range,
    /// A duration in this range.
    Duration(&'static RangeInclusive<Duration>),
    /// A string, with a description of its format.
    Text(&'static str),
    /// The name of a fleet, node, VIP group, pool or service.
    Name,
    /// The path of a file in the directors' secrets directory.
    SecretFile,
    /// One of a fixed set of strings.
    Word(&'static dyn Enumeration),
    Map(&'static Object),
    List(&'static Self),
    /// A list, a single item without the list, or the word `none`.
    OneOrList(&'static Self),
}

impl Kind {
    /// Returns the schema of the value, or of its list items, if that is a map.
    #[must_use]
    pub const fn object(self) -> Option<&'static Object> {
        match self {
            Self::Map(object) => Some(object),
            Self::List(item) | Self::OneOrList(item) => item.object(),
            Self::Boolean
            | Self::Integer
            | Self::Number(_)
            | Self::Range
            | Self::Duration(_)
            | Self::Text(_)
            | Self::Name
            | Self::SecretFile
            | Self::Word(_) => None,
        }
    }
}

/// The allowed values of an enum-like key.
pub trait Enumeration: Debug + Sync {
    fn values(&self) -> Vec<&'static str>;
}
