//! Measures the directories that the agent writes to.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use lvsmesh_core::doctor::disk::Disk;
use nix::sys::statfs::{FsType, TMPFS_MAGIC, statfs};
use nix::sys::statvfs::statvfs;

/// Number of test writes. The median counts, because other programs may be using the disk.
const FSYNC_SAMPLES: usize = 7;

/// Measures the disk of `data_dir` and checks that `run_dir` is in memory, using the nearest existing ancestors.
pub(super) fn inspect_disk(data_dir: &Path, run_dir: &Path) -> Disk {
    let (data, run) = (nearest_existing_dir(data_dir), nearest_existing_dir(run_dir));
    let free = statvfs(data).ok();
    let free = free.map(|fs| fs.blocks_available() * fs.fragment_size());
    let (refusal, fsync) = match measure_fsync(data) {
        Ok(latency) => (None, Some(latency)),
        Err(error) => (Some(error.to_string()), None),
    };
    let run_dir = (!is_in_memory(run)).then(|| run_dir.display().to_string());
    Disk { path: data.display().to_string(), refusal, free, fsync, run_dir }
}

fn nearest_existing_dir(directory: &Path) -> &Path {
    directory.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/"))
}

/// Whether the directory is on a tmpfs or ramfs, so that writes never wait for a disk. Also `true` if `statfs` fails.
#[must_use]
pub(crate) fn is_in_memory(directory: &Path) -> bool {
    /// Linux, `include/uapi/linux/magic.h`.
    const RAMFS_MAGIC: FsType = FsType(0x8584_58f6);
    statfs(directory).map_or(true, |fs| [TMPFS_MAGIC, RAMFS_MAGIC].contains(&fs.filesystem_type()))
}

/// Returns the median time to write and sync one small block, like an append to the Raft log.
fn measure_fsync(directory: &Path) -> io::Result<Duration> {
    let mut file = tempfile::Builder::new().prefix(".doctor-").tempfile_in(directory)?;
    let mut latencies = Vec::with_capacity(FSYNC_SAMPLES);
    for _ in 0..FSYNC_SAMPLES {
        let started_at = Instant::now();
        file.write_all(&[0; 4096])?;
        file.as_file().sync_data()?;
        latencies.push(started_at.elapsed());
    }
    latencies.sort_unstable();
    Ok(latencies[FSYNC_SAMPLES / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_outside_tmpfs_is_detected() {
        assert!(is_in_memory(Path::new("/dev/shm")));
        assert!(!is_in_memory(Path::new("/proc")));
        assert!(is_in_memory(Path::new("/nowhere")), "nothing is said of what cannot be looked at");
    }

    #[test]
    fn missing_directory_is_measured_at_nearest_ancestor() {
        let parent = tempfile::tempdir().unwrap();
        let disk = inspect_disk(&parent.path().join("lib/lvsmesh"), Path::new("/proc/lvsmesh"));
        assert_eq!(disk.path, parent.path().display().to_string());
        assert!(disk.free.is_some() && disk.fsync.is_some() && disk.refusal.is_none(), "{disk:?}");
        assert_eq!(disk.run_dir.as_deref(), Some("/proc/lvsmesh"));
        assert_eq!(parent.path().read_dir().unwrap().count(), 0, "nothing is left behind");
        let read_only = inspect_disk(Path::new("/proc/lvsmesh"), Path::new("/dev/shm"));
        assert!(read_only.refusal.is_some() && read_only.run_dir.is_none(), "{read_only:?}");
    }
}
