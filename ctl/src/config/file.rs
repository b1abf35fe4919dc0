//! What `config.yaml` and the files of contexts say: whom to ask and as whom. What `lvsctl operator create` writes is such a file, with everything in it.

use std::path::Path;

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document::reading::{At, Faults, Map, boolean, list, string};
use lvsmesh_core::document::{Key, Kind};
use lvsmesh_core::document::{Object, Value};

use crate::error::{Exit, Failure};
use crate::tls::Pem;

const FILE: Object = Object {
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

/// What a file says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) endpoints: Vec<String>,
    pub(crate) ca: Option<Pem>,
    pub(crate) cert: Option<Pem>,
    pub(crate) key: Option<Pem>,
    pub(crate) insecure: bool,
    /// For people, as the following.
    pub(crate) fleet: String,
    pub(crate) operator: String,
    pub(crate) role: String,
    /// When the certificate ends.
    pub(crate) until: String,
}

impl File {
    /// Reads it; `None`: there is none.
    pub(crate) fn read(path: &Path) -> Result<Option<Self>, Failure> {
        let name = path.display().to_string();
        match text::file(path) {
            Ok(text) => Self::parse(&name, &text).map(Some),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(Failure::new(Exit::Failed, format!("cannot read {name}: {error}"))),
        }
    }

    pub(crate) fn parse(name: &str, text: &Text) -> Result<Self, Failure> {
        let mut tree =
            text::yaml(text).map_err(|fault| Failure::usage(fault.format_for_file(name)))?;
        match &mut tree {
            Value::Null => return Ok(Self::default()),
            // A key without a value is one that is not used at the moment.
            Value::Map(entries) => entries.retain(|(_, value)| *value != Value::Null),
            // What it is instead may be a key, and is not shown.
            Value::Bool(_)
            | Value::Integer(_)
            | Value::Float(_)
            | Value::Text(_)
            | Value::List(_) => {
                let why = format!("invalid {name}: expected keys such as `endpoints: …`");
                return Err(Failure::usage(why));
            }
        }
        let mut faults = Faults::default();
        let mut map = Map::open(At { path: String::new(), value: &tree }, &FILE, &mut faults);
        let file = Self {
            endpoints: map.optional("endpoints", endpoint_list).unwrap_or_default(),
            ca: map.optional("ca", string).map(Pem::of),
            cert: map.optional("cert", string).map(Pem::of),
            key: map.optional("key", string).map(Pem::of),
            insecure: map.optional("insecure", truth).unwrap_or_default(),
            fleet: map.optional("fleet", string).unwrap_or_default(),
            operator: map.optional("operator", string).unwrap_or_default(),
            role: map.optional("role", string).unwrap_or_default(),
            until: map.optional("until", string).unwrap_or_default(),
        };
        if faults.0.is_empty() {
            return Ok(file);
        }
        let details = faults.0.iter().map(ToString::to_string).collect();
        Err(Failure { details, ..Failure::usage(format!("invalid {name}")) })
    }

    /// As it is written for somebody to take elsewhere.
    pub(crate) fn text(&self) -> String {
        let mut text =
            "# This file contains an operator's private key. Keep it secret.\n".to_owned();
        let words = [
            ("fleet", &self.fleet),
            ("operator", &self.operator),
            ("role", &self.role),
            ("until", &self.until),
        ];
        for (key, value) in words.into_iter().filter(|(_, value)| !value.is_empty()) {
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

/// `true`, or another word that YAML once had for it.
fn truth(at: At<'_>, faults: &mut Faults) -> bool {
    let Value::Text(word) = at.value else { return boolean(at, faults) };
    match word.to_ascii_lowercase().as_str() {
        "yes" | "y" | "on" => true,
        "no" | "n" | "off" => false,
        _ => boolean(at, faults),
    }
}

/// Several, or one without brackets.
fn endpoint_list(at: At<'_>, faults: &mut Faults) -> Vec<String> {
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
