//! `[join]`, and the keys that a node derived when it joined.

use std::path::{Path, PathBuf};

use super::toml_reader::Section;
use super::value_parsers::{absolute, list};

/// How `lvs-agent run` joins a fleet if the machine is in none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// `HOST` or `HOST:PORT`; at least one.
    pub(crate) peers: Vec<String>,
    /// `None` with `[tls]` or `--insecure`.
    pub(crate) token_file: Option<PathBuf>,
}

pub(super) fn read(mut section: Section<'_>) -> Option<Join> {
    let (peers, token_file) =
        (section.required("peers", list), section.optional("token_file", absolute));
    section.finish();
    Some(Join { peers: peers?, token_file })
}

/// The file with those of `name`, `roles` and `addresses` that `agent.toml` lacked.
pub(crate) fn derived_keys(data_dir: &Path) -> PathBuf {
    data_dir.join("node.toml")
}
