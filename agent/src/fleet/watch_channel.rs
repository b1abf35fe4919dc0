//! A helper for `watch` channels.

use tokio::sync::watch;

/// Wakes the receivers only if the value is new.
pub(crate) fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|known| {
        *known != value && {
            *known = value;
            true
        }
    });
}
