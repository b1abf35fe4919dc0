//! Remembers the newest applied log entry across a crash of the agent.
//!
//! The commit index reaches the disk up to 100 ms late. An agent that is killed in that time, and has no quorum after its restart, would act on an older
//! state than its kernel has, and remove working services. This record costs no fsync: it is on a tmpfs, and lasts as long as the kernel's state.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::model::NodeId;

use super::node::NodeInput;
use super::sole_voter_record::SoleVoterRecord;

/// Name of the record in the run directory.
const FILE: &str = "applied";

/// The open record.
#[derive(Debug)]
pub struct AppliedIndex {
    file: File,
    /// The fleet and node that it is about.
    of: String,
    /// Index and term of the newest entry that an earlier run applied.
    pub(crate) earlier: Option<(u64, u64)>,
    /// The other record in the run directory.
    pub(super) sole_voter: SoleVoterRecord,
}

impl AppliedIndex {
    /// Opens the record, and reads it if it is of this fleet and node.
    ///
    /// # Errors
    ///
    /// If it cannot be opened.
    pub fn open(run_dir: &Path, fleet: &str, node: NodeId) -> io::Result<Self> {
        let of = format!("{fleet} {node}");
        let path = run_dir.join(FILE);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let earlier = io::read_to_string(&file).ok().and_then(|text| parse(&text, &of));
        if earlier.is_none() {
            // Another record may have been longer.
            file.set_len(0)?;
        }
        Ok(Self { sole_voter: SoleVoterRecord::new(run_dir, &of), file, of, earlier })
    }

    /// Tells Raft what an earlier run knew to be committed.
    pub(super) fn recovered(&self) -> Option<NodeInput> {
        self.earlier.map(|(index, term)| NodeInput::Committed { index, term })
    }

    /// Overwrites the record in one system call. All its lines have the same length.
    pub(crate) fn record(&self, index: u64, term: u64) {
        if let Err(error) = self.file.write_all_at(line(&self.of, index, term).as_bytes(), 0) {
            tracing::warn!(%error, "cannot write the applied index file; after a crash, the agent may briefly apply an older configuration");
        }
    }
}

fn line(of: &str, index: u64, term: u64) -> String {
    let fields = format!("{index:020} {term:020} {of}");
    format!("{fields} {:016x}\n", fleet_hash(&fields))
}

fn parse(text: &str, of: &str) -> Option<(u64, u64)> {
    let mut numbers = text.split(' ').map(|field| field.parse().ok());
    let (index, term) = (numbers.next()??, numbers.next()??);
    // Fails for another node and for a damaged line.
    (line(of, index, term) == text).then_some((index, term))
}

// Names of earlier releases.
#[doc(hidden)]
pub use AppliedIndex as Seen;

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_an_intact_record_of_this_fleet_and_node_counts() {
        let dir = tempfile::tempdir().unwrap();
        let open = |fleet, node| AppliedIndex::open(dir.path(), fleet, NodeId(node)).unwrap();
        assert_eq!(open("web", 2).earlier, None);
        open("web", 2).record(41, 3);
        open("web", 2).record(7, 2);
        assert_eq!(open("web", 2).earlier, Some((7, 2)));
        let damaged = fs::read_to_string(dir.path().join(FILE)).unwrap().replacen('7', "9", 1);
        fs::write(dir.path().join(FILE), damaged).unwrap();
        assert_eq!(open("web", 2).earlier, None, "damaged");
        open("web", 2).record(7, 2);
        assert_eq!(open("web", 3).earlier, None, "another node");
        open("a-longer-name", 2).record(7, 2);
        assert_eq!(open("web", 2).earlier, None, "another fleet");
        open("web", 2).record(8, 2);
        assert_eq!(open("web", 2).earlier, Some((8, 2)), "nothing is left of the longer line");
    }
}
