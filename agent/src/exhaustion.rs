//! Recognises the errors of a process or machine that has run out of a resource.

use std::io;

use nix::errno::Errno;

/// Whether `error` shows a lack of descriptors, buffers, memory or epoll watches, so that a later attempt may succeed.
pub(crate) fn is_exhaustion(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOBUFS | Errno::ENOMEM | Errno::ENOSPC)
    )
}
