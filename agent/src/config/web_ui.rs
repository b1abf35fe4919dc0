//! `[page]`: how browsers know the fleet's page.

use std::path::PathBuf;

use super::toml_reader::{Section, text};
use super::value_parsers::absolute;

/// The name and the certificate of the page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageNames {
    /// By which browsers reach this machine, in place of an address.
    pub name: Option<String>,
    /// A certificate that browsers trust already, and its key; `None`: the agent makes one.
    pub files: Option<(PathBuf, PathBuf)>,
}

/// `listens`: whether there is a page.
pub(super) fn read(mut section: Section<'_>, listens: bool) -> Option<PageNames> {
    let name = section.optional("name", host);
    let cert = section.optional("cert", absolute);
    let key = section.optional("key", absolute);
    let set = if name.is_some() { "name" } else { "cert" };
    if !listens && (name.is_some() || cert.is_some() || key.is_some()) {
        section.fault(set, "has no effect unless listen.page enables the web UI".to_owned());
    }
    let files = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert, key)),
        (None, None) => None,
        (Some(_), None) => {
            section.fault("key", "required with page.cert".to_owned());
            None
        }
        (None, Some(_)) => {
            section.fault("cert", "required with page.key".to_owned());
            None
        }
    };
    section.finish();
    Some(PageNames { name, files })
}

fn host(value: toml::Value) -> Result<String, String> {
    let text = text(value)?;
    let label = |label: &str| {
        let known = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
        !label.is_empty() && label.len() <= 63 && label.chars().all(known)
    };
    match text.len() <= 253 && text.split('.').all(label) {
        true => Ok(text),
        false => {
            Err(format!("invalid host name `{text}`: expected a name such as lvs-1.example.org"))
        }
    }
}
