//! The format of `config.yaml` and of context files: endpoints and credentials. `lvsctl operator create` writes this
//! format with the certificates embedded.

use std::path::Path;

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document::reading::{At, Faults, Map, boolean, list, string};
use lvsmesh_core::document::{Key, Kind};
use lvsmesh_core::document::{Object, Value};

use crate::error::Failure;
use crate::tls::Pem;

const SCHEMA: Object = Object {
    name: "File",
    keys: &[
        Key::new("endpoints", Kind::List(&Kind::Text("address")), "Agents to connect to"),
        Key::new("ca", Kind::Text("path or PEM"), "CA certificates"),
        Key::new("cert", Kind::Text("path or PEM"), "Client certificate"),
        Key::new("key", Kind::Text("path or PEM"), "Its private key"),
        Key::new("insecure", Kind::Boolean, "Connect without TLS"),
        Key::new("fleet", Kind::Name, "Informational"),
        Key::new("operator", Kind::Text("name"), "Informational"),
        Key::new("role", Kind::Text("role"), "Informational"),
        Key::new("until", Kind::Text("date"), "When the certificate expires"),
    ],
    planned: &[],
};

/// The contents of `config.yaml`, a context file or a login file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConfigFile {
    pub(crate) endpoints: Vec<String>,
    pub(crate) ca: Option<Pem>,
    pub(crate) cert: Option<Pem>,
    pub(crate) key: Option<Pem>,
    pub(crate) insecure: bool,
    /// The fleet's name. It is only displayed, and does not affect the connection.
    pub(crate) fleet: String,
    pub(crate) operator: String,
    pub(crate) role: String,
    pub(crate) cert_expires_at: String,
}

impl ConfigFile {
    /// Reads the file at `path`. Returns `None` if it does not exist.
    pub(crate) fn read(path: &Path) -> Result<Option<Self>, Failure> {
        let name = path.display().to_string();
        match text::file(path) {
            Ok(text) => Self::parse(&name, &text).map(Some),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(Failure::failed(format!("cannot read {name}: {error}"))),
        }
    }

    pub(crate) fn parse(name: &str, text: &Text) -> Result<Self, Failure> {
        let mut tree =
            text::yaml(text).map_err(|fault| Failure::usage(fault.format_for_file(name)))?;
        match &mut tree {
            Value::Null => return Ok(Self::default()),
            // Treat a key without a value as absent.
            Value::Map(entries) => entries.retain(|(_, value)| *value != Value::Null),
            // Do not show the value in the error, because it may be a private key.
            Value::Bool(_)
            | Value::Integer(_)
            | Value::Float(_)
            | Value::Text(_)
            | Value::List(_) => {
                let message = format!("invalid {name}: expected keys such as `endpoints: …`");
                return Err(Failure::usage(message));
            }
        }
        let mut faults = Faults::default();
        let mut map = Map::open(At { path: String::new(), value: &tree }, &SCHEMA, &mut faults);
        let file = Self {
            endpoints: map.optional("endpoints", parse_endpoint_list).unwrap_or_default(),
            ca: map.optional("ca", string).map(Pem::from_config_value),
            cert: map.optional("cert", string).map(Pem::from_config_value),
            key: map.optional("key", string).map(Pem::from_config_value),
            insecure: map.optional("insecure", parse_lenient_bool).unwrap_or_default(),
            fleet: map.optional("fleet", string).unwrap_or_default(),
            operator: map.optional("operator", string).unwrap_or_default(),
            role: map.optional("role", string).unwrap_or_default(),
            cert_expires_at: map.optional("until", string).unwrap_or_default(),
        };
        if faults.0.is_empty() {
            return Ok(file);
        }
        let details = faults.0.iter().map(ToString::to_string).collect();
        Err(Failure::usage(format!("invalid {name}")).with_details(details))
    }

    /// Serializes the configuration as a login file.
    pub(crate) fn to_yaml(&self) -> String {
        let mut text =
            "# This file contains an operator's private key. Keep it secret.\n".to_owned();
        let metadata = [
            ("fleet", &self.fleet),
            ("operator", &self.operator),
            ("role", &self.role),
            ("until", &self.cert_expires_at),
        ];
        for (key, value) in metadata.into_iter().filter(|(_, value)| !value.is_empty()) {
            text += &format!("{key}: \"{value}\"\n");
        }
        text += "endpoints:\n";
        for endpoint in &self.endpoints {
            text += &format!("- \"{endpoint}\"\n");
        }
        for (key, pem) in [("ca", &self.ca), ("cert", &self.cert), ("key", &self.key)] {
            match pem {
                Some(Pem::Text(pem)) => {
                    text += &format!("{key}: |\n");
                    text.extend(pem.lines().map(|line| format!("  {line}\n")));
                }
                Some(Pem::File(path)) => text += &format!("{key}: \"{}\"\n", path.display()),
                None => {}
            }
        }
        text
    }
}

/// Parses a boolean, also in the YAML 1.1 spellings such as `yes` and `off`.
fn parse_lenient_bool(at: At<'_>, faults: &mut Faults) -> bool {
    let Value::Text(word) = at.value else { return boolean(at, faults) };
    match word.to_ascii_lowercase().as_str() {
        "yes" | "y" | "on" => true,
        "no" | "n" | "off" => false,
        _ => boolean(at, faults),
    }
}

/// Parses a list of endpoints, or a single string.
fn parse_endpoint_list(at: At<'_>, faults: &mut Faults) -> Vec<String> {
    match at.value {
        Value::Text(_) => vec![string(at, faults)],
        Value::Null
        | Value::Bool(_)
        | Value::Integer(_)
        | Value::Float(_)
        | Value::List(_)
        | Value::Map(_) => list(at, faults, string),
    }
}
