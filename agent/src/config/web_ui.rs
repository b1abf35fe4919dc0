//! `[page]`: the web UI's host name and certificate.

use std::path::PathBuf;

use super::errors::{KeyError, NameError, ValueError};
use super::toml_reader::{Section, parse_string};
use super::value_parsers::parse_absolute_path;

/// The web UI's host name and certificate files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageNames {
    /// The host name that browsers use instead of this machine's address.
    pub name: Option<String>,
    /// Paths of a certificate that browsers trust and of its key. With `None`, the agent generates a self-signed
    /// certificate.
    pub files: Option<(PathBuf, PathBuf)>,
}

pub(super) fn read_section(mut section: Section<'_>, is_ui_enabled: bool) -> PageNames {
    let name = section.read_optional("name", parse_host_name);
    let cert = section.read_optional("cert", parse_absolute_path);
    let key = section.read_optional("key", parse_absolute_path);
    let reported_key = if name.is_some() { "name" } else { "cert" };
    if !is_ui_enabled && (name.is_some() || cert.is_some() || key.is_some()) {
        section.add_fault(reported_key, KeyError::WebUiDisabled);
    }
    if cert.is_some() && key.is_none() {
        section.add_fault("key", KeyError::RequiredWith { other_key: "page.cert" });
    } else if key.is_some() && cert.is_none() {
        section.add_fault("cert", KeyError::RequiredWith { other_key: "page.key" });
    }
    section.reject_unknown_keys();
    PageNames { name, files: cert.zip(key) }
}

fn parse_host_name(value: toml::Value) -> Result<String, ValueError> {
    let text = parse_string(value)?;
    let label = |label: &str| {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
        !label.is_empty() && label.len() <= 63 && label.chars().all(is_allowed)
    };
    match text.len() <= 253 && text.split('.').all(label) {
        true => Ok(text),
        false => Err(NameError::Host { name: text }.into()),
    }
}
