//! A helper for `watch` channels.

use tokio::sync::watch;

/// Stores `value`, and wakes the receivers only if it differs from the current value.
pub(crate) fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        *current != value && {
            *current = value;
            true
        }
    });
}
