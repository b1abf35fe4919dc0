//! Disks that are small, full, slow, frozen or failing.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::agent::Agent;

use crate::process::Process;

/// A size-limited tmpfs that is mounted over a directory.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs of the given size on `directory` and copies the existing files into it. Panics if they do not
    /// fit.
    #[must_use]
    pub fn mount_over(directory: &Path, kilobytes: u64) -> Self {
        let backup = directory.with_extension("away");
        std::fs::rename(directory, &backup).expect("the lab's directory is writable");
        std::fs::create_dir(directory).expect("the lab's directory is writable");
        let options = format!("size={kilobytes}k,mode=700");
        mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))
            .expect("root may mount a tmpfs");
        let disk = Self(directory.to_owned());
        let from = backup.join(".");
        let copied = Command::new("cp").arg("-a").arg(from).arg(directory).status();
        assert!(copied.is_ok_and(|status| status.success()), "what was there fits");
        disk
    }

    pub fn resize(&self, kilobytes: u64) {
        let options = format!("size={kilobytes}k");
        let none: Option<&str> = None;
        mount(none, &self.0, none, MsFlags::MS_REMOUNT, Some(options.as_str()))
            .expect("root may resize a tmpfs");
    }

    /// Remounts the disk read-only or writable. No file may be open for writing.
    pub fn set_read_only(&self, read_only: bool) {
        let flags = if read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() };
        let none: Option<&str> = None;
        mount(none, &self.0, none, MsFlags::MS_REMOUNT | flags, none)
            .expect("root may remount a tmpfs");
    }

    /// Uses up all free space.
    pub fn fill(&self) {
        let file = File::options().create(true).append(true).open(self.0.join("filler"));
        let mut file = file.expect("a full tmpfs still has inodes");
        while file.write_all(&[0; 4096]).is_ok() {}
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount also works while an agent still uses the disk.
        let _gone = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

/// Delays each sync of an agent's Raft log until the returned process is dropped. Needs strace.
#[must_use]
pub fn delay_syncs(agent: &Agent, delay: Duration) -> Process {
    agent.delay_system_calls("raft", "fsync,fdatasync", delay)
}

/// Fails each write and sync of an agent's Raft log with `error`, such as `EIO`, until the returned process is dropped.
/// Needs strace.
#[must_use]
pub fn fail_writes(agent: &Agent, error: &str) -> Process {
    agent.inject_into_system_calls("raft", "pwrite64,fsync,fdatasync", &format!("error={error}"))
}

/// Like [`fail_writes`] with `EIO`, but the data reaches the file, and only the sync fails.
#[must_use]
pub fn fail_syncs(agent: &Agent) -> Process {
    agent.inject_into_system_calls("raft", "fsync,fdatasync", "error=EIO")
}

/// Whether an agent has written `text` to its Raft log, synced or not.
#[must_use]
pub fn raft_log_contains(agent: &Agent, text: &str) -> bool {
    // An unoptimised search of the file would take longer than a delayed sync.
    let log = agent.data_directory().join("raft.redb");
    Command::new("grep")
        .args(["-qaF", text])
        .arg(log)
        .status()
        .expect("grep is installed")
        .success()
}
