//! Two lock files: the guard holds one while it may change kernel state, and the agent the other while it is alive.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, Flock, FlockArg, fcntl};
use nix::libc;

/// File name of the guard's lock in the run directory. A guard holds it for as long as it may change kernel state.
pub(crate) const LOCK: &str = "guard.lock";

/// File name of the lock that the agent holds while it is alive.
const LIVENESS_FILE: &str = "agent.alive";

/// Takes the guard's lock, waiting at most `timeout`. It polls, because `flock(2)` has no timeout.
pub(super) fn acquire_guard_lock(run_dir: &Path, timeout: Duration) -> io::Result<Flock<File>> {
    const RETRY_INTERVAL: Duration = Duration::from_millis(20);

    let mut file =
        OpenOptions::new().create(true).truncate(false).write(true).open(run_dir.join(LOCK))?;
    let started = Instant::now();
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((unlocked_file, Errno::EWOULDBLOCK | Errno::EINTR))
                if started.elapsed() < timeout =>
            {
                file = unlocked_file;
            }
            Err((_, Errno::EWOULDBLOCK)) => {
                return Err(io::Error::new(
                    ErrorKind::TimedOut,
                    format!("another guard process still holds the lock after {timeout:?}"),
                ));
            }
            Err((_, error)) => return Err(error.into()),
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Takes the lock that shows that this process is alive. It is held until the process dies or the file is closed.
///
/// This is a record lock (`F_SETLK`, fcntl(2)). The kernel releases it while closing the process's files (`filp_flush`,
/// fs/open.c), when no thread can make a system call any more. A pidfd reports the exit later, because closing each
/// packet socket takes an RCU grace period (`packet_release`, net/packet/af_packet.c): about 15 ms at 250 Hz, and each
/// VIP group has three. A record lock belongs to the process, so the process must not open and close this file anywhere
/// else.
pub(super) fn acquire_liveness_lock(run_dir: &Path) -> io::Result<File> {
    let file = open_liveness_file(run_dir)?;
    fcntl(&file, FcntlArg::F_SETLK(&whole_file_write_lock()))?;
    Ok(file)
}

/// Blocks until the holder of the [liveness lock](acquire_liveness_lock) has died, and then holds the lock.
pub(super) fn wait_for_liveness_lock(run_dir: &Path) -> io::Result<File> {
    let file = open_liveness_file(run_dir)?;
    loop {
        match fcntl(&file, FcntlArg::F_SETLKW(&whole_file_write_lock())) {
            Ok(_) => return Ok(file),
            Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

fn open_liveness_file(run_dir: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).truncate(false).write(true).open(run_dir.join(LIVENESS_FILE))
}

fn whole_file_write_lock() -> libc::flock {
    // `libc` declares these small constants as `c_int`, but the `flock` fields are `c_short`.
    let short = |constant: i32| libc::c_short::try_from(constant).unwrap_or_default();
    libc::flock {
        l_type: short(libc::F_WRLCK),
        l_whence: short(libc::SEEK_SET),
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guard_lock_is_exclusive_and_released_on_drop() {
        let directory = tempfile::tempdir().unwrap();
        let first = acquire_guard_lock(directory.path(), Duration::ZERO).unwrap();
        let second = acquire_guard_lock(directory.path(), Duration::from_millis(30)).unwrap_err();
        assert_eq!(second.kind(), ErrorKind::TimedOut);
        drop(first);
        acquire_guard_lock(directory.path(), Duration::ZERO).unwrap();
    }
}
