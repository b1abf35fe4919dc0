//! Where the agent keeps its data.

use std::time::Duration;

use super::finding::{Check, Finding};

/// What to do about a `run_dir` on a disk.
pub const RUN_DIR: &str = "set `run_dir` in agent.toml to a directory below /run";

const MIB: u64 = 1 << 20;
/// A document with its history may take this much, and is written anew beside the old one.
const LEAST: u64 = 128 * MIB;
/// Others fill the disk as well, most often with logs, and at night.
const ENOUGH: u64 = 512 * MIB;
/// A change waits for the disks of a majority; so does an election.
const SLOW: Duration = Duration::from_millis(100);

/// What was read and tried there. `None`: not known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// `data_dir`, or the nearest directory above it that there is.
    pub path: String,
    /// Why nothing can be written there.
    pub refusal: Option<String>,
    /// Free bytes.
    pub free: Option<u64>,
    /// How long a small write usually takes until it is safe.
    pub fsync: Option<Duration>,
    /// `run_dir`, if that is on a disk.
    pub run_dir: Option<String>,
}

/// What is wrong with a `run_dir` that is on a disk.
#[must_use]
pub fn run_dir_on_disk(run_dir: &str) -> Finding {
    let what = format!(
        "run_dir {run_dir} is not on a tmpfs: the lease thread writes there at every renewal, so a busy disk can cause a failover"
    );
    Finding::warning(Check::RunDir, what, RUN_DIR)
}

impl Disk {
    pub(super) fn judge(&self) -> Vec<Finding> {
        let path = &self.path;
        let mut findings = Vec::new();
        if let Some(reason) = &self.refusal {
            let what = format!("cannot write to {path}: {reason}");
            let remedy = "the agent stores its identity and the Raft log there: free space, fix the permissions, or set another `data_dir` in agent.toml";
            findings.push(Finding::fault(Check::Space, what, remedy));
        }
        if let Some(free) = self.free.filter(|free| *free < ENOUGH) {
            let what = format!("only {} MiB are free at {path}", free / MIB);
            let remedy = format!(
                "free at least {} MiB: on a full disk the Raft log has only its preallocated space, and large changes fail",
                ENOUGH / MIB
            );
            findings.push(match free < LEAST {
                true => Finding::fault(Check::Space, what, remedy),
                false => Finding::warning(Check::Space, what, remedy),
            });
        }
        if let Some(fsync) = self.fsync.filter(|fsync| *fsync >= SLOW) {
            let what = format!(
                "fsync on the disk of {path} takes {} ms, and every change to the fleet waits for it",
                fsync.as_millis()
            );
            let remedy = "move `data_dir` to a faster or less busy disk";
            findings.push(Finding::warning(Check::Fsync, what, remedy));
        }
        findings.extend(self.run_dir.as_deref().map(run_dir_on_disk));
        findings
    }
}
