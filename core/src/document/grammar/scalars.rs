//! The types that a key can be bound to.

use std::net::IpAddr;
use std::time::Duration;

use super::compare::format_list;
use super::object_declarations::Kind;
use super::read::{At, address, boolean, duration, list, number, string};
use super::validation_error::Faults;
use super::validation_rules::Findings;
use super::value::Value;
use crate::model::text;

/// A type that is stored in a document as one value.
pub(crate) trait Scalar {
    fn parse(at: At<'_>, faults: &mut Faults, kind: Kind) -> Self;
    fn text(&self) -> String;
    fn value(&self) -> Value {
        self.text().into()
    }
    fn check(&self, _path: &str, _kind: Kind, _findings: &mut Findings) {}
}

/// A model field that maps to one document key: a [`Scalar`], or an `Option` or a list of them.
pub(crate) trait Field {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, kind: Kind);
    fn clear(&mut self) {}
    fn write(&self) -> Option<Value>;
    fn validate(&self, _path: &str, _kind: Kind, _findings: &mut Findings) {}
    fn display_value(&self) -> String;
}

impl<T: Scalar> Field for Vec<T> {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, kind: Kind) {
        *self = list(at, faults, |at, faults| T::parse(at, faults, kind));
    }

    fn clear(&mut self) {
        *self = Self::new();
    }

    fn write(&self) -> Option<Value> {
        (!self.is_empty()).then(|| Value::List(self.iter().map(T::value).collect()))
    }

    fn display_value(&self) -> String {
        format_list(&self.iter().map(T::text).collect::<Vec<_>>())
    }
}

impl<T: Scalar> Field for T {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, kind: Kind) {
        *self = T::parse(at, faults, kind);
    }
    fn write(&self) -> Option<Value> {
        Some(self.value())
    }
    fn validate(&self, path: &str, kind: Kind, findings: &mut Findings) {
        self.check(path, kind, findings);
    }
    fn display_value(&self) -> String {
        self.text()
    }
}

impl<T: Scalar> Field for Option<T> {
    fn read(&mut self, at: At<'_>, faults: &mut Faults, kind: Kind) {
        *self = Some(T::parse(at, faults, kind));
    }
    fn clear(&mut self) {
        *self = None;
    }
    fn write(&self) -> Option<Value> {
        self.as_ref().map(T::value)
    }
    fn validate(&self, path: &str, kind: Kind, findings: &mut Findings) {
        self.iter().for_each(|it| it.check(path, kind, findings));
    }
    fn display_value(&self) -> String {
        self.as_ref().map_or_default(T::text)
    }
}

impl Scalar for bool {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        boolean(at, faults)
    }
    fn text(&self) -> String {
        self.to_string()
    }
    fn value(&self) -> Value {
        Value::Bool(*self)
    }
}

impl Scalar for String {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        string(at, faults)
    }
    fn text(&self) -> String {
        self.clone()
    }
}

impl Scalar for IpAddr {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        address(at, faults)
    }
    fn text(&self) -> String {
        self.to_string()
    }
}

impl Scalar for Duration {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        duration(at, faults)
    }
    fn text(&self) -> String {
        text::duration(*self)
    }
    fn check(&self, path: &str, kind: Kind, findings: &mut Findings) {
        if let Kind::Duration(range) = kind {
            findings.validate_duration(path, *self, range);
        }
    }
}

macro_rules! numbers {
    ($($type:ty),*) => {$(
        impl Scalar for $type {
            fn parse(at: At<'_>, faults: &mut Faults, kind: Kind) -> Self {
                let all = 0..=Self::MAX.into();
                number(if let Kind::Number(range) = kind { range } else { &all })(at, faults)
            }
            fn text(&self) -> String {
                self.to_string()
            }
            fn value(&self) -> Value {
                Value::Integer((*self).into())
            }
            fn check(&self, path: &str, kind: Kind, findings: &mut Findings) {
                if let Kind::Number(range) = kind {
                    findings.validate_range(path, (*self).into(), range);
                }
            }
        }
    )*};
}
numbers!(u8, u16, u32);

/// Implements [`Scalar`] for enums that have `KEYWORDS`.
macro_rules! enum_fields {
    ($($type:ty),*) => {$(
        impl $crate::document::grammar::scalars::Scalar for $type {
            fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
                $crate::document::grammar::read_keyword(at, faults, &Self::KEYWORDS)
                    .unwrap_or_default()
            }
            fn text(&self) -> String {
                self.name().to_owned()
            }
        }
    )*};
}
pub(crate) use enum_fields;
