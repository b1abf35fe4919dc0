//! `[join]`, and the keys that a node derived when it joined.

use std::path::{Path, PathBuf};

use super::toml_reader::Section;
use super::value_parsers::{parse_absolute_path, parse_string_list};

/// How `lvs-agent run` joins a fleet if the machine has not joined one yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// Agents to contact, as `HOST` or `HOST:PORT`. Never empty.
    pub(crate) peers: Vec<String>,
    /// File that contains the join token. `None` with `[tls]` or `--insecure`, which need no token.
    pub(crate) token_file: Option<PathBuf>,
}

pub(super) fn read_section(mut section: Section<'_>) -> Option<Join> {
    let peers = section.read_required("peers", parse_string_list);
    let token_file = section.read_optional("token_file", parse_absolute_path);
    section.reject_unknown_keys();
    Some(Join { peers: peers?, token_file })
}

/// Returns the path of the file that stores `name`, `roles`, `addresses` and the timing if `agent.toml` lacks them.
pub(crate) fn derived_keys_path(data_dir: &Path) -> PathBuf {
    data_dir.join("node.toml")
}
