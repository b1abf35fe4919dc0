//! Polls file descriptors with a deadline on the lease clock.

use lvsmesh_core::time::Mono;
use nix::errno::Errno;
use nix::poll::ppoll;
pub use nix::poll::{PollFd, PollFlags};
use nix::sys::time::TimeSpec;

use crate::clock::raw_now;

/// Waits until one of `fds` is ready or `deadline` passes, and returns the number of ready descriptors. `PollFd::any`
/// shows which are ready. Does not allocate.
///
/// Never returns 0 before the deadline as measured by [`raw_now`]. Kernel timers use `CLOCK_MONOTONIC`, which NTP slews
/// by up to 0.05 %, so an early wake-up waits again. Without a deadline, waits indefinitely.
///
/// # Errors
///
/// `ENOMEM` if the kernel is out of memory. Signals do not end the wait.
pub fn until(fds: &mut [PollFd<'_>], deadline: Option<Mono>) -> Result<usize, Errno> {
    loop {
        let remaining = deadline.map(|deadline| deadline.remaining(raw_now()));
        let ready = match ppoll(fds, remaining.map(TimeSpec::from), None) {
            Ok(ready) => usize::try_from(ready).unwrap_or(0),
            Err(Errno::EINTR) => continue,
            Err(errno) => return Err(errno),
        };
        if ready > 0 {
            return Ok(ready);
        }
        if deadline.is_some_and(|deadline| raw_now() >= deadline) {
            return Ok(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::os::fd::AsFd as _;
    use std::time::Duration;

    use super::*;

    #[test]
    fn ready_descriptor_takes_precedence_over_deadline() {
        let (read, mut write) = std::io::pipe().unwrap();
        let (idle, _idle_writer) = std::io::pipe().unwrap();
        write.write_all(b"x").unwrap();
        let mut fds = [idle.as_fd(), read.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));

        assert_eq!(until(&mut fds, Some(raw_now().after(Duration::from_secs(60)))), Ok(1));
        assert_eq!(fds.each_ref().map(PollFd::any), [Some(false), Some(true)]);
        assert_eq!(until(&mut fds, Some(Mono(0))), Ok(1), "also when the deadline is long past");
    }

    #[test]
    fn never_times_out_before_the_deadline() {
        for micros in [0, 1, 50, 500, 5_000, 20_000] {
            let deadline = raw_now().after(Duration::from_micros(micros));
            assert_eq!(until(&mut [], Some(deadline)), Ok(0));
            assert!(raw_now() >= deadline, "{micros} µs");
        }
    }
}
