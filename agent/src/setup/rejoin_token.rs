//! The join token that an ephemeral node keeps, so that it can join again after the fleet has forgotten it.

use std::path::{Path, PathBuf};

use super::bootstrap::{BootstrapError, remove_if_exists};
use super::enrol::read_token;
use crate::node::private_file;
use crate::pki::join_token::JoinToken;

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("rejoin-token")
}

/// Stores the token, or removes the stored one.
pub(crate) fn store(data_dir: &Path, token: Option<&JoinToken>) -> Result<(), BootstrapError> {
    let path = path(data_dir);
    let Some(token) = token else { return remove_if_exists(path) };
    private_file::write(&path, &token.to_string())
        .map_err(|source| BootstrapError::RejoinToken { path, source })
}

pub(crate) fn load(data_dir: &Path) -> Option<JoinToken> {
    read_token(&path(data_dir)).ok()
}
