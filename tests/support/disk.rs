//! Disks that are small, full, slow or frozen.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::agent::Agent;

use crate::process::Process;

/// A file system of its own in place of a directory.
#[derive(Debug)]
pub struct Small(PathBuf);

impl Small {
    /// Mounts a tmpfs of that size, with the files that the directory had.
    ///
    /// # Panics
    ///
    /// If they do not fit.
    #[must_use]
    pub fn replace(directory: &Path, kilobytes: u64) -> Self {
        let away = directory.with_extension("away");
        std::fs::rename(directory, &away).expect("the lab's directory is writable");
        std::fs::create_dir(directory).expect("the lab's directory is writable");
        let options = format!("size={kilobytes}k,mode=700");
        mount(Some("tmpfs"), directory, Some("tmpfs"), MsFlags::empty(), Some(options.as_str()))
            .expect("root may mount a tmpfs");
        let small = Self(directory.to_owned());
        let from = away.join(".");
        let copied = Command::new("cp").arg("-a").arg(from).arg(directory).status();
        assert!(copied.is_ok_and(|status| status.success()), "what was there fits");
        small
    }

    /// Gives it another size.
    pub fn resize(&self, kilobytes: u64) {
        let options = format!("size={kilobytes}k");
        let none: Option<&str> = None;
        mount(none, &self.0, none, MsFlags::MS_REMOUNT, Some(options.as_str()))
            .expect("root may resize a tmpfs");
    }

    /// Remounts it. No file may be open for writing.
    pub fn set_read_only(&self, read_only: bool) {
        let flags = if read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() };
        let none: Option<&str> = None;
        mount(none, &self.0, none, MsFlags::MS_REMOUNT | flags, none)
            .expect("root may remount a tmpfs");
    }

    /// Takes all free space.
    pub fn fill(&self) {
        let file = File::options().create(true).append(true).open(self.0.join("filler"));
        let mut file = file.expect("a full tmpfs still has inodes");
        while file.write_all(&[0; 4096]).is_ok() {}
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        // Also while an agent still runs there.
        let _gone = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

/// Delays each sync of an agent's log, until the returned process is dropped.
///
/// # Panics
///
/// Without strace.
#[must_use]
pub fn slow(agent: &Agent, delay: Duration) -> Process {
    agent.delay_system_calls("raft", "fsync,fdatasync", delay)
}
