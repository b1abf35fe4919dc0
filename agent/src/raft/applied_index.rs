//! Records the last applied log entry so that it survives an agent crash.
//!
//! The commit index reaches the disk up to 100 ms late. An agent that is killed in that window, and has no quorum after
//! its restart, would apply an older state than the kernel has and remove working services. The record needs no fsync,
//! because it is on a tmpfs and lives as long as the kernel's state.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::model::NodeId;

use super::node::NodeInput;
use super::sole_voter_record::SoleVoterRecord;

const FILE_NAME: &str = "applied";

/// The `applied` file in the run directory, which records the last applied entry across agent restarts.
#[derive(Debug)]
pub struct AppliedIndex {
    file: File,
    fleet_and_node: String,
    /// Index and term of the last entry that a previous run applied.
    pub(crate) previous_run_applied: Option<(u64, u64)>,
    pub(super) sole_voter_record: SoleVoterRecord,
}

impl AppliedIndex {
    /// Opens the file, and loads its record if that belongs to this fleet and node.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened.
    pub fn open(run_dir: &Path, fleet: &str, node: NodeId) -> io::Result<Self> {
        let fleet_and_node = format!("{fleet} {node}");
        let path = run_dir.join(FILE_NAME);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let previous_run_applied =
            io::read_to_string(&file).ok().and_then(|text| parse_record(&text, &fleet_and_node));
        if previous_run_applied.is_none() {
            // Truncate, because the old content may be longer than a new record.
            file.set_len(0)?;
        }
        Ok(Self {
            sole_voter_record: SoleVoterRecord::new(run_dir, &fleet_and_node),
            file,
            fleet_and_node,
            previous_run_applied,
        })
    }

    /// Returns a [`NodeInput::Committed`] for the last entry that the agent's previous run applied.
    pub(super) fn recovered_commit_input(&self) -> Option<NodeInput> {
        self.previous_run_applied.map(|(index, term)| NodeInput::Committed { index, term })
    }

    /// Records the last applied entry. One system call overwrites the record, because its length is fixed.
    pub(crate) fn record_applied(&self, index: u64, term: u64) {
        if let Err(error) =
            self.file.write_all_at(format_record(&self.fleet_and_node, index, term).as_bytes(), 0)
        {
            tracing::warn!(%error, "cannot write the applied index file; after a crash, the agent may briefly apply an older configuration");
        }
    }
}

fn format_record(owner: &str, index: u64, term: u64) -> String {
    let fields = format!("{index:020} {term:020} {owner}");
    format!("{fields} {:016x}\n", fleet_hash(&fields))
}

fn parse_record(text: &str, owner: &str) -> Option<(u64, u64)> {
    let mut numbers = text.split(' ').map(|field| field.parse().ok());
    let (index, term) = (numbers.next()??, numbers.next()??);
    // Fails for another node and for a damaged line.
    (format_record(owner, index, term) == text).then_some((index, term))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn record_is_ignored_when_damaged_or_from_another_node_or_fleet() {
        let dir = tempfile::tempdir().unwrap();
        let open = |fleet, node| AppliedIndex::open(dir.path(), fleet, NodeId(node)).unwrap();
        assert_eq!(open("web", 2).previous_run_applied, None);
        open("web", 2).record_applied(41, 3);
        open("web", 2).record_applied(7, 2);
        assert_eq!(open("web", 2).previous_run_applied, Some((7, 2)));
        let damaged = fs::read_to_string(dir.path().join(FILE_NAME)).unwrap().replacen('7', "9", 1);
        fs::write(dir.path().join(FILE_NAME), damaged).unwrap();
        assert_eq!(open("web", 2).previous_run_applied, None, "damaged");
        open("web", 2).record_applied(7, 2);
        assert_eq!(open("web", 3).previous_run_applied, None, "another node");
        open("a-longer-name", 2).record_applied(7, 2);
        assert_eq!(open("web", 2).previous_run_applied, None, "another fleet");
        open("web", 2).record_applied(8, 2);
        assert_eq!(
            open("web", 2).previous_run_applied,
            Some((8, 2)),
            "nothing is left of the longer line"
        );
    }
}
