//! Declarations of the document's maps and their keys. The reader, the writer, the JSON Schema and the reference are all driven by them.

use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

/// One kind of map.
#[derive(Debug)]
pub struct Object {
    /// Its message in `lvsmesh/v1/desired.proto`.
    pub name: &'static str,
    /// The message's fields in their order, without unit suffix.
    pub keys: &'static [Key],
    /// Keys that are refused by name because they are not implemented.
    pub planned: &'static [&'static str],
}

impl Object {
    /// The names of its keys.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.keys.iter().map(|key| key.name)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.names().any(|name| name == key)
    }
}

/// One key of a map.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// As written in a document.
    pub name: &'static str,
    /// The type of its value.
    pub kind: Kind,
    /// For the reference and for editors.
    pub description: &'static str,
    /// Whether it must always be present.
    pub required: bool,
    /// The default: a value in backticks, or a description. May be empty.
    pub default: &'static str,
    /// A key that may be written instead of this one.
    pub alternative: Option<&'static Self>,
}

impl Key {
    /// An optional key without a default.
    #[must_use]
    pub const fn new(name: &'static str, kind: Kind, description: &'static str) -> Self {
        Self { name, kind, description, required: false, default: "", alternative: None }
    }

    pub(crate) const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    pub(crate) const fn or(self, alternative: &'static Self) -> Self {
        Self { alternative: Some(alternative), ..self }
    }

    pub(crate) const fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }
}

/// The type of a key's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `true` or `false`.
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
    /// A nested map.
    Map(&'static Object),
    /// A list.
    List(&'static Self),
    /// A list, or its only item.
    OneOrList(&'static Self),
}

impl Kind {
    /// The map that the value or its items are.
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

/// A fixed set of strings.
pub trait Enumeration: Debug + Sync {
    /// All of them.
    fn values(&self) -> Vec<&'static str>;
}
