//! Stores the marks of found kernel objects in a file beside the owner record.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;

use lvsmesh_core::kernel_diff::{Found, ServiceKey};
use serde::{Deserialize, Serialize};

use super::{OwnedError, Service, read_if_exists, replace_file};

/// Replaces the extension of the owner record's path.
const EXTENSION: &str = "found.json";

#[derive(Serialize, Deserialize)]
struct Marks {
    services: BTreeSet<Service>,
    taken: BTreeSet<Service>,
    addresses: BTreeSet<IpAddr>,
}

pub(super) fn load(record_path: &Path) -> Result<Found, OwnedError> {
    let path = record_path.with_extension(EXTENSION);
    let Some(bytes) = read_if_exists(&path)? else { return Ok(Found::default()) };
    let marks: Marks =
        serde_json::from_slice(&bytes).map_err(|source| OwnedError::Damaged { path, source })?;
    Ok(Found {
        services: marks.services.into_iter().map(ServiceKey::from).collect(),
        taken: marks.taken.into_iter().map(ServiceKey::from).collect(),
        addresses: marks.addresses,
    })
}

/// Writes the marks if they have changed.
pub(super) fn store(record_path: &Path, found: &Found) -> io::Result<()> {
    if load(record_path).is_ok_and(|stored| stored == *found) {
        return Ok(());
    }
    if *found == Found::default() {
        return std::fs::remove_file(record_path.with_extension(EXTENSION));
    }
    let marks = Marks {
        services: found.services.iter().map(Service::from).collect(),
        taken: found.taken.iter().map(Service::from).collect(),
        addresses: found.addresses.clone(),
    };
    replace_file(&record_path.with_extension(EXTENSION), &marks)
}
