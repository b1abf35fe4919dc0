//! Default values of keys. The manual's text is derived from the value, and never the value from the text.

use super::value::Value;

/// A constant value of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Literal {
    pub(crate) value: fn() -> Value,
    /// The value as the manual shows it.
    pub(crate) markdown: &'static str,
}

/// Builds a [`Literal`] from a boolean, an integer, a string, or a list of one string.
macro_rules! literal {
    ([$item:literal]) => {
        $crate::document::grammar::Literal {
            value: || $crate::document::grammar::Value::List(vec![$item.into()]),
            markdown: concat!("`[\"", $item, "\"]`"),
        }
    };
    ($value:literal) => {
        $crate::document::grammar::Literal {
            value: || $crate::document::grammar::Value::from($value),
            markdown: concat!("`", $value, "`"),
        }
    };
}
pub(crate) use literal;
