//! What a node stores for its second paths (ADR 0018). Losing either file is safe, so errors are only logged.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use lvsmesh_core::fleet::peer_paths::KnownSpare;
use lvsmesh_core::model::NodeId;
use lvsmesh_kernel::runtime_state_file::boot_id;
use serde::{Deserialize, Serialize};

use super::private_file;

/// In `run_dir`.
const ADDRESS_RECORD_FILE: &str = "registered-address";

#[derive(Deserialize, Serialize)]
struct StoredSpare {
    node: u64,
    registered: IpAddr,
    address: IpAddr,
    has_worked: bool,
}

pub(crate) fn spares_path(data_dir: &Path) -> PathBuf {
    data_dir.join("spares.json")
}

/// Returns the cached spares, or none if the file is missing or damaged.
pub(crate) fn load_spares(data_dir: &Path) -> BTreeMap<NodeId, KnownSpare> {
    let bytes = std::fs::read(spares_path(data_dir)).unwrap_or_default();
    let stored: Vec<StoredSpare> = serde_json::from_slice(&bytes).unwrap_or_default();
    let entry = |StoredSpare { node, registered, address, has_worked }| {
        (NodeId(node), KnownSpare { registered, address, has_worked })
    };
    stored.into_iter().map(entry).collect()
}

/// Returns whether the spares were stored.
pub(crate) fn store_spares(data_dir: &Path, spares: &BTreeMap<NodeId, KnownSpare>) -> bool {
    let entry = |(id, &KnownSpare { registered, address, has_worked }): (&NodeId, _)| StoredSpare {
        node: id.0,
        registered,
        address,
        has_worked,
    };
    let text = serde_json::to_string(&spares.iter().map(entry).collect::<Vec<_>>());
    text.map_err(Into::into)
        .and_then(|text| private_file::write(&spares_path(data_dir), &text))
        .inspect_err(|error| tracing::debug!(%error, "cannot cache the spare addresses"))
        .is_ok()
}

/// Returns whether this machine has had its `registered` address since it booted, and records it if it `has_it_now`.
pub(crate) fn has_had_address(run_dir: &Path, registered: IpAddr, has_it_now: bool) -> bool {
    let Ok(boot) = boot_id() else { return has_it_now };
    let path = run_dir.join(ADDRESS_RECORD_FILE);
    let record = format!("{:032x} {registered}\n", u128::from_be_bytes(boot));
    if has_it_now && let Err(error) = std::fs::write(&path, &record) {
        tracing::debug!(%error, "cannot record the registered address");
    }
    has_it_now || std::fs::read_to_string(path).is_ok_and(|found| found == record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spares_survive_a_restart_and_a_damaged_file_has_none() {
        let directory = tempfile::tempdir().unwrap();
        let (registered, address) = ([10, 0, 0, 2].into(), [192, 0, 2, 2].into());
        let spares = [(NodeId(2), KnownSpare { registered, address, has_worked: true })].into();
        assert!(store_spares(directory.path(), &spares));
        assert_eq!(load_spares(directory.path()), spares);
        std::fs::write(spares_path(directory.path()), "[{").unwrap();
        assert_eq!(load_spares(directory.path()), BTreeMap::new());
    }

    #[test]
    fn address_counts_after_its_removal_but_not_after_a_reboot() {
        let directory = tempfile::tempdir().unwrap();
        let has_had =
            |last: u8, now| has_had_address(directory.path(), [10, 0, 0, last].into(), now);
        assert_eq!([has_had(1, false), has_had(1, true), has_had(1, false)], [false, true, true]);
        assert!(!has_had(2, false), "another address");
        let other_boot = format!("{:032x} 10.0.0.1\n", 7);
        std::fs::write(directory.path().join(ADDRESS_RECORD_FILE), other_boot).unwrap();
        assert!(!has_had(1, false));
    }
}
