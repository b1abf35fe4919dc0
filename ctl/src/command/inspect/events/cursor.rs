//! Selects the events to print, so that none appears twice after a reconnect or when it is committed.

use std::collections::VecDeque;

use lvsmesh_core::state::MAX_EVENTS;
use lvsmesh_proto::v1::Event;

/// Maximum difference between an event's uncommitted and committed time. They differ if the holder applied a change
/// locally because its proposal was slow, and the proposal was committed after all.
const MAX_TIME_DIFFERENCE_MS: u64 = 5_000;

/// The position of a client in the event log.
#[derive(Debug)]
pub(super) struct Cursor {
    since_ms: u64,
    last_number: u64,
    /// The uncommitted events that were received, oldest first. Some may never be committed.
    uncommitted: VecDeque<Event>,
}

impl Cursor {
    /// Creates a cursor that omits the events before `since_ms`, in Unix milliseconds.
    pub(super) const fn new(since_ms: u64) -> Self {
        Self { since_ms, last_number: 0, uncommitted: VecDeque::new() }
    }

    /// Returns the number of the last committed event, after which a stream resumes.
    pub(super) const fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Records received events, and returns those to print.
    pub(super) fn advance(&mut self, mut events: Vec<Event>) -> Vec<Event> {
        events.retain(|event| self.record(event) && event.unix_ms >= self.since_ms);
        events
    }

    /// Returns whether the event is new.
    fn record(&mut self, event: &Event) -> bool {
        if !event.uncommitted {
            self.last_number = event.number;
            let index = self.uncommitted.iter().position(|earlier| is_same_event(earlier, event));
            return index.and_then(|index| self.uncommitted.remove(index)).is_none();
        }
        if self.uncommitted.contains(event) {
            return false;
        }
        if self.uncommitted.len() == MAX_EVENTS {
            self.uncommitted.pop_front();
        }
        self.uncommitted.push_back(event.clone());
        true
    }
}

fn is_same_event(uncommitted: &Event, committed: &Event) -> bool {
    uncommitted.text == committed.text
        && uncommitted.unix_ms.abs_diff(committed.unix_ms) <= MAX_TIME_DIFFERENCE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(number: u64, unix_ms: u64, text: &str) -> Event {
        Event { number, unix_ms, text: text.into(), uncommitted: number == 0, ..Event::default() }
    }

    #[test]
    fn uncommitted_event_is_printed_once_across_reconnects_and_its_commit() {
        let mut cursor = Cursor::new(0);
        let (moved, lost) = (event(0, 2_000, "moved"), event(0, 9_000, "lost"));
        let listed = vec![event(7, 1_000, "holds"), moved.clone()];
        assert_eq!(cursor.advance(listed.clone()), listed);
        assert_eq!(cursor.last_number(), 7);
        assert_eq!(cursor.advance(vec![moved, lost.clone()]), [lost]);

        let back = event(10, 60_000, "back");
        let committed = vec![event(8, 1_500, "moved"), event(9, 9_000, "lost"), back.clone()];
        assert_eq!(cursor.advance(committed), [back]);
        assert_eq!(cursor.last_number(), 10);
    }

    #[test]
    fn uncommitted_event_does_not_hide_a_repetition() {
        let mut cursor = Cursor::new(0);
        let flapping = vec![event(0, 1_000, "down"), event(0, 2_000, "down")];
        assert_eq!(cursor.advance(flapping.clone()), flapping);
        assert_eq!(cursor.advance(vec![event(1, 1_000, "down")]), []);
        // The second one is never committed.
        let later = vec![event(2, 60_000, "down")];
        assert_eq!(cursor.advance(later.clone()), later);
    }

    #[test]
    fn events_before_the_start_time_are_omitted_but_move_the_cursor() {
        let mut cursor = Cursor::new(2_000);
        assert_eq!(cursor.advance(vec![event(4, 1_999, "old")]), []);
        assert_eq!(cursor.last_number(), 4);
        let new = vec![event(5, 2_000, "new")];
        assert_eq!(cursor.advance(new.clone()), new);
    }
}
