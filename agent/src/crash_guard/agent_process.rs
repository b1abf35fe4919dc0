//! The guard's reference to its agent, which is its parent process.

use std::os::fd::{AsFd as _, BorrowedFd};
use std::time::Duration;

use lvsmesh_kernel::Errno;
use lvsmesh_kernel::poll::{self, PollFd, PollFlags};
use lvsmesh_kernel::raw::ProcessHandle;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};

/// Interval at which the guard looks for the exit of a dead agent, if it has no pidfd.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The guard is reparented when the agent exits, so the PID is the agent's for as long as it is that of the parent.
#[derive(Debug)]
pub(super) struct AgentProcess {
    pid: Pid,
    /// `None` before Linux 5.3, or if a system call filter refuses pidfds, as systemd's does on RHEL 8.
    handle: Option<ProcessHandle>,
}

impl AgentProcess {
    /// Returns `None` unless `pid` is still this process's parent.
    pub(super) fn open(pid: u32) -> Option<Self> {
        let handle = ProcessHandle::open(pid)
            .inspect_err(|error| tracing::debug!(%error, "the guard has no pidfd of the agent"))
            .ok();
        let agent = Self { pid: Pid::from_raw(i32::try_from(pid).ok()?), handle };
        agent.is_parent().then_some(agent)
    }

    #[cfg(test)]
    pub(super) fn parent_without_pidfd() -> Self {
        Self { pid: getppid(), handle: None }
    }

    fn is_parent(&self) -> bool {
        getppid() == self.pid
    }

    /// Returns a file descriptor that becomes readable when the agent has exited, if there is one.
    pub(super) fn exit_fd(&self) -> Option<BorrowedFd<'_>> {
        self.handle.as_ref().map(ProcessHandle::as_fd)
    }

    pub(super) fn kill(&self) -> Result<(), Errno> {
        match &self.handle {
            Some(handle) => handle.kill(),
            None if self.is_parent() => kill(self.pid, Signal::SIGKILL),
            None => Err(Errno::ESRCH),
        }
    }

    pub(super) fn wait_for_exit(&self) -> Result<(), Errno> {
        if let Some(exit_fd) = self.exit_fd() {
            return poll::until(&mut [PollFd::new(exit_fd, PollFlags::POLLIN)], None).map(drop);
        }
        while self.is_parent() {
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parent_process_can_be_monitored() {
        let parent = u32::try_from(getppid().as_raw()).unwrap();
        assert!(AgentProcess::open(parent).is_some());
        assert!(AgentProcess::open(std::process::id()).is_none());
    }

    #[test]
    fn process_that_is_no_longer_the_parent_is_not_killed() {
        let mut other = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let pid = Pid::from_raw(other.id().try_into().unwrap());
        assert_eq!(AgentProcess { pid, handle: None }.kill(), Err(Errno::ESRCH));
        other.kill().unwrap();
        other.wait().unwrap();
    }
}
