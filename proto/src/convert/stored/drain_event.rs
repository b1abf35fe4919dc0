//! A `drained` event of level 3, which has the author and the message only in its reason.

use lvsmesh_core::events::{Event, Kind};

/// Fills in the author and the message from `drained by AUTHOR[: MESSAGE]`.
pub(crate) fn complete(mut event: Event) -> Event {
    if event.kind == Kind::Drained
        && event.author.is_empty()
        && let Some(rest) = event.reason.strip_prefix("drained by ")
    {
        let (author, message) = rest.split_once(": ").unwrap_or((rest, ""));
        (event.author, event.message) = (author.to_owned(), message.to_owned());
    }
    event
}
