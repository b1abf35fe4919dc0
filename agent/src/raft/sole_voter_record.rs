//! Records in `run_dir` that this node has led alone during this boot, so that a restart of its agent needs no consent.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use lvsmesh_core::fleet::sole_voter::LogPosition;

#[derive(Debug)]
pub(super) struct SoleVoterRecord {
    path: PathBuf,
    /// Boot ID, fleet and node. The boot ID is needed because `run_dir` may be on disk, and so be part of a restored
    /// image.
    owner: Option<String>,
    /// The value last stored: `Some(None)` if the record was deleted, and `None` before the first update.
    last_stored: Option<Option<LogPosition>>,
}

impl SoleVoterRecord {
    pub(super) fn new(run_dir: &Path, node: &str) -> Self {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
        let owner = boot.map(|boot| format!("{} {node}", boot.trim()));
        Self { path: run_dir.join("sole-voter"), owner, last_stored: None }
    }

    /// Returns the last log position at which a previous run was allowed to lead alone.
    pub(super) fn read_position(&self) -> Option<LogPosition> {
        let text = fs::read_to_string(&self.path).ok()?;
        let mut fields = text.lines().next()?.splitn(3, ' ');
        let (term, index) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        (fields.next()? == self.owner.as_ref()?).then_some(LogPosition { term, index })
    }

    /// Writes or deletes the record. Returns `false` if it could not be deleted; a failed write is safe.
    pub(super) fn write_or_delete(&mut self, position: Option<LogPosition>) -> bool {
        if self.last_stored == Some(position) {
            return true;
        }
        if let Some((LogPosition { term, index }, owner)) = position.zip(self.owner.as_ref()) {
            // Overwrite in place with one system call, so that a killed agent leaves a complete record.
            let file = File::options().write(true).create(true).truncate(false).open(&self.path);
            let line = format!("{term:020} {index:020} {owner}\n");
            if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
                tracing::warn!(%error, "cannot record that this node leads alone; a restart would end the quorum");
            }
        } else if fs::remove_file(&self.path)
            .is_err_and(|error| error.kind() != io::ErrorKind::NotFound)
        {
            return false;
        }
        self.last_stored = Some(position);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_valid_only_for_its_boot_and_node() {
        let dir = tempfile::tempdir().unwrap();
        let open = |node: &str| SoleVoterRecord::new(dir.path(), node);
        let position = Some(LogPosition { term: 3, index: 17 });
        assert!(open("lab 1").write_or_delete(position));
        assert_eq!(
            (open("lab 1").read_position(), open("lab 2").read_position()),
            (position, None)
        );
        let rebooted =
            SoleVoterRecord { owner: Some("another-boot lab 1".into()), ..open("lab 1") };
        assert_eq!(rebooted.read_position(), None);
        assert!(open("lab 1").write_or_delete(None));
        assert_eq!(open("lab 1").read_position(), None);
    }
}
