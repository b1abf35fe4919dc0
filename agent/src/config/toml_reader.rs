//! Reads keys from a TOML table and collects all errors instead of stopping at the first.

use std::error::Error;

use lvsmesh_core::document::reading::nearest;

use super::errors::{KeyError, ValueError};

/// A validation error in the configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The dotted key, such as `listen.grpc`.
    pub key: String,
    /// The error message, including the value and the violated limit.
    pub message: String,
}

/// One table of the file. Keys that are never read are reported as unknown.
pub(super) struct Section<'a> {
    key_prefix: String,
    table: toml::Table,
    known_keys: Vec<&'static str>,
    faults: &'a mut Vec<Fault>,
}

impl<'a> Section<'a> {
    pub(super) fn root(table: toml::Table, faults: &'a mut Vec<Fault>) -> Self {
        Self { key_prefix: String::new(), table, known_keys: Vec::new(), faults }
    }

    /// Returns the table under `key`, or an empty section if it is absent.
    pub(super) fn section(&mut self, key: &'static str) -> Section<'_> {
        let table = self.read_optional(key, parse_table).unwrap_or_default();
        self.child(key, table)
    }

    /// Returns the keys that have not been read yet.
    pub(super) fn remaining_keys(&self) -> Vec<String> {
        self.table.keys().cloned().collect()
    }

    /// Returns the subtable under `key`, a name chosen by the user, such as `NAME` in `[track.script.NAME]`.
    pub(super) fn named_section(&mut self, key: &str) -> Section<'_> {
        let parsed = self.table.remove(key).map(parse_table).transpose();
        let table = parsed.map_err(|error| self.add_fault(key, error)).ok().flatten();
        self.child(key, table.unwrap_or_default())
    }

    /// Returns the table under `key`, or `None` if it is absent.
    pub(super) fn optional_section(&mut self, key: &'static str) -> Option<Section<'_>> {
        let table = self.read_optional(key, parse_table)?;
        Some(self.child(key, table))
    }

    fn child(&mut self, key: &str, table: toml::Table) -> Section<'_> {
        let key_prefix = format!("{}{key}.", self.key_prefix);
        Section { key_prefix, table, known_keys: Vec::new(), faults: self.faults }
    }

    pub(super) fn read_optional<T>(
        &mut self,
        key: &'static str,
        decode: impl FnOnce(toml::Value) -> Result<T, ValueError>,
    ) -> Option<T> {
        self.known_keys.push(key);
        let value = self.table.remove(key)?;
        decode(value).map_err(|error| self.add_fault(key, error)).ok()
    }

    /// Decodes the value of `key`, or `default` if the key is absent. Returns `None` after recording an error.
    pub(super) fn read_or_default<T>(
        &mut self,
        key: &'static str,
        default: &str,
        decode: impl FnOnce(toml::Value) -> Result<T, ValueError>,
    ) -> Option<T> {
        self.known_keys.push(key);
        let value = self.table.remove(key).unwrap_or_else(|| default.into());
        decode(value).map_err(|error| self.add_fault(key, error)).ok()
    }

    pub(super) fn read_required<T>(
        &mut self,
        key: &'static str,
        decode: impl FnOnce(toml::Value) -> Result<T, ValueError>,
    ) -> Option<T> {
        if !self.table.contains_key(key) {
            self.known_keys.push(key);
            self.add_fault(key, KeyError::Missing);
            return None;
        }
        self.read_optional(key, decode)
    }

    /// Records an error for each key that was not read.
    pub(super) fn reject_unknown_keys(mut self) {
        for key in std::mem::take(&mut self.table).keys() {
            let error = match nearest(key, self.known_keys.iter().copied()) {
                Some(suggestion) => KeyError::Misspelt { suggestion },
                None if self.key_prefix.is_empty() => {
                    KeyError::UnknownAtTopLevel { known_keys: self.known_keys.clone() }
                }
                None => KeyError::Unknown { known_keys: self.known_keys.clone() },
            };
            self.add_fault(key, error);
        }
    }

    /// Returns the number of errors recorded so far in the whole file.
    pub(super) fn fault_count(&self) -> usize {
        self.faults.len()
    }

    pub(super) fn add_fault(&mut self, key: &str, error: impl Error) {
        self.faults
            .push(Fault { key: format!("{}{key}", self.key_prefix), message: error.to_string() });
    }
}

fn parse_table(value: toml::Value) -> Result<toml::Table, ValueError> {
    let found = value.type_str();
    value.try_into().map_err(|_| ValueError::WrongType { expected: "a table", found })
}

pub(super) fn parse_string(value: toml::Value) -> Result<String, ValueError> {
    let found = value.type_str();
    value.try_into().map_err(|_| ValueError::WrongType { expected: "a quoted string", found })
}

pub(super) fn parse_bool(value: toml::Value) -> Result<bool, ValueError> {
    value.as_bool().ok_or_else(|| ValueError::wrong_type("true or false", &value))
}
