//! Reads keys from a TOML table and collects all errors instead of stopping at the first.

use lvsmesh_core::document::reading::nearest;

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
    prefix: String,
    table: toml::Table,
    known_keys: Vec<&'static str>,
    faults: &'a mut Vec<Fault>,
}

impl<'a> Section<'a> {
    pub(super) fn root(table: toml::Table, faults: &'a mut Vec<Fault>) -> Self {
        Self { prefix: String::new(), table, known_keys: Vec::new(), faults }
    }

    /// Returns the table under `key`, or an empty section if it is absent.
    pub(super) fn section(&mut self, key: &'static str) -> Section<'_> {
        let prefix = format!("{}{key}.", self.prefix);
        let table = self.optional(key, parse_table).unwrap_or_default();
        Section { prefix, table, known_keys: Vec::new(), faults: self.faults }
    }

    /// Returns the keys that have not been read yet.
    pub(super) fn remaining_keys(&self) -> Vec<String> {
        self.table.keys().cloned().collect()
    }

    /// Returns the table under a user-defined key.
    pub(super) fn named_section(&mut self, key: &str) -> Section<'_> {
        let parsed = self.table.remove(key).map(parse_table).transpose();
        let table = parsed.map_err(|message| self.add_fault(key, message)).ok().flatten();
        let prefix = format!("{}{key}.", self.prefix);
        Section {
            prefix,
            table: table.unwrap_or_default(),
            known_keys: Vec::new(),
            faults: self.faults,
        }
    }

    /// Returns the table under `key`, or `None` if it is absent.
    pub(super) fn optional_section(&mut self, key: &'static str) -> Option<Section<'_>> {
        let prefix = format!("{}{key}.", self.prefix);
        let table = self.optional(key, parse_table)?;
        Some(Section { prefix, table, known_keys: Vec::new(), faults: self.faults })
    }

    pub(super) fn optional<T>(
        &mut self,
        key: &'static str,
        decode: impl FnOnce(toml::Value) -> Result<T, String>,
    ) -> Option<T> {
        self.known_keys.push(key);
        let value = self.table.remove(key)?;
        decode(value).map_err(|message| self.add_fault(key, message)).ok()
    }

    /// Decodes the value of `key`, or `default` if the key is absent. Returns `None` after recording an error.
    pub(super) fn with_default<T>(
        &mut self,
        key: &'static str,
        default: &str,
        decode: impl FnOnce(toml::Value) -> Result<T, String>,
    ) -> Option<T> {
        self.known_keys.push(key);
        let value = self.table.remove(key).unwrap_or_else(|| default.into());
        decode(value).map_err(|message| self.add_fault(key, message)).ok()
    }

    pub(super) fn required<T>(
        &mut self,
        key: &'static str,
        decode: impl FnOnce(toml::Value) -> Result<T, String>,
    ) -> Option<T> {
        if !self.table.contains_key(key) {
            self.known_keys.push(key);
            self.add_fault(key, "is missing".to_owned());
            return None;
        }
        self.optional(key, decode)
    }

    /// Records an error for each key that was not read.
    pub(super) fn finish(self) {
        let known = self.known_keys.join(", ");
        for key in self.table.keys() {
            let message = match nearest(key, self.known_keys.iter().copied()) {
                Some(suggestion) => format!("unknown key; did you mean `{suggestion}`?"),
                None if self.prefix.is_empty() => {
                    format!(
                        "unknown key; expected one of {known}; is its `[section]` line commented out?"
                    )
                }
                None => format!("unknown key; expected one of {known}"),
            };
            self.faults.push(Fault { key: format!("{}{key}", self.prefix), message });
        }
    }

    /// Returns the number of errors recorded so far in the whole file.
    pub(super) fn fault_count(&self) -> usize {
        self.faults.len()
    }

    /// Records an error for `key`.
    pub(super) fn add_fault(&mut self, key: &str, message: String) {
        self.faults.push(Fault { key: format!("{}{key}", self.prefix), message });
    }
}

fn parse_table(value: toml::Value) -> Result<toml::Table, String> {
    let found = value.type_str();
    value.try_into().map_err(|_| format!("expected a table, found {found}"))
}

pub(super) fn parse_string(value: toml::Value) -> Result<String, String> {
    let found = value.type_str();
    value.try_into().map_err(|_| format!("expected a quoted string, found {found}"))
}

pub(super) fn parse_bool(value: toml::Value) -> Result<bool, String> {
    value.as_bool().ok_or_else(|| format!("expected true or false, found {}", value.type_str()))
}
