//! Process handles, thread scheduling and resource limits.
#![forbid(unsafe_code)]

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::{Pid, gettid};

use super::{pidfd_kill, pidfd_open, set_default_scheduler, set_nice, set_round_robin};

/// A pidfd: a process reference that is safe against PID reuse. It becomes readable when the process exits.
#[derive(Debug)]
pub struct ProcessHandle(OwnedFd);

impl ProcessHandle {
    /// Opens the process with this PID.
    ///
    /// To be sure of the process's identity, open a child that has not been reaped, or open the parent and then check
    /// that it is still the parent.
    ///
    /// # Errors
    ///
    /// `ESRCH` if there is no such process, `EINVAL` for a thread ID or a PID below 1, `ENOSYS` before Linux 5.3.
    pub fn open(pid: u32) -> Result<Self, Errno> {
        pidfd_open(i32::try_from(pid).map_err(|_| Errno::ESRCH)?).map(Self)
    }

    /// Sends SIGKILL. The process has exited only once this handle is readable. That can take arbitrarily long if the
    /// process is waiting for a device in the kernel.
    ///
    /// # Errors
    ///
    /// `ESRCH` if the process has already exited, `EPERM` without permission.
    pub fn kill(&self) -> Result<(), Errno> {
        pidfd_kill(self.0.as_fd())
    }
}

impl AsFd for ProcessHandle {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Switches the calling thread to `SCHED_RR` with `priority` (1 to 99), above all normal threads. Threads and processes
/// that it spawns do not inherit the policy.
///
/// A real-time thread that never sleeps could stall the machine, so this also sets `RLIMIT_RTTIME` (getrlimit(2); in
/// microseconds, checked at every tick). The kernel kills the *process* if such a thread runs for `soft_limit` without
/// a blocking system call, unless it handles SIGXCPU, and always after `hard_limit`. Child processes inherit both
/// limits.
///
/// # Errors
///
/// `EPERM` without CAP_SYS_NICE or a sufficient `RLIMIT_RTPRIO`, `EINVAL` for a priority outside 1 to 99. On error
/// nothing is changed.
pub fn set_real_time_priority(
    priority: i32,
    soft_limit: Duration,
    hard_limit: Duration,
) -> Result<RealTimeThread, Errno> {
    let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
    let (_, ceiling) = getrlimit(Resource::RLIMIT_RTTIME)?;
    let hard = micros(hard_limit).min(ceiling);
    let thread = RealTimeThread(gettid());
    // Set the policy first, because that may fail and a lowered hard limit cannot be restored. Another thread may lower
    // it concurrently too.
    set_round_robin(priority)?;
    if let Err(errno) = setrlimit(Resource::RLIMIT_RTTIME, micros(soft_limit).min(hard), hard) {
        thread.demote()?;
        return Err(errno);
    }
    Ok(thread)
}

/// A thread of this process with real-time priority. Use only for threads that live as long as the process, because
/// thread IDs are reused.
#[derive(Debug)]
pub struct RealTimeThread(Pid);

impl RealTimeThread {
    /// Returns the thread to `SCHED_OTHER`. May be called from any thread.
    ///
    /// # Errors
    ///
    /// `ESRCH` if the thread has exited.
    pub fn demote(&self) -> Result<(), Errno> {
        set_default_scheduler(self.0)
    }
}

/// Sets the calling thread to nice -20, ahead of the other normal threads in its scheduling group. On a busy machine it
/// then gets the CPU within about 20 ms instead of hundreds. Threads and processes that it spawns inherit the value.
///
/// # Errors
///
/// `EACCES` without CAP_SYS_NICE or a sufficient `RLIMIT_NICE`. On error nothing is changed.
pub fn set_highest_nice_priority() -> Result<(), Errno> {
    set_nice(-20)
}

/// Raises the soft limit on open files to the hard limit (getrlimit(2)), and returns the resulting limit. The soft
/// limit is often 1,024, for programs that still use select(2).
///
/// # Errors
///
/// If the limit cannot be read. Failure to raise it is not an error.
pub fn raise_open_files() -> Result<u64, Errno> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(if setrlimit(Resource::RLIMIT_NOFILE, hard, hard).is_ok() { hard } else { soft })
}

/// Raises the limit on locked memory as far as this process may: without CAP_SYS_RESOURCE, to the hard limit.
pub(crate) fn raise_locked_memory() {
    let set_limit = |limit| setrlimit(Resource::RLIMIT_MEMLOCK, limit, limit);
    let _unchanged = set_limit(libc::RLIM_INFINITY)
        .or_else(|_| getrlimit(Resource::RLIMIT_MEMLOCK).and_then(|(_, hard)| set_limit(hard)));
}

#[cfg(test)]
mod tests {
    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn handle_becomes_readable_when_process_exits() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let handle = ProcessHandle::open(child.id()).unwrap();
        let has_exited = |timeout: PollTimeout| {
            poll(&mut [PollFd::new(handle.as_fd(), PollFlags::POLLIN)], timeout).unwrap() == 1
        };
        assert!(!has_exited(PollTimeout::ZERO), "it waits for input");
        drop(child.stdin.take());
        assert!(has_exited(PollTimeout::from(10_000_u16)), "its input has ended");
        child.wait().unwrap();
    }

    #[test]
    fn kill_terminates_a_stopped_process() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let handle = ProcessHandle::open(child.id()).unwrap();
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGSTOP).unwrap();
        handle.kill().unwrap();
        let mut fds = [PollFd::new(handle.as_fd(), PollFlags::POLLIN)];
        assert_eq!(poll(&mut fds, PollTimeout::from(10_000_u16)).unwrap(), 1);
        child.wait().unwrap();
        assert_eq!(handle.kill(), Err(Errno::ESRCH));
    }

    #[test]
    fn opening_nonexistent_pid_fails_with_esrch() {
        assert_eq!(ProcessHandle::open(u32::MAX).unwrap_err(), Errno::ESRCH);
        // The maximum PID on Linux is 2^22.
        assert_eq!(ProcessHandle::open(1 << 22 | 1).unwrap_err(), Errno::ESRCH);
    }

    #[cfg(feature = "privileged")]
    #[test]
    fn raising_priority_affects_only_the_calling_thread() {
        let read_nice = || {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            // Skip the name, which may contain spaces. The next field is number 3 in proc_pid_stat(5), and nice is
            // number 19.
            let (_, fields) = stat.rsplit_once(')').unwrap();
            fields.split_whitespace().nth(16).unwrap().to_owned()
        };
        let before = read_nice();
        let raised = std::thread::spawn(move || set_highest_nice_priority().map(|()| read_nice()))
            .join()
            .unwrap();
        assert_eq!(raised.as_deref(), Ok("-20"), "this test needs CAP_SYS_NICE");
        assert_eq!(read_nice(), before);
    }

    #[test]
    fn open_file_limit_is_raised_to_the_hard_limit() {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(raise_open_files(), Ok(hard));
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE), Ok((hard, hard)));
    }

    #[test]
    fn out_of_range_priority_leaves_rttime_limit_unchanged() {
        let before = getrlimit(Resource::RLIMIT_RTTIME).unwrap();
        assert_eq!(
            set_real_time_priority(100, Duration::from_millis(100), Duration::from_secs(1))
                .unwrap_err(),
            Errno::EINVAL
        );
        assert_eq!(getrlimit(Resource::RLIMIT_RTTIME).unwrap(), before);
    }
}
