//! Tells half-closed TCP connections that still move data from closed ones.
//!
//! IPVS counts a connection as inactive once the client has sent its FIN, although the server may go on sending for a
//! long time. Only the real server's packet counters, which the client's acknowledgements move, show the difference.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::time::Mono;

/// Time within which a packet shows in the counters. The kernel's estimator updates them every 2 s.
const COUNTER_LAG: Duration = Duration::from_millis(2250);

/// What the packet counters say about inactive connections that are not known to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// It is too early to tell. That lasts for at most twice the counters' lag.
    Unknown,
    /// Packets have arrived since the last connection became inactive.
    Flowing,
}

#[derive(Clone, Copy, Debug)]
struct Counter {
    packets: u64,
    watched_since: Mono,
    changed_at: Mono,
}

/// Watches the packet counters of the real servers whose connections are all inactive.
#[derive(Clone, Debug)]
pub struct HalfClosedWatch<K>(BTreeMap<K, Counter>);

impl<K> Default for HalfClosedWatch<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Clone + Ord> HalfClosedWatch<K> {
    /// Takes the packet counters of everything that has inactive connections and no active one. Returns those that may
    /// still move data.
    pub fn update(&mut self, counters: BTreeMap<K, u64>, now: Mono) -> BTreeMap<K, Traffic> {
        let known = std::mem::take(&mut self.0);
        let mut traffic = BTreeMap::new();
        for (key, packets) in counters {
            let counter = match known.get(&key) {
                Some(counter) if counter.packets == packets => *counter,
                Some(counter) => Counter { packets, changed_at: now, ..*counter },
                None => Counter { packets, watched_since: now, changed_at: now },
            };
            if now.since(counter.changed_at) < COUNTER_LAG {
                let has_new_packets = counter.changed_at.since(counter.watched_since) > COUNTER_LAG;
                let verdict = if has_new_packets { Traffic::Flowing } else { Traffic::Unknown };
                traffic.insert(key.clone(), verdict);
            }
            self.0.insert(key, counter);
        }
        traffic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls once a second, and returns a letter for each result. `None` stands for an active connection.
    fn verdicts(counters: &[Option<u64>]) -> String {
        let mut watch = HalfClosedWatch::default();
        let verdict = |(second, packets): (u64, &Option<u64>)| {
            let now = Mono::default().after(Duration::from_secs(second));
            match watch
                .update(packets.map(|it| ("rs-1", it)).into_iter().collect(), now)
                .get("rs-1")
            {
                Some(Traffic::Unknown) => '?',
                Some(Traffic::Flowing) => 'F',
                None => '-',
            }
        };
        (0..).zip(counters).map(verdict).collect()
    }

    #[test]
    fn closed_connections_are_recognised_once_the_counters_have_caught_up() {
        assert_eq!(verdicts(&[7, 7, 7, 7].map(Some)), "???-");
        assert_eq!(verdicts(&[7, 7, 9, 9, 9, 9].map(Some)), "?????-");
    }

    #[test]
    fn download_counts_until_it_ends_although_the_counters_move_in_steps() {
        assert_eq!(verdicts(&[1, 2, 2, 3, 3, 4, 4, 4, 4].map(Some)), "???FFFFF-");
    }

    #[test]
    fn watch_starts_again_after_an_active_connection() {
        let quiet = [Some(7); 4];
        assert_eq!(verdicts(&[&quiet[..], &[None, Some(7)]].concat()), "???--?");
    }
}
