//! Doctor checks for the disk that holds the agent's data.

use std::time::Duration;

use super::finding::{Check, Finding};

/// The remedy for a `run_dir` that is not on a tmpfs.
pub(crate) const RUN_DIR: &str = "set `run_dir` at the top of agent.toml to a directory below /run";

const MIB: u64 = 1 << 20;
/// Free space below which the doctor reports a fault. Rewriting a document with its history may need this much.
const MIN_FREE_BYTES: u64 = 128 * MIB;
/// Free space below which the doctor warns, because other programs also fill the disk, usually with logs.
const RECOMMENDED_FREE_BYTES: u64 = 512 * MIB;
/// Fsync latency that causes a warning. Every change and every election waits for the disks of a majority.
const SLOW_FSYNC_THRESHOLD: Duration = Duration::from_millis(100);

/// Measurements of the disk that holds `data_dir`. A field is `None` if it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// `data_dir`, or its nearest existing ancestor.
    pub path: String,
    /// The error from a failed test write.
    pub refusal: Option<String>,
    /// Free bytes.
    pub free: Option<u64>,
    /// The typical time to write and fsync a small amount of data.
    pub fsync: Option<Duration>,
    /// The path of `run_dir`, if it is on a disk instead of a tmpfs.
    pub run_dir: Option<String>,
}

/// Returns the warning for a `run_dir` that is not on a tmpfs.
#[must_use]
pub fn run_dir_on_disk(run_dir: &str) -> Finding {
    let problem = format!(
        "run_dir {run_dir} is not on a tmpfs: the lease thread writes there at every renewal, so a busy disk can cause a failover"
    );
    Finding::warning(Check::RunDir, problem, RUN_DIR)
}

impl Disk {
    pub(super) fn findings(&self) -> Vec<Finding> {
        let path = &self.path;
        let mut findings = Vec::new();
        if let Some(reason) = &self.refusal {
            let problem = format!("cannot write to {path}: {reason}");
            let remedy = "the agent stores its identity and the Raft log there: free space, fix the permissions, \
                or set another `data_dir` at the top of agent.toml";
            findings.push(Finding::fault(Check::Space, problem, remedy));
        }
        if let Some(free) = self.free.filter(|free| *free < RECOMMENDED_FREE_BYTES) {
            let problem = format!("only {} MiB are free at {path}", free / MIB);
            let remedy = format!(
                "free at least {} MiB: on a full disk the Raft log has only its preallocated space, and large changes fail",
                RECOMMENDED_FREE_BYTES / MIB
            );
            findings.push(match free < MIN_FREE_BYTES {
                true => Finding::fault(Check::Space, problem, remedy),
                false => Finding::warning(Check::Space, problem, remedy),
            });
        }
        if let Some(fsync) = self.fsync.filter(|fsync| *fsync >= SLOW_FSYNC_THRESHOLD) {
            let problem = format!(
                "fsync on the disk of {path} takes {} ms, and every change to the fleet waits for it",
                fsync.as_millis()
            );
            let remedy = "move `data_dir` to a faster or less busy disk";
            findings.push(Finding::warning(Check::Fsync, problem, remedy));
        }
        findings.extend(self.run_dir.as_deref().map(run_dir_on_disk));
        findings
    }
}
